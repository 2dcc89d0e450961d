import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Parses the body of `PUT /api/apps/{app}`: the app's task types, queues and schedules, keyed by name. Each entry uses
/// the same fields as its own route.
struct AppParser {
    static let fieldNames = ["types", "queues", "schedules"]

    private let now: Timestamp
    private var reader: FieldReader
    private var app: AppDraft
    /// The unparsed schedules. They are parsed last, because the defaults of the app's task types apply to their tasks.
    private var schedules: [(name: String, place: String, body: [UInt8])] = []

    static func parse(_ body: [UInt8], name: String, now: Timestamp) throws(Problem) -> AppDraft {
        var parser = AppParser(
            now: now, reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors),
            app: AppDraft(name: name))
        do {
            try parser.readBody()
            try parser.reader.parser.expectEndOfInput()
        } catch {
            throw Problem.malformed(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "app") }
        return parser.app
    }

    private mutating func readBody() throws(JSONError) {
        guard
            try reader.expectRootObject(describedAs: "an object with any of \(Self.fieldNames.joined(separator: ", "))")
        else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.fieldNames)
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            try forEachEntry(at: fieldPointer) { (parser, name, fieldPointer, body) throws(JSONError) in
                switch key {
                case "types": try parser.readType(name, fieldPointer, body)
                case "queues": parser.readQueue(name, fieldPointer, body)
                default: parser.schedules.append((name, fieldPointer, body))
                }
            }
        }
        let settings = ClusterSettings(apps: [
            AppSettings(name: app.name, types: app.types.sorted { $0.name < $1.name })
        ])
        for (name, fieldPointer, body) in schedules {
            guard validateName(name, fieldPointer) else { continue }
            do throws(Problem) {
                app.schedules.append(try ScheduleParser.parse(body, name: name, now: now, settings: settings))
            } catch {
                reportErrors(of: error, at: fieldPointer)
            }
        }
    }

    /// Calls `read` with the name, JSON pointer and raw value of each member of the next object.
    private mutating func forEachEntry(
        at fieldPointer: String, _ read: (inout AppParser, String, String, [UInt8]) throws(JSONError) -> Void
    ) throws(JSONError) {
        guard try reader.expectValue(of: .object, fieldPointer) else { return }
        try reader.parser.beginObject()
        var isFirst = true
        var seenNames: Set<String> = []  // Bound: `Limits.declaredParts` names.
        while let name = try reader.parser.nextKey(isFirst: &isFirst) {
            let entryPointer = fieldPointer + pointerSegment(for: name)
            let range = try reader.parser.skipValue()
            guard seenNames.count < Limits.declaredParts else {
                reader.reportError(fieldPointer, "must have at most \(Limits.declaredParts) entries")
                continue
            }
            guard seenNames.insert(name).inserted else {
                reader.reportError(entryPointer, "must not appear more than once")
                continue
            }
            try read(&self, name, entryPointer, Array(reader.parser.bytes[range]))
        }
    }

    private mutating func validateName(_ name: String, _ fieldPointer: String) -> Bool {
        if NodeName.isValid(name) { return true }
        reader.reportError(fieldPointer, "has an invalid name; a name \(nameRule)")
        return false
    }

    private mutating func readType(_ name: String, _ fieldPointer: String, _ body: [UInt8]) throws(JSONError) {
        guard (1...Limits.nameBytes).contains(name.utf8.count), !name.hasPrefix(TaskSpec.reservedTypePrefix),
            !name.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F })
        else {
            return reader.reportError(
                fieldPointer,
                "must have a name of 1 to \(Limits.nameBytes) bytes, without control "
                    + "characters or the reserved prefix \"\(TaskSpec.reservedTypePrefix)\""
            )
        }
        guard body.count <= Limits.typeDefaultsBytes else {
            return reader.reportError(
                fieldPointer, "must be at most \(Limits.typeDefaultsBytes) bytes, got \(body.count)")
        }
        let errors = try SubmissionParser.errors(inDefaults: body, now: now)
        for error in errors { reader.reportError(fieldPointer + error.pointer, error.detail) }
        if errors.isEmpty { app.types.append(AppSettings.TaskType(name: name, defaults: body)) }
    }

    private mutating func readQueue(_ name: String, _ fieldPointer: String, _ body: [UInt8]) {
        guard validateName(name, fieldPointer) else { return }
        // An app may declare a queue without any settings.
        let isEmpty = body.filter { !" \t\r\n".utf8.contains($0) }.elementsEqual("{}".utf8)
        do throws(Problem) {
            let fields = isEmpty ? [] : try QueueChangeParser.parse(body)
            app.queues.append(AppSettings.Queue(name: name, fields: fields.filter { !$0.isReset }))
        } catch {
            reportErrors(of: error, at: fieldPointer)
        }
    }

    private mutating func reportErrors(of problem: Problem, at fieldPointer: String) {
        for error in problem.document.errors { reader.reportError(fieldPointer + error.pointer, error.detail) }
    }
}
