import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Reads which dead letters are meant: those of `ids`; or `queue`, `task_type`, `age`, `since`, `until`, `error` and
/// `group`, all of which must match.
/// No body, none of them, or `all`: all dead letters.
struct DeadLetterFilterParser {
    enum Choice {
        case these([TaskID])
        case fitting(DeadLetterChange)
    }

    private static let filters = ["queue", "task_type", "age", "since", "until", "error", "group"]

    static func parse(_ body: [UInt8], isPurge: Bool) throws(Problem) -> Choice {
        var sweep = DeadLetterChange(isPurge: isPurge)
        var ids: [TaskID]?
        guard !body.isEmpty else { return .fitting(sweep) }
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        do {
            try read(&reader, into: &sweep, &ids)
            try reader.parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "filter") }
        return ids.map { .these($0) } ?? .fitting(sweep)
    }

    private static func read(
        _ reader: inout FieldReader, into sweep: inout DeadLetterChange, _ ids: inout [TaskID]?
    ) throws(JSONError) {
        let names = ["ids"] + filters + ["all"]
        guard try reader.next(isObjectNamed: "an object with any of \(names.joined(separator: ", "))") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: names)
        var isAll = false
        while let (key, place) = try reader.next(&members) {
            switch key {
            case "ids": ids = try reader.taskIDs(place)
            case "all":
                isAll = try reader.bool(place) ?? true
                if !isAll { reader.report(place, "must be true or omitted") }
            case "queue":
                sweep.queue = try reader.string(place)
                if let queue = sweep.queue, !NodeName.isValid(queue) {
                    reader.report(place, "\(nameRule), got \(quoted(queue))")
                }
            case "task_type":
                sweep.taskType = try reader.string(place)
                if let type = sweep.taskType, !(1...Limits.nameBytes).contains(type.utf8.count) {
                    reader.report(place, "must be 1 to \(Limits.nameBytes) bytes long, got \(quoted(type))")
                }
            case "group":
                // Not null: answers have that where there is no group, and all dead letters would be meant.
                guard let text = try reader.string(place, "an error group ID", orNull: false) else { break }
                sweep.group = ErrorGroupID(text)
                if sweep.group == nil {
                    reader.report(
                        place, "must be an error group ID (8 hexadecimal digits), got \(quoted(text))")
                }
            case "since", "until":
                // Null is rejected: an unset variable in a script must not widen a purge.
                guard try reader.next(is: .string, place, "an RFC 3339 timestamp", orNull: false) else { break }
                let time = try reader.timestamp(place)
                if key == "since" { sweep.endedSince = time } else { sweep.endedBefore = time }
            case "age":
                let age = try reader.seconds(place, upTo: Limits.horizonSeconds)
                sweep.age = age.map { .milliseconds(Int64($0)) }
            default:
                sweep.error = try reader.string(place)
                if let error = sweep.error, error.utf8.count > Limits.errorFilterBytes {
                    reader.report(place, "must be at most \(Limits.errorFilterBytes) bytes")
                }
            }
        }
        if let since = sweep.endedSince, let until = sweep.endedBefore, until <= since {
            reader.report("/until", "must be later than since (\(since.rfc3339))")
        }
        let isFiltered = sweep != DeadLetterChange(isPurge: sweep.isPurge)
        if isAll, ids != nil || isFiltered { reader.report("/all", "cannot be combined with \"ids\" or a filter") }
        if ids != nil, isFiltered {
            reader.report("/ids", "cannot be combined with \(filters.joined(separator: ", "))")
        }
    }
}

extension FieldReader {
    /// Up to a page of them, each once.
    fileprivate mutating func taskIDs(_ pointer: String) throws(JSONError) -> [TaskID]? {
        // Not even null: without ids all dead letters would be meant.
        guard try next(is: .array, pointer, "an array of task IDs", orNull: false) else { return nil }
        try parser.beginArray()
        var ids: [TaskID] = []
        var isFirst = true
        var position = 0
        while try parser.nextElement(isFirst: &isFirst) {
            defer { position += 1 }
            guard position < Limits.pageTasks else {
                try parser.skipValue()
                if position == Limits.pageTasks { report(pointer, "must list at most \(Limits.pageTasks) tasks") }
                continue
            }
            guard let text = try string("\(pointer)/\(position)", "a task ID", orNull: false) else { continue }
            if let id = TaskID(text) {
                if !ids.contains(id) { ids.append(id) }
            } else {
                report("\(pointer)/\(position)", "must be a task ID (a UUID), got \(quoted(text))")
            }
        }
        return ids
    }
}
