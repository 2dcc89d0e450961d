import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Reads the body of a PUT of an app: its types, queues and schedules by their names, each in the words of their own routes.
struct AppParser {
    static let names = ["types", "queues", "schedules"]

    private let now: Timestamp
    private var reader: FieldReader
    private var app: AppDraft
    /// Read last, since the defaults of types hold for their tasks.
    private var schedules: [(name: String, place: String, body: [UInt8])] = []

    static func parse(_ body: [UInt8], name: String, now: Timestamp) throws(Problem) -> AppDraft {
        var parser = AppParser(
            now: now, reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors),
            app: AppDraft(name: name))
        do {
            try parser.read()
            try parser.reader.parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "app") }
        return parser.app
    }

    private mutating func read() throws(JSONError) {
        guard try reader.next(isObjectNamed: "an object with any of \(Self.names.joined(separator: ", "))") else {
            return
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.names)
        while let (key, place) = try reader.next(&members) {
            try parts(of: place) { (parser, name, place, body) throws(JSONError) in
                switch key {
                case "types": try parser.readType(name, place, body)
                case "queues": parser.readQueue(name, place, body)
                default: parser.schedules.append((name, place, body))
                }
            }
        }
        let settings = ClusterSettings(apps: [
            AppSettings(name: app.name, types: app.types.sorted { $0.name < $1.name })
        ])
        for (name, place, body) in schedules {
            guard isName(name, place) else { continue }
            do throws(Problem) {
                app.schedules.append(try ScheduleParser.parse(body, name: name, now: now, settings: settings))
            } catch {
                report(error, place)
            }
        }
    }

    /// The members of an object, which have names of their own.
    private mutating func parts(
        of place: String, _ read: (inout AppParser, String, String, [UInt8]) throws(JSONError) -> Void
    ) throws(JSONError) {
        guard try reader.next(is: .object, place) else { return }
        try reader.parser.beginObject()
        var isFirst = true
        var met: Set<String> = []  // Bound: `Limits.declaredParts`.
        while let name = try reader.parser.nextKey(isFirst: &isFirst) {
            let part = place + pointer(to: name)
            let range = try reader.parser.skipValue()
            guard met.count < Limits.declaredParts else {
                reader.report(place, "must have at most \(Limits.declaredParts) entries")
                continue
            }
            guard met.insert(name).inserted else {
                reader.report(part, "must not appear more than once")
                continue
            }
            try read(&self, name, part, Array(reader.parser.bytes[range]))
        }
    }

    private mutating func isName(_ name: String, _ place: String) -> Bool {
        if NodeName.isValid(name) { return true }
        reader.report(place, "has an invalid name; a name \(nameRule)")
        return false
    }

    private mutating func readType(_ name: String, _ place: String, _ body: [UInt8]) throws(JSONError) {
        guard (1...Limits.nameBytes).contains(name.utf8.count), !name.hasPrefix(TaskSpec.reservedTypes),
            !name.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F })
        else {
            return reader.report(
                place,
                "must have a name of 1 to \(Limits.nameBytes) bytes, without control "
                    + "characters or the reserved prefix \"\(TaskSpec.reservedTypes)\""
            )
        }
        guard body.count <= Limits.typeDefaultsBytes else {
            return reader.report(place, "must be at most \(Limits.typeDefaultsBytes) bytes, got \(body.count)")
        }
        let errors = try SubmissionParser.errors(inDefaults: body, now: now)
        for error in errors { reader.report(place + error.pointer, error.detail) }
        if errors.isEmpty { app.types.append(AppSettings.TaskType(name: name, defaults: body)) }
    }

    private mutating func readQueue(_ name: String, _ place: String, _ body: [UInt8]) {
        guard isName(name, place) else { return }
        // A queue may be named without any setting.
        let isEmpty = body.filter { !" \t\r\n".utf8.contains($0) }.elementsEqual("{}".utf8)
        do throws(Problem) {
            let fields = isEmpty ? [] : try QueueChangeParser.parse(body)
            app.queues.append(AppSettings.Queue(name: name, fields: fields.filter { !$0.isReset }))
        } catch {
            report(error, place)
        }
    }

    private mutating func report(_ problem: Problem, _ place: String) {
        for error in problem.document.errors { reader.report(place + error.pointer, error.detail) }
    }
}
