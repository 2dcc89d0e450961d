public import ApusEventLoop
public import ApusPrimitives
import Glibc

extension DiskVolume {
    /// Durably moves all journal segments and the files in `others` into a new subdirectory `damaged-<time>`. Deletes
    /// nothing. Implements `apus journal repair`.
    ///
    /// The node then starts with an empty journal. It has lost data that it acknowledged, so it must not be mistaken
    /// for the replica holder listed in the view. It therefore needs a **new store ID**: include the file that holds
    /// the ID in `others`. Like a node with a new disk, it does not count as a replica until a view lists its new
    /// store, and its peers restore its data. Data that no peer holds is lost, unless it is recovered from the
    /// subdirectory.
    ///
    /// A journal must not stay partly moved. If this method throws, call it again. The second call uses a new
    /// subdirectory, and the two together hold the journal.
    ///
    /// - Parameters:
    ///   - others: The names of additional files to move. Missing files are skipped.
    ///   - time: The time used in the subdirectory's name.
    /// - Returns: The name of the subdirectory and of the files moved into it.
    public func quarantineJournal(
        others: [String] = [], at time: Timestamp
    ) throws(SystemError) -> (directory: String, files: [String]) {
        let existing = try list()
        let segments = existing.filter { SegmentName.segmentNumber(of: $0) != nil }
        let quarantine = try makeUniqueDirectory(
            "damaged-" + WallTime(UInt64(max(0, time.milliseconds)) * 1000).compact)
        // Move the store ID first, then the segments from oldest to newest. After an interruption, the remaining
        // segments belong to another store or lack their start, so they are rejected and never mistaken for a complete
        // journal.
        let moved = others.filter(existing.contains)
        try moveFiles(moved, toQuarantine: quarantine)
        try moveFiles(segments, toQuarantine: quarantine)
        return (quarantine, moved + segments)
    }

    private func moveFiles(_ names: [String], toQuarantine quarantine: String) throws(SystemError) {
        for name in names {
            try DurableFile.checkedSystemCall("move \(directory)/\(name) to \(quarantine)") {
                rename(directory + "/" + name, directory + "/" + quarantine + "/" + name)
            }
        }
        try DurableFile.sync(directory: directory + "/" + quarantine)
        try DurableFile.sync(directory: directory)
    }

    private func makeUniqueDirectory(_ name: String) throws(SystemError) -> String {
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
