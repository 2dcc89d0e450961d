import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// Parses the dependencies of a submitted task.
extension SubmissionParser {
    mutating func readDependsOn(_ pointer: String) throws(JSONError) {
        guard try reader.expectValue(of: .array, pointer, "an array of task IDs") else { return }
        try reader.parser.beginArray()
        var isFirst = true
        var position = 0
        while try reader.parser.advanceToNextElement(isFirst: &isFirst) {
            let entry = "\(pointer)/\(position)"
            position += 1
            // Elements beyond the limit are skipped, so that an oversized array allocates no extra memory.
            guard position <= Limits.dependencies else {
                try reader.parser.skipValue()
                if position == Limits.dependencies + 1 {
                    reader.reportError(pointer, "must list at most \(Limits.dependencies) tasks")
                }
                continue
            }
            guard try reader.parser.peekValueKind() != .null else {
                try reader.parser.skipValue()
                reader.reportError(entry, "must be a task ID, got null")
                continue
            }
            if try reader.parser.peekValueKind() == .object {
                guard let name = try reader.readSignalDependency(entry) else { continue }
                if spec.signals.contains(where: { $0.name == name }) {
                    reader.reportError(entry, "must not appear more than once")
                } else {
                    spec.addDependency(onSignal: name)
                }
                continue
            }
            guard let text = try reader.readString(entry, "a task ID") else { continue }
            if let id = TaskID(text) {
                if spec.dependencies.parents.contains(id) {
                    reader.reportError(entry, "must not appear more than once")
                } else {
                    spec.dependencies.parents.append(id)
                }
            } else {
                reader.reportError(entry, "must be a task ID (a UUID), got \(quoted(text))")
            }
        }
    }

    /// Reports an error if the client set `on_dependency_failure` without any dependencies.
    mutating func checkDependencies(policyGiven: Bool) {
        guard spec.dependencies.isEmpty else { return }
        let hasDependencyError = reader.errors.contains { $0.pointer.hasPrefix("/depends_on") }
        if policyGiven, !hasDependencyError {
            reader.reportError("/on_dependency_failure", "requires at least one task in \"depends_on\"")
        }
        spec.dependencies = .none
    }
}

extension FieldReader {
    /// Reads a dependency of the form `{"signal": NAME}`, and returns the name. The next value must be an object.
    mutating func readSignalDependency(_ pointer: String) throws(JSONError) -> String? {
        try parser.beginObject()
        var members = Members(of: ["signal"], at: pointer)
        var name: String?
        while let (_, fieldPointer) = try nextMember(&members) { name = try readSignalName(fieldPointer) }
        if !members.seen.contains("signal") { reportError(pointer + "/signal", "is required") }
        return name
    }

    /// Reads and validates a signal name.
    mutating func readSignalName(_ pointer: String) throws(JSONError) -> String? {
        guard let name = try readString(pointer, "a signal name", orNull: false) else { return nil }
        guard Self.isValidSignalName(name) else {
            reportError(pointer, "\(Self.signalRule), got \(quoted(name))")
            return nil
        }
        return name
    }

    static let signalRule = "must be 1 to \(Limits.signalBytes) bytes long, without control characters"

    static func isValidSignalName(_ name: String) -> Bool {
        (1...Limits.signalBytes).contains(name.utf8.count) && !name.utf8.contains { $0 < 0x20 || $0 == 0x7F }
    }
}

extension Schemas {
    static let signalName: JSONValue = [
        "type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.signalBytes)),
        "pattern": "^[^\\u0000-\\u001f\\u007f]+$",
    ]
    static let signalDependency: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["signal"], "properties": ["signal": signalName],
    ]
}
