import ApusTaskExecution

/// Records how often handlers actually ran, for tests and drills.
///
/// If the payload has `count_file`, each run first appends the line `<task id> <token> <node>` to that file in the work
/// directory. Nodes can share the directory, because each line is a single append. The file's size is limited.
enum RunRecord {
    static let fieldName = "count_file"

    /// Appends a run record if the attempt's payload has a `count_file` field. To save time, a payload is parsed only
    /// if it contains that field name.
    static func appendIfRequested(for attempt: TaskAttempt) async throws {
        guard containsSubsequence(in: attempt.payload, matching: Array("\"\(fieldName)\"".utf8)),
            case .object(let members) = try JSONParser.parse(attempt.payload),
            let value = members.first(where: { $0.name == fieldName })?.value
        else { return }
        guard case .string(let name) = value else {
            throw HandlerError.invalidPayload("payload.\(fieldName) is \(value.kind), expected a string")
        }
        try await append(for: attempt, toFile: name)
    }

    /// Appends a run record to the file `name`. Does nothing if `name` is nil.
    static func append(for attempt: TaskAttempt, toFile name: String?) async throws {
        guard let name else { return }
        let line = Array("\(attempt.id) \(attempt.token) \(attempt.node)\n".utf8)
        try await OffloadPool.shared.run { _ in
            try WorkDirectory(attempt.workDirectory).append(
                line, to: name, errorLocation: "payload.\(fieldName)", maxFileBytes: HandlerLimits.recordFileBytes)
        }
    }

    private static func containsSubsequence(in bytes: [UInt8], matching pattern: [UInt8]) -> Bool {
        guard bytes.count >= pattern.count else { return false }
        return (0...bytes.count - pattern.count).contains { start in
            bytes[start] == pattern[0] && bytes[start..<start + pattern.count].elementsEqual(pattern)
        }
    }
}
