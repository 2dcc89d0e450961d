import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Parses the request body that selects dead letters for a bulk retry or purge.
///
/// The body has either `ids`, or any of the filters `queue`, `task_type`, `age`, `since`, `until`, `error` and `group`,
/// all of which must match. An empty body, an empty object or `all` selects every dead letter.
struct DeadLetterFilterParser {
    enum Selection {
        case ids([TaskID])
        case matching(DeadLetterChange)
    }

    private static let filters = ["queue", "task_type", "age", "since", "until", "error", "group"]

    static func parse(_ body: [UInt8], isPurge: Bool) throws(Problem) -> Selection {
        var change = DeadLetterChange(isPurge: isPurge)
        var ids: [TaskID]?
        guard !body.isEmpty else { return .matching(change) }
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        do {
            try readFields(from: &reader, into: &change, taskIDs: &ids)
            try reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "filter") }
        return ids.map { .ids($0) } ?? .matching(change)
    }

    private static func readFields(
        from reader: inout FieldReader, into change: inout DeadLetterChange, taskIDs ids: inout [TaskID]?
    ) throws(JSONError) {
        let names = ["ids"] + filters + ["all"]
        guard try reader.validateRootIsObject(describedAs: "an object with any of \(names.joined(separator: ", "))")
        else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: names)
        var isAll = false
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            switch key {
            case "ids": ids = try reader.readTaskIDs(at: fieldPointer)
            case "all":
                isAll = try reader.readBool(at: fieldPointer) ?? true
                if !isAll { reader.reportError(at: fieldPointer, "must be true or omitted") }
            case "queue":
                change.queue = try reader.readString(at: fieldPointer)
                if let queue = change.queue, !NodeName.isValid(queue) {
                    reader.reportError(at: fieldPointer, "\(nameRule), got \(quoted(queue))")
                }
            case "task_type":
                change.taskType = try reader.readString(at: fieldPointer)
                if let type = change.taskType, !(1...Limits.nameBytes).contains(type.utf8.count) {
                    reader.reportError(
                        at: fieldPointer, "must be 1 to \(Limits.nameBytes) bytes long, got \(quoted(type))")
                }
            case "group":
                // Reject `"group": null` instead of treating it as "no filter". API responses show null for an error
                // without a group. A client that copied that null into this request would select every dead letter by
                // accident.
                guard
                    let text = try reader.readString(
                        at: fieldPointer, describedAs: "an error group ID", allowsNull: false)
                else { break }
                change.group = ErrorGroupID(text)
                if change.group == nil {
                    reader.reportError(
                        at: fieldPointer, "must be an error group ID (8 hexadecimal digits), got \(quoted(text))")
                }
            case "since", "until":
                // Reject null, so that an unset variable in a client's script cannot make a purge delete more than
                // intended.
                guard
                    try reader.validateNextValueKind(
                        .string, at: fieldPointer, describedAs: "an RFC 3339 timestamp", allowsNull: false)
                else {
                    break
                }
                let time = try reader.readTimestamp(at: fieldPointer)
                if key == "since" { change.endedSince = time } else { change.endedBefore = time }
            case "age":
                let age = try reader.readSecondsAsMilliseconds(at: fieldPointer, maxSeconds: Limits.horizonSeconds)
                change.age = age.map { .milliseconds(Int64($0)) }
            default:
                change.error = try reader.readString(at: fieldPointer)
                if let error = change.error, error.utf8.count > Limits.errorFilterBytes {
                    reader.reportError(at: fieldPointer, "must be at most \(Limits.errorFilterBytes) bytes")
                }
            }
        }
        if let since = change.endedSince, let until = change.endedBefore, until <= since {
            reader.reportError(at: "/until", "must be later than since (\(since.rfc3339))")
        }
        let isFiltered = change != DeadLetterChange(isPurge: change.isPurge)
        if isAll, ids != nil || isFiltered {
            reader.reportError(at: "/all", "cannot be combined with \"ids\" or a filter")
        }
        if ids != nil, isFiltered {
            reader.reportError(at: "/ids", "cannot be combined with \(filters.joined(separator: ", "))")
        }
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
