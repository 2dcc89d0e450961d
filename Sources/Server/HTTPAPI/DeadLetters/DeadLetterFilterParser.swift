import ApusAPIModel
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
            try readBody(&reader, into: &change, &ids)
            try reader.parser.expectEndOfInput()
        } catch {
            throw Problem.malformed(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "filter") }
        return ids.map { .ids($0) } ?? .matching(change)
    }

    private static func readBody(
        _ reader: inout FieldReader, into change: inout DeadLetterChange, _ ids: inout [TaskID]?
    ) throws(JSONError) {
        let names = ["ids"] + filters + ["all"]
        guard try reader.expectRootObject(describedAs: "an object with any of \(names.joined(separator: ", "))") else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: names)
        var isAll = false
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            switch key {
            case "ids": ids = try reader.readTaskIDs(fieldPointer)
            case "all":
                isAll = try reader.readBool(fieldPointer) ?? true
                if !isAll { reader.reportError(fieldPointer, "must be true or omitted") }
            case "queue":
                change.queue = try reader.readString(fieldPointer)
                if let queue = change.queue, !NodeName.isValid(queue) {
                    reader.reportError(fieldPointer, "\(nameRule), got \(quoted(queue))")
                }
            case "task_type":
                change.taskType = try reader.readString(fieldPointer)
                if let type = change.taskType, !(1...Limits.nameBytes).contains(type.utf8.count) {
                    reader.reportError(fieldPointer, "must be 1 to \(Limits.nameBytes) bytes long, got \(quoted(type))")
                }
            case "group":
                // Null is rejected: responses use null for a missing group, and passing that on would select every dead
                // letter.
                guard let text = try reader.readString(fieldPointer, "an error group ID", orNull: false) else { break }
                change.group = ErrorGroupID(text)
                if change.group == nil {
                    reader.reportError(
                        fieldPointer, "must be an error group ID (8 hexadecimal digits), got \(quoted(text))")
                }
            case "since", "until":
                // Null is rejected: an unset variable in a script must not widen a purge.
                guard try reader.expectValue(of: .string, fieldPointer, "an RFC 3339 timestamp", orNull: false) else {
                    break
                }
                let time = try reader.readTimestamp(fieldPointer)
                if key == "since" { change.endedSince = time } else { change.endedBefore = time }
            case "age":
                let age = try reader.readDuration(fieldPointer, upTo: Limits.horizonSeconds)
                change.age = age.map { .milliseconds(Int64($0)) }
            default:
                change.error = try reader.readString(fieldPointer)
                if let error = change.error, error.utf8.count > Limits.errorFilterBytes {
                    reader.reportError(fieldPointer, "must be at most \(Limits.errorFilterBytes) bytes")
                }
            }
        }
        if let since = change.endedSince, let until = change.endedBefore, until <= since {
            reader.reportError("/until", "must be later than since (\(since.rfc3339))")
        }
        let isFiltered = change != DeadLetterChange(isPurge: change.isPurge)
        if isAll, ids != nil || isFiltered { reader.reportError("/all", "cannot be combined with \"ids\" or a filter") }
        if ids != nil, isFiltered {
            reader.reportError("/ids", "cannot be combined with \(filters.joined(separator: ", "))")
        }
    }
}

extension FieldReader {
    /// Reads an array of up to `Limits.pageTasks` task IDs, and drops duplicates.
    fileprivate mutating func readTaskIDs(_ pointer: String) throws(JSONError) -> [TaskID]? {
        // Null is rejected, because a request without IDs would select every dead letter.
        guard try expectValue(of: .array, pointer, "an array of task IDs", orNull: false) else { return nil }
        try parser.beginArray()
        var ids: [TaskID] = []
        var isFirst = true
        var position = 0
        while try parser.advanceToNextElement(isFirst: &isFirst) {
            defer { position += 1 }
            guard position < Limits.pageTasks else {
                try parser.skipValue()
                if position == Limits.pageTasks { reportError(pointer, "must list at most \(Limits.pageTasks) tasks") }
                continue
            }
            guard let text = try readString("\(pointer)/\(position)", "a task ID", orNull: false) else { continue }
            if let id = TaskID(text) {
                if !ids.contains(id) { ids.append(id) }
            } else {
                reportError("\(pointer)/\(position)", "must be a task ID (a UUID), got \(quoted(text))")
            }
        }
        return ids
    }
}
