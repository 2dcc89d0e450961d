import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Parses the dependencies of a submitted task.
extension SubmissionParser {
    mutating func readDependencies(at jsonPointer: String) throws(JSONError) {
        guard try reader.validateNextValueKind(.array, at: jsonPointer, describedAs: "an array of task IDs") else {
            return
        }
        try reader.parser.beginArray()
        var isFirst = true
        var position = 0
        while try reader.parser.advanceToNextElement(isFirst: &isFirst) {
            let entry = "\(jsonPointer)/\(position)"
            position += 1
            // Elements beyond the limit are skipped, so that an oversized array allocates no extra memory.
            guard position <= Limits.dependencies else {
                try reader.parser.skipValue()
                if position == Limits.dependencies + 1 {
                    reader.reportError(at: jsonPointer, "must list at most \(Limits.dependencies) tasks")
                }
                continue
            }
            guard try reader.parser.peekValueKind() != .null else {
                try reader.parser.skipValue()
                reader.reportError(at: entry, "must be a task ID, got null")
                continue
            }
            if try reader.parser.peekValueKind() == .object {
                guard let name = try reader.readSignalDependency(at: entry) else { continue }
                if spec.signals.contains(where: { $0.name == name }) {
                    reader.reportError(at: entry, "must not appear more than once")
                } else {
                    spec.addDependency(onSignal: name)
                }
                continue
            }
            guard let text = try reader.readString(at: entry, describedAs: "a task ID") else { continue }
            if let id = TaskID(text) {
                if spec.dependencies.parents.contains(id) {
                    reader.reportError(at: entry, "must not appear more than once")
                } else {
                    spec.dependencies.parents.append(id)
                }
            } else {
                reader.reportError(at: entry, "must be a task ID (a UUID), got \(quoted(text))")
            }
        }
    }

    /// Reports an error if the client set `on_dependency_failure` without any dependencies.
    mutating func validateDependencies(hasFailurePolicy: Bool) {
        guard spec.dependencies.isEmpty else { return }
        let hasDependencyError = reader.errors.contains { $0.pointer.hasPrefix("/depends_on") }
        if hasFailurePolicy, !hasDependencyError {
            reader.reportError(at: "/on_dependency_failure", "requires at least one task in \"depends_on\"")
        }
        spec.dependencies = .none
    }
}

extension FieldReader {
    /// Reads a dependency of the form `{"signal": NAME}`. The next JSON value must be an object. Returns the signal
    /// name, or nil after reporting a validation error.
    mutating func readSignalDependency(at jsonPointer: String) throws(JSONError) -> String? {
        try parser.beginObject()
        var members = Members(of: ["signal"], at: jsonPointer)
        var name: String?
        while let (_, fieldPointer) = try nextMember(&members) { name = try readSignalName(at: fieldPointer) }
        if !members.seen.contains("signal") { reportError(at: jsonPointer + "/signal", "is required") }
        return name
    }

    /// Reads a signal name. Returns nil after reporting a validation error if the name is invalid.
    mutating func readSignalName(at jsonPointer: String) throws(JSONError) -> String? {
        guard let name = try readString(at: jsonPointer, describedAs: "a signal name", allowsNull: false) else {
            return nil
        }
        guard Self.isValidSignalName(name) else {
            reportError(at: jsonPointer, "\(Self.signalRule), got \(quoted(name))")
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
