import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import Foundation

/// `exec`: `{"program": "thumbnail", "arguments": ["--small"], "input": {"path": "a.png"}}` runs a program that the operator has put into a
/// folder of this node, with `input` on its standard input. What it writes is the result: as JSON if it is some, else as a text.
///
/// | the program | the task |
/// | --- | --- |
/// | ends with 0 | completes |
/// | ends with 65 (`EX_DATAERR`) | fails for good |
/// | ends with anything else, or by a signal | is tried again |
/// | writes `{"progress": 0.5, "note": "half", "checkpoint": 7}` to descriptor 3 | is so far, and the next attempt gets the checkpoint |
///
/// It works in the work folder. `TASK_ID`, `TASK_ATTEMPT`, `TASK_TOKEN`, `TASK_METADATA` and `TASK_CHECKPOINT` are in its environment, and
/// of the node's own only what programs need anywhere.
///
/// `"environment": {"PGPASSWORD": {"secret": "db"}}` adds secrets to it, and nothing else. With values of his own, who submits a task
/// could have a shell or the loader run any code.
struct ProgramHandler: TaskHandler {
    let taskType = "exec"
    /// Only what is in it runs.
    let folder: String
    var secrets: SecretFolder?

    private static let inherited = ["PATH", "HOME", "LANG", "LC_ALL", "TZ", "TMPDIR"]
    private static let wrongData: Int32 = 65

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let payload = try JSONParser.parse(attempt.payload, handingOn: "input")
        let fields = try Fields(payload, at: "payload", known: ["program", "arguments", "input", "environment"])
        let name = try fields.required("program", try fields.string("program"))
        let arguments = try fields.strings("arguments", upTo: HandlerLimits.programArguments)
        guard !arguments.contains(where: { $0.utf8.contains(0) }) else {
            throw fields.failure("arguments", "must not contain NUL characters")
        }
        let path = try path(of: name, fields)
        var named = AttemptSecrets(secrets, for: attempt)
        let variables = try Self.variables(fields, of: name, &named)
        let mask = named.mask
        let (lines, told) = AsyncStream<[UInt8]>.makeStream(
            bufferingPolicy: .bufferingNewest(HandlerLimits.programLines))
        let program = ChildProgram(
            path: path, arguments: arguments,
            environment: environment(of: attempt).merging(variables) { own, _ in own },
            folder: attempt.workDirectory,
            input: try JSONParser.members(of: attempt.payload)["input"].map(Array.init) ?? [],
            mask: mask, onLine: { told.yield(mask.applied(to: $0)) })
        async let listening: Void = Self.listen(to: lines, attempt)
        defer { told.finish() }
        var end = try await program.run()
        end.output = mask.applied(to: end.output)
        told.finish()
        try await listening
        return try result(of: end, name)
    }

    private static func variables(
        _ fields: Fields, of program: String, _ secrets: inout AttemptSecrets
    ) throws(HandlerError) -> [String: String] {
        guard let value = fields.value("environment") else { return [:] }
        guard case .object(let members) = value, members.count <= HandlerLimits.programVariables else {
            throw fields.failure(
                "environment", "must be an object with at most \(HandlerLimits.programVariables) secrets")
        }
        var variables: [String: String] = [:]
        for member in members {
            let (name, place) = (member.name, "environment.\(member.name.prefix(100))")
            guard SecretRules.isVariable(name) else {
                throw fields.failure(place, "is not a valid variable name; use \(SecretRules.variables)")
            }
            guard !inherited.contains(name), !name.hasPrefix("TASK_"), !name.hasPrefix("LD_") else {
                throw fields.failure(place, "is reserved by the node or the operating system")
            }
            // A prefix would be a value of his own.
            guard case .object(let parts) = member.value, parts.map(\.name) == ["secret"] else {
                throw fields.failure(place, "must be {\"secret\": NAME}; pass other values in input or arguments")
            }
            variables[name] = try secrets.text(
                of: member.value, at: "\(fields.place).\(place)", to: .exec(program: program, variable: name))
        }
        return variables
    }

    private func path(of name: String, _ fields: Fields) throws(HandlerError) -> String {
        guard !name.isEmpty, !name.hasPrefix("."), !name.utf8.contains(0), !name.contains("/") else {
            throw fields.failure(
                "program", "is \"\(name)\", expected the name of a file in the node's --programs directory")
        }
        let path = "\(folder)/\(name)"
        guard access(path, X_OK) == 0 else {
            // Dropped: only a hint is missing then.
            let known = (try? FileManager.default.contentsOfDirectory(atPath: folder).sorted()) ?? []
            let hint = nearestName(to: name, among: known).map { "; did you mean \"\($0)\"?" } ?? ""
            // Another node may have it, or this one soon.
            throw HandlerError(
                type: "unknown_program", message: "program \"\(name)\" not found in \(folder)\(hint)",
                isRetryable: true)
        }
        return path
    }

    private func environment(of attempt: TaskAttempt) -> [String: String] {
        let own = ProcessInfo.processInfo.environment
        var environment = own.filter { Self.inherited.contains($0.key) }
        environment["TASK_ID"] = "\(attempt.id)"
        environment["TASK_ATTEMPT"] = "\(attempt.number)"
        environment["TASK_TOKEN"] = "\(attempt.token)"
        let metadata = attempt.spec.metadata.map { JSONValue.Member($0.key, .string($0.value)) }
        environment["TASK_METADATA"] = String(decoding: JSONValue.object(metadata).bytes, as: UTF8.self)
        if !attempt.checkpoint.isEmpty {
            environment["TASK_CHECKPOINT"] = String(decoding: attempt.checkpoint, as: UTF8.self)
        }
        return environment
    }

    private static func listen(to lines: AsyncStream<[UInt8]>, _ attempt: TaskAttempt) async throws {
        for await line in lines where !line.isEmpty {
            let fields = try Fields(
                try JSONParser.parse(line, handingOn: "checkpoint"), at: "file descriptor 3",
                known: ["progress", "note", "checkpoint"])
            if let fraction = try fields.number("progress", in: 0...1) {
                attempt.progress(fraction, try fields.string("note"))
            }
            if let checkpoint = try JSONParser.members(of: line)["checkpoint"] {
                try await attempt.save(checkpoint.elementsEqual("null".utf8) ? [] : Array(checkpoint))
            }
        }
    }

    private func result(of end: ChildProgram.End, _ name: String) throws -> [UInt8] {
        guard end.status != 0 else {
            return JSONParser.result(of: end.output)
        }
        try Task.checkCancellation()
        let signal = end.status & 0x7F
        let code = end.status >> 8 & 0xFF
        let how = signal == 0 ? "exited with code \(code)" : "was killed by signal \(signal)"
        let complaint = String(decoding: end.complaint, as: UTF8.self).trimmingCharacters(in: .whitespacesAndNewlines)
        throw HandlerError(
            type: signal == 0 ? "program_failed" : "program_killed",
            message: (complaint.isEmpty ? "\(name) \(how)" : "\(name) \(how): \(complaint)").end(
                upTo: Limits.errorBytes),
            isRetryable: signal != 0 || code != Self.wrongData)
    }
}
