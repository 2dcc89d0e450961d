import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// The tasks that a submitted one waits for.
extension SubmissionParser {
    mutating func readDependsOn(_ pointer: String) throws(JSONError) {
        guard try reader.next(is: .array, pointer, "an array of task IDs") else { return }
        try reader.parser.beginArray()
        var isFirst = true
        var position = 0
        while try reader.parser.nextElement(isFirst: &isFirst) {
            let entry = "\(pointer)/\(position)"
            position += 1
            // Past the bound nothing is kept, so that a long array costs no more than its bytes.
            guard position <= Limits.dependencies else {
                try reader.parser.skipValue()
                if position == Limits.dependencies + 1 {
                    reader.report(pointer, "must list at most \(Limits.dependencies) tasks")
                }
                continue
            }
            guard try reader.parser.peek() != .null else {
                try reader.parser.skipValue()
                reader.report(entry, "must be a task ID, got null")
                continue
            }
            if try reader.parser.peek() == .object {
                guard let name = try reader.signalParent(entry) else { continue }
                if spec.signals.contains(where: { $0.name == name }) {
                    reader.report(entry, "must not appear more than once")
                } else {
                    spec.depend(onSignal: name)
                }
                continue
            }
            guard let text = try reader.string(entry, "a task ID") else { continue }
            if let id = TaskID(text) {
                if spec.dependencies.parents.contains(id) {
                    reader.report(entry, "must not appear more than once")
                } else {
                    spec.dependencies.parents.append(id)
                }
            } else {
                reader.report(entry, "must be a task ID (a UUID), got \(quoted(text))")
            }
        }
    }

    /// A policy for nothing is a mistake of its client.
    mutating func checkDependencies(policyGiven: Bool) {
        guard spec.dependencies.isEmpty else { return }
        let isMet = reader.errors.contains { $0.pointer.hasPrefix("/depends_on") }
        if policyGiven, !isMet {
            reader.report("/on_dependency_failure", "requires at least one task in \"depends_on\"")
        }
        spec.dependencies = .none
    }
}

extension FieldReader {
    /// `{"signal": NAME}`, which comes next.
    mutating func signalParent(_ pointer: String) throws(JSONError) -> String? {
        try parser.beginObject()
        var members = Members(of: ["signal"], at: pointer)
        var name: String?
        while let (_, place) = try next(&members) { name = try signal(place) }
        if !members.met.contains("signal") { report(pointer + "/signal", "is required") }
        return name
    }

    /// The name of a signal.
    mutating func signal(_ pointer: String) throws(JSONError) -> String? {
        guard let name = try string(pointer, "a signal name", orNull: false) else { return nil }
        guard Self.isSignal(name) else {
            report(pointer, "\(Self.signalRule), got \(quoted(name))")
            return nil
        }
        return name
    }

    static let signalRule = "must be 1 to \(Limits.signalBytes) bytes long, without control characters"

    static func isSignal(_ name: String) -> Bool {
        (1...Limits.signalBytes).contains(name.utf8.count) && !name.utf8.contains { $0 < 0x20 || $0 == 0x7F }
    }
}

extension Schemas {
    static let signalName: JSONValue = [
        "type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.signalBytes)),
        "pattern": "^[^\\u0000-\\u001f\\u007f]+$",
    ]
    static let signalParent: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["signal"], "properties": ["signal": signalName],
    ]
}
