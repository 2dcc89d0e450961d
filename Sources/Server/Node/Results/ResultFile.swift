import ApusJournal
import ApusPrimitives
package import ApusTaskLedger

/// Formats and parses the names of result files. A name includes the file size, which saves a `stat` call.
package enum ResultFile {
    package static func checksum(of bytes: [UInt8]) -> UInt32 { CRC32C.checksum(of: bytes) }

    private static let prefix = "result-"
    private static let unfinished = ".part"

    package static func fileName(for id: ResultID, byteCount: Int) -> String {
        "\(prefix)\(id.task)-\(id.token.run)-\(id.token.term)-\(id.token.attempt)-\(byteCount)"
    }

    static func partialFileName(sequenceNumber number: UInt64) -> String { "\(prefix)\(number)\(unfinished)" }

    /// Returns whether the file is an unfinished write of a previous process.
    static func isUnfinishedWrite(fileName name: String) -> Bool {
        name.hasPrefix(prefix) && name.hasSuffix(unfinished)
    }

    package static func parse(fileName name: String) -> (id: ResultID, byteCount: Int)? {
        guard name.hasPrefix(prefix), let task = TaskID(name.dropFirst(prefix.count).prefix(36)) else { return nil }
        let numbers = name.dropFirst(prefix.count + 36).split(separator: "-")
        guard numbers.count == 4, let run = UInt32(numbers[0]), let term = UInt64(numbers[1]),
            let attempt = UInt32(numbers[2]), let count = Int(numbers[3]), (1...Limits.resultBytes).contains(count)
        else { return nil }
        let id = ResultID(task: task, token: FencingToken(run: run, term: Term(term), attempt: attempt))
        return Self.fileName(for: id, byteCount: count) == name ? (id, count) : nil
    }
}
