import ApusJournal
import ApusPrimitives
package import ApusTaskLedger

/// The place of a large result in the data directory. The file's name states all of it, so a node reads no file at startup.
///
/// Results that are written together share one file, and so its disk syncs. Each has its own name for that file (a hard
/// link), which ends in the result's offset. Deleting a result frees its part of the file.
package struct ResultFile: Hashable {
    private static let prefix = "result-"
    private static let unfinished = ".part"

    package let id: ResultID
    package let byteCount: Int
    package var offset = 0

    package init(id: ResultID, byteCount: Int, offset: Int = 0) {
        self.id = id
        self.byteCount = byteCount
        self.offset = offset
    }

    package init?(name: String) {
        guard name.hasPrefix(Self.prefix), let task = TaskID(name.dropFirst(Self.prefix.count).prefix(36)) else {
            return nil
        }
        let numbers = name.dropFirst(Self.prefix.count + 36).split(separator: "-")
        guard numbers.count >= 4, let run = UInt32(numbers[0]), let term = UInt64(numbers[1]),
            let attempt = UInt32(numbers[2]), let count = Int(numbers[3]), (1...Limits.resultBytes).contains(count),
            let offset = numbers.count > 4 ? UInt32(numbers[4]) : 0
        else { return nil }
        let token = FencingToken(run: run, term: Term(term), attempt: attempt)
        self.init(id: ResultID(task: task, token: token), byteCount: count, offset: Int(offset))
        guard self.name == name else { return nil }
    }

    package var name: String {
        "\(Self.prefix)\(id.task)-\(id.token.run)-\(id.token.term)-\(id.token.attempt)-\(byteCount)"
            + (offset > 0 ? "-\(offset)" : "")
    }

    package static func checksum(of bytes: [UInt8]) -> UInt32 { CRC32C.checksum(of: bytes) }

    static func partialFileName(sequenceNumber number: UInt64) -> String { "\(prefix)\(number)\(unfinished)" }

    /// Returns whether the file is an unfinished write of a previous process.
    static func isUnfinishedWrite(fileName name: String) -> Bool {
        name.hasPrefix(prefix) && name.hasSuffix(unfinished)
    }
}
