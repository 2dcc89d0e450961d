public import ApusEventLoop
public import ApusPrimitives
import Glibc

extension DiskVolume {
    /// Durably moves all journal segments and `additionalFiles` into a new subdirectory `damaged-<time>`. Deletes
    /// nothing. Implements `apus journal repair`.
    ///
    /// The node then starts with an empty journal. Because the node has lost data that it acknowledged, the cluster
    /// must no longer count it as a replica. The node therefore needs a **new store ID** (the identity of its data
    /// directory): include the file that holds the ID in `additionalFiles`. Like a node with a new disk, the node
    /// counts as a replica again only once the cluster view lists its new store ID, and its peers restore its data.
    /// Data that no peer holds is lost, unless an operator recovers it from the subdirectory.
    ///
    /// A journal must not stay partly moved. If this method throws, call it again. The second call uses a new
    /// subdirectory, and the two subdirectories together hold the journal.
    ///
    /// - Parameters:
    ///   - additionalFiles: The names of other files to move. Missing files are skipped.
    ///   - time: The time used in the subdirectory's name.
    /// - Returns: The name of the subdirectory and of the files moved into it.
    public func quarantineJournal(
        additionalFiles: [String] = [], at time: Timestamp
    ) throws(SystemError) -> (directory: String, files: [String]) {
        let existing = try listFileNames()
        let segments = existing.filter { SegmentName.segmentNumber(fromFileName: $0) != nil }
        let quarantine = try createUniqueSubdirectory(
            named: "damaged-" + WallTime(UInt64(max(0, time.milliseconds)) * 1000).compact)
        // Move the store ID file first, then the segments from oldest to newest. If the move is interrupted, recovery
        // rejects the remaining segments, because their store ID does not match or the first segments are missing. A
        // partial journal is thus never mistaken for a complete one.
        let moved = additionalFiles.filter(existing.contains)
        try moveFiles(named: moved, toSubdirectory: quarantine)
        try moveFiles(named: segments, toSubdirectory: quarantine)
        return (quarantine, moved + segments)
    }

    private func moveFiles(named fileNames: [String], toSubdirectory quarantine: String) throws(SystemError) {
        for name in fileNames {
            try DurableFile.runSystemCallOrThrow("move \(directory)/\(name) to \(quarantine)") {
                rename(directory + "/" + name, directory + "/" + quarantine + "/" + name)
            }
        }
        try DurableFile.sync(directory: directory + "/" + quarantine)
        try DurableFile.sync(directory: directory)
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
