import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Parses the body of `PUT /api/apps/{app}`: the app's task types, queues and schedules, keyed by name. A queue or
/// schedule has the same fields as in the API request that configures it directly, and a task type has default
/// submission fields.
struct AppParser {
    static let fieldNames = ["types", "queues", "schedules"]

    private let now: Timestamp
    private var reader: FieldReader
    private var app: AppDraft
    /// The raw JSON of the app's schedules. Schedules are parsed last, because a schedule's task takes default values
    /// from the task types that the same app declares.
    private var schedules: [(name: String, place: String, body: [UInt8])] = []

    static func parse(_ body: [UInt8], appName: String, now: Timestamp) throws(Problem) -> AppDraft {
        var parser = AppParser(
            now: now, reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors),
            app: AppDraft(name: appName))
        do {
            try parser.readBody()
            try parser.reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "app") }
        return parser.app
    }

    private mutating func readBody() throws(JSONError) {
        guard
            try reader.validateRootIsObject(
                describedAs: "an object with any of \(Self.fieldNames.joined(separator: ", "))")
        else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.fieldNames)
        while let (key, jsonPointer) = try reader.nextMember(&members) {
            try forEachNamedDeclaration(at: jsonPointer) { (parser, name, jsonPointer, body) throws(JSONError) in
                switch key {
                case "types": try parser.readTaskType(named: name, at: jsonPointer, json: body)
                case "queues": parser.readQueue(named: name, at: jsonPointer, json: body)
                default: parser.schedules.append((name, jsonPointer, body))
                }
            }
        }
        let settings = ClusterSettings(apps: [
            AppSettings(name: app.name, types: app.types.indexSorted { $0.name < $1.name })
        ])
        for (name, jsonPointer, body) in schedules {
            guard validateName(name, at: jsonPointer) else { continue }
            do throws(Problem) {
                app.schedules.append(try ScheduleParser.parse(body, name: name, now: now, settings: settings))
            } catch {
                reportErrors(of: error, at: jsonPointer)
            }
        }
    }

    /// Calls `read` with the name, JSON pointer and raw value of each member of the next object.
    private mutating func forEachNamedDeclaration(
        at jsonPointer: String, _ read: (inout AppParser, String, String, [UInt8]) throws(JSONError) -> Void
    ) throws(JSONError) {
        guard try reader.validateNextValueKind(.object, at: jsonPointer) else { return }
        try reader.parser.beginObject()
        var isFirst = true
        var seenNames: Set<String> = []  // Bound: at most `Limits.declaredParts` names.
        while let name = try reader.parser.readNextKey(isFirst: &isFirst) {
            let entryPointer = jsonPointer + jsonPointerSegment(for: name)
            let range = try reader.parser.skipValue()
            guard seenNames.count < Limits.declaredParts else {
                reader.reportError(at: jsonPointer, "must have at most \(Limits.declaredParts) entries")
                continue
            }
            guard seenNames.insert(name).inserted else {
                reader.reportError(at: entryPointer, "must not appear more than once")
                continue
            }
            try read(&self, name, entryPointer, Array(reader.parser.bytes[range]))
        }
    }

    private mutating func validateName(_ name: String, at jsonPointer: String) -> Bool {
        if NodeName.isValid(name) { return true }
        reader.reportError(at: jsonPointer, "has an invalid name; a name \(nameRule)")
        return false
    }

    private mutating func readTaskType(named name: String, at jsonPointer: String, json body: [UInt8]) throws(JSONError)
    {
        guard (1...Limits.nameBytes).contains(name.utf8.count), !name.hasPrefix(TaskSpec.reservedTypePrefix),
            !name.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F })
        else {
            return reader.reportError(
                at: jsonPointer,
                "must have a name of 1 to \(Limits.nameBytes) bytes, without control "
                    + "characters or the reserved prefix \"\(TaskSpec.reservedTypePrefix)\""
            )
        }
        guard body.count <= Limits.typeDefaultsBytes else {
            return reader.reportError(
                at: jsonPointer, "must be at most \(Limits.typeDefaultsBytes) bytes, got \(body.count)")
        }
        let errors = try SubmissionParser.validationErrors(inDefaults: body, now: now)
        for error in errors { reader.reportError(at: jsonPointer + error.pointer, error.detail) }
        if errors.isEmpty { app.types.append(AppSettings.TaskType(name: name, defaults: body)) }
    }

    private mutating func readQueue(named name: String, at jsonPointer: String, json body: [UInt8]) {
        guard validateName(name, at: jsonPointer) else { return }
        // An app may declare a queue without any settings.
        let isEmpty = body.filter { !" \t\r\n".utf8.contains($0) }.elementsEqual("{}".utf8)
        do throws(Problem) {
            let fields = isEmpty ? [] : try QueueChangeParser.parse(body)
            app.queues.append(AppSettings.Queue(name: name, fields: fields.filter { !$0.isReset }))
        } catch {
            reportErrors(of: error, at: jsonPointer)
        }
    }

    private mutating func reportErrors(of problem: Problem, at jsonPointer: String) {
        for error in problem.document.errors { reader.reportError(at: jsonPointer + error.pointer, error.detail) }
    }
}
