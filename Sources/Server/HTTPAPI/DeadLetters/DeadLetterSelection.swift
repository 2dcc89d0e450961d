import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The request body that selects dead letters for a bulk retry or purge.
///
/// It has either `ids`, or the filters of the dead-letter list, all of which must match. An empty body, an empty object
/// or `all` selects every dead letter.
struct DeadLetterSelection {
    private(set) var ids: [TaskID]?
    /// The filters, as the query parameters of the same list.
    private(set) var filters: [String: String] = [:]  // Bound: the size of a request body.
    private(set) var isDryRun = false

    /// The filters for which released clients may send null. For any other, null is rejected, so that an unset variable
    /// in a script cannot make a purge delete more than intended.
    private static let nullableFilters = ["queue", "task_type", "age", "error"]

    init(_ body: [UInt8]) throws(Problem) {
        guard !body.isEmpty else { return }
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        do {
            try readFields(from: &reader)
            try reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "filter") }
    }

    /// Converts the error for one of `filters`, so that it names the field of the body instead of a query parameter.
    static func problem(inBodyFrom problem: Problem) -> Problem {
        let errors = problem.document.errors.map { error in
            let name = error.pointer.dropFirst()
            return ProblemDocument.Item(
                pointer: name.hasPrefix(API.metadataPrefix) ? "/metadata" : "/\(name)", detail: error.detail)
        }
        return Problem.invalid(errors, in: "filter")
    }

    private mutating func readFields(from reader: inout FieldReader) throws(JSONError) {
        let names = ["ids"] + API.deadLetterFilters + ["metadata", "all", "dry_run"]
        guard
            try reader.validateRootIsObject(describedAs: "an object with \"ids\", \"all\" or filters such as \"queue\"")
        else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: names)
        var isAll = false
        while let (name, pointer) = try reader.nextMember(&members) {
            switch name {
            case "ids": ids = try reader.readTaskIDs(at: pointer)
            case "all":
                isAll = try reader.readBool(at: pointer) ?? true
                if !isAll { reader.reportError(at: pointer, "must be true or omitted") }
            case "dry_run":
                guard try reader.validateNextValueKind(.boolean, at: pointer, allowsNull: false) else { break }
                isDryRun = try reader.readBool(at: pointer) ?? false
            case "metadata": try readMetadata(at: pointer, from: &reader)
            case "age":
                let age = try reader.readSecondsAsMilliseconds(at: pointer, maxSeconds: Limits.horizonSeconds)
                filters[name] = age.map { String(Double($0) / 1000) }
            default: filters[name] = try reader.readString(at: pointer, allowsNull: Self.nullableFilters.contains(name))
            }
        }
        if let queue = filters["queue"], !NodeName.isValid(queue) {
            reader.reportError(at: "/queue", "\(nameRule), got \(quoted(queue))")
        }
        if filters["task_type"] == "" { reader.reportError(at: "/task_type", "must not be empty") }
        if isAll, ids != nil || !filters.isEmpty {
            reader.reportError(at: "/all", "cannot be combined with \"ids\" or a filter")
        }
        if ids != nil, !filters.isEmpty { reader.reportError(at: "/ids", "cannot be combined with a filter") }
    }

    private mutating func readMetadata(at pointer: String, from reader: inout FieldReader) throws(JSONError) {
        guard try reader.validateNextValueKind(.object, at: pointer, allowsNull: false) else { return }
        try reader.parser.beginObject()
        var isFirst = true
        var isEmpty = true
        while let key = try reader.parser.readNextKey(isFirst: &isFirst) {
            isEmpty = false
            let entry = pointer + jsonPointerSegment(for: key)
            guard let value = try reader.readString(at: entry, allowsNull: false) else { continue }
            if filters.updateValue(value, forKey: API.metadataPrefix + key) != nil {
                reader.reportError(at: entry, "must not appear more than once")
            }
        }
        if isEmpty { reader.reportError(at: pointer, "must have at least one entry") }
    }
}

extension FieldReader {
    /// Reads an array of up to `Limits.pageTasks` task IDs, and drops duplicates. Reports an error and returns nil if
    /// the value is not an array.
    fileprivate mutating func readTaskIDs(at jsonPointer: String) throws(JSONError) -> [TaskID]? {
        // Null is rejected, because a request without IDs would select every dead letter.
        guard try validateNextValueKind(.array, at: jsonPointer, describedAs: "an array of task IDs", allowsNull: false)
        else { return nil }
        try parser.beginArray()
        var ids: [TaskID] = []
        var isFirst = true
        var position = 0
        while try parser.advanceToNextElement(isFirst: &isFirst) {
            defer { position += 1 }
            guard position < Limits.pageTasks else {
                try parser.skipValue()
                if position == Limits.pageTasks {
                    reportError(at: jsonPointer, "must list at most \(Limits.pageTasks) tasks")
                }
                continue
            }
            guard
                let text = try readString(at: "\(jsonPointer)/\(position)", describedAs: "a task ID", allowsNull: false)
            else { continue }
            if let id = TaskID(text) {
                if !ids.contains(id) { ids.append(id) }
            } else {
                reportError(at: "\(jsonPointer)/\(position)", "must be a task ID (a UUID), got \(quoted(text))")
            }
        }
        return ids
    }
}
