import ApusTaskLedger
import Foundation

/// The status, result and failure of a finished task, parsed from its JSON document in the Redis registry. Tasks that
/// depend on the finished task need these fields. Data from the registry is untrusted, so the initializer returns nil
/// for a malformed document.
struct ArchivedTask {
    let status: TaskStatus
    /// The result's JSON, exactly as stored. Nil if the result is absent or `null`.
    let result: [UInt8]?
    let failure: TaskFailure?

    init?(document: [UInt8]) {
        guard let members = Self.rawJSONMembers(of: document),
            let status = members["status"].flatMap(Self.unquotedString),
            let known = TaskStatus(name: status)
        else { return nil }
        self.status = known
        result = members["result"].flatMap { $0.elementsEqual("null".utf8) ? nil : Array($0) }
        failure = members["error"].flatMap { error in
            // Dropped: a JSON decoding error; the task's status is usable without its failure details.
            (try? JSONDecoder().decode(Failure.self, from: Data(error)))
                .map { TaskFailure(type: $0.type, message: $0.message, isRetryable: $0.retryable) }
        }
    }

    private struct Failure: Decodable {
        var type: String
        var message: String
        var retryable: Bool
    }

    /// The task's outcome in the form that dependent tasks receive. Nil if the status is not final.
    var outcome: ParentOutcome? { ParentOutcome(status, result: result.map { .inline($0) }, failure: failure) }

    private static func unquotedString(_ value: ArraySlice<UInt8>) -> String? {
        guard value.count > 2, value.first == UInt8(ascii: "\""), value.last == UInt8(ascii: "\"") else { return nil }
        return String(validating: value.dropFirst().dropLast(), as: UTF8.self)
    }

    /// Splits a JSON object into the raw bytes of its members. Returns nil if the object's structure is malformed.
    ///
    /// This function deliberately does not validate the values, unlike `JSONPullParser`. With that parser, a malformed
    /// payload or result would make the whole document unreadable, and the tasks that depend on the archived task would
    /// keep waiting.
    static func rawJSONMembers(of json: [UInt8]) -> [String: ArraySlice<UInt8>]? {
        guard json.first == UInt8(ascii: "{"), json.last == UInt8(ascii: "}") else { return nil }
        var members: [String: ArraySlice<UInt8>] = [:]
        var key: String?
        var (start, depth, isInString) = (1, 0, false)
        var position = 1
        let end = json.count - 1
        func tryFinishMember(endingAt position: Int) -> Bool {
            guard let name = key, start < position else { return false }
            members[name] = json[start..<position]
            key = nil
            return true
        }
        while position < end {
            let byte = json[position]
            if isInString {
                if byte == UInt8(ascii: "\\") {
                    position += 1
                } else if byte == UInt8(ascii: "\"") {
                    isInString = false
                }
            } else {
                switch byte {
                case UInt8(ascii: "\""): isInString = true
                case UInt8(ascii: "{"), UInt8(ascii: "["): depth += 1
                case UInt8(ascii: "}"), UInt8(ascii: "]"): depth -= 1
                case UInt8(ascii: ":") where depth == 0 && key == nil:
                    guard let name = unquotedString(json[start..<position]) else { return nil }
                    key = name
                    start = position + 1
                case UInt8(ascii: ",") where depth == 0:
                    guard tryFinishMember(endingAt: position) else { return nil }
                    start = position + 1
                default: break
                }
            }
            position += 1
        }
        guard depth == 0, !isInString, tryFinishMember(endingAt: end) else { return nil }
        return members
    }
}
