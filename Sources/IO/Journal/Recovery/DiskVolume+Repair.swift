public import ApusEventLoop
public import ApusPrimitives
import Glibc

extension Volume {
    /// Returns whether any journal segment exists.
    public func hasJournal() throws(SystemError) -> Bool { try !segmentFileNames().isEmpty }

    private func segmentFileNames() throws(SystemError) -> [String] {
        try listFileNames().filter { SegmentName.segmentNumber(fromFileName: $0) != nil }
    }

    /// Durably moves all journal segments and `additionalFiles` into a new subdirectory `damaged-<time>`. Deletes
    /// nothing.
    ///
    /// The node then starts with an empty journal. Because the node has lost data that it acknowledged, the cluster must
    /// no longer count it as a replica, so the caller must give it a **new store ID**.
    ///
    /// If this method is interrupted, recovery rejects the remaining segments, because the oldest ones move first. A
    /// second call uses a new subdirectory, and the two subdirectories together hold the journal.
    ///
    /// - Parameters:
    ///   - additionalFiles: The names of other files to move. Missing files are skipped.
    ///   - time: The time used in the subdirectory's name.
    /// - Returns: The name of the subdirectory and of the files moved into it.
    public func quarantineJournal(
        additionalFiles: [String] = [], at time: Timestamp
    ) throws(SystemError) -> (directory: String, files: [String]) {
        let files = try segmentFileNames() + additionalFiles.filter(listFileNames().contains)
        let name = "damaged-" + WallTime(UInt64(max(0, time.milliseconds)) * 1000).compact
        return (try moveFiles(files, toNewSubdirectory: name), files)
    }
}

extension DiskVolume {
    public func moveFiles(_ fileNames: [String], toNewSubdirectory name: String) throws(SystemError) -> String {
        let subdirectory = try createUniqueSubdirectory(named: name)
        for name in fileNames {
            try DurableFile.runSystemCallOrThrow("move \(directory)/\(name) to \(subdirectory)") {
                rename(directory + "/" + name, directory + "/" + subdirectory + "/" + name)
            }
        }
        try DurableFile.sync(directory: directory + "/" + subdirectory)
        try DurableFile.sync(directory: directory)
        return subdirectory
    }

    private func createUniqueSubdirectory(named name: String) throws(SystemError) -> String {
        var attempt = 1
        while true {
            let candidate = attempt == 1 ? name : "\(name)-\(attempt)"
            if mkdir(directory + "/" + candidate, 0o700) == 0 { return candidate }
            let code = errno
            guard code == EEXIST, attempt < 100 else {
                throw SystemError(operation: "create \(directory)/\(candidate)", code: code)
            }
            attempt += 1
        }
    }
}
