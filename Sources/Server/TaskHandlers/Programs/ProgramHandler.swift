import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import Foundation

/// The `exec` task type, which runs a program from the directory that the operator has configured on this node.
///
///     {"program": "thumbnail", "arguments": ["--small"], "input": {"path": "a.png"}}
///
/// The program receives `input` on standard input. Its standard output is the result, as JSON if it is valid and
/// otherwise as a string.
///
/// | The program | Effect on the task |
/// | --- | --- |
/// | Exits with 0 | Completes |
/// | Exits with 65 (`EX_DATAERR`) | Fails permanently |
/// | Exits with another code, or is killed by a signal | Is retried |
/// | Writes `{"progress": 0.5, "note": "half", "checkpoint": 7}` to descriptor 3 | Reports progress, and saves the checkpoint for the next attempt |
///
/// The program runs in the work directory. Its environment has `TASK_ID`, `TASK_ATTEMPT`, `TASK_TOKEN`,
/// `TASK_METADATA`, `TASK_CHECKPOINT`, and a few basic variables from the node's environment.
///
/// `"environment": {"PGPASSWORD": {"secret": "db"}}` adds secrets to the environment. Literal values are not allowed,
/// because they would let a submitter make a shell or the dynamic loader run arbitrary code.
struct ProgramHandler: TaskHandler {
    let taskType = "exec"
    /// The directory that contains the only programs that tasks may run.
    let directory: String
    var secrets: SecretDirectory?

    private static let inheritedVariables = ["PATH", "HOME", "LANG", "LC_ALL", "TZ", "TMPDIR"]
    private static let dataErrorExitCode: Int32 = 65

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let payload = try JSONParser.parse(attempt.payload, verbatimMember: "input")
        let fields = try Fields(payload, at: "payload", known: ["program", "arguments", "input", "environment"])
        let name = try fields.requireValue("program", try fields.string("program"))
        let arguments = try fields.strings("arguments", upTo: HandlerLimits.programArguments)
        guard !arguments.contains(where: { $0.utf8.contains(0) }) else {
            throw fields.fieldError("arguments", "must not contain NUL characters")
        }
        let path = try executablePath(ofProgramNamed: name, payloadFields: fields)
        var attemptSecrets = AttemptSecrets(secrets, for: attempt)
        let variables = try Self.resolveSecretVariables(in: fields, forProgram: name, using: &attemptSecrets)
        let mask = attemptSecrets.mask
        let (lines, lineContinuation) = AsyncStream<[UInt8]>.makeStream(
            bufferingPolicy: .bufferingNewest(HandlerLimits.programLines))
        let program = ChildProgram(
            path: path, arguments: arguments,
            environment: environment(of: attempt).merging(variables) { own, _ in own },
            directory: attempt.workDirectory,
            input: try JSONParser.rawMembers(of: attempt.payload)["input"].map(Array.init) ?? [],
            mask: mask, onLine: { lineContinuation.yield(mask.applied(to: $0)) })
        async let listening: Void = Self.reportProgress(from: lines, to: attempt)
        defer { lineContinuation.finish() }
        var termination = try await program.run()
        termination.output = mask.applied(to: termination.output)
        lineContinuation.finish()
        try await listening
        return try taskResult(of: termination, programName: name)
    }

    private static func resolveSecretVariables(
        in fields: Fields, forProgram program: String, using secrets: inout AttemptSecrets
    ) throws(HandlerError) -> [String: String] {
        guard let value = fields.value("environment") else { return [:] }
        guard case .object(let members) = value, members.count <= HandlerLimits.programVariables else {
            throw fields.fieldError(
                "environment", "must be an object with at most \(HandlerLimits.programVariables) secrets")
        }
        var variables: [String: String] = [:]
        for member in members {
            let (name, location) = (member.name, "environment.\(member.name.prefix(100))")
            guard SecretRules.isValidVariableName(name) else {
                throw fields.fieldError(location, "is not a valid variable name; use \(SecretRules.variableSyntax)")
            }
            guard !inheritedVariables.contains(name), !name.hasPrefix("TASK_"), !name.hasPrefix("LD_") else {
                throw fields.fieldError(location, "is reserved by the node or the operating system")
            }
            // Accept only `{"secret": NAME}`. The usual optional `prefix` field is rejected, because it would let the
            // submitter put arbitrary text into an environment variable.
            guard case .object(let parts) = member.value, parts.map(\.name) == ["secret"] else {
                throw fields.fieldError(location, "must be {\"secret\": NAME}; pass other values in input or arguments")
            }
            variables[name] = try secrets.resolveSecret(
                member.value, atPayloadPath: "\(fields.location).\(location)",
                for: .exec(program: program, variable: name))
        }
        return variables
    }

    private func executablePath(ofProgramNamed name: String, payloadFields fields: Fields) throws(HandlerError)
        -> String
    {
        guard !name.isEmpty, !name.hasPrefix("."), !name.utf8.contains(0), !name.contains("/") else {
            throw fields.fieldError(
                "program", "is \"\(name)\", expected the name of a file in the node's --programs directory")
        }
        let path = "\(directory)/\(name)"
        guard access(path, X_OK) == 0 else {
            // Dropped: if the directory cannot be listed, the error message only lacks a "did you mean" hint.
            let known = (try? FileManager.default.contentsOfDirectory(atPath: directory).indexSorted()) ?? []
            let hint = nearestName(to: name, among: known).map { "; did you mean \"\($0)\"?" } ?? ""
            // The error is retryable, because another node may have the program, or it may be installed soon.
            throw HandlerError(
                type: "unknown_program", message: "program \"\(name)\" not found in \(directory)\(hint)",
                isRetryable: true)
        }
        return path
    }

    private func environment(of attempt: TaskAttempt) -> [String: String] {
        let own = ProcessInfo.processInfo.environment
        var environment = own.filter { Self.inheritedVariables.contains($0.key) }
        environment["TASK_ID"] = "\(attempt.id)"
        environment["TASK_ATTEMPT"] = "\(attempt.number)"
        environment["TASK_TOKEN"] = "\(attempt.token)"
        let metadata = attempt.spec.metadata.map { OrderedJSON.Member($0.key, .string($0.value)) }
        environment["TASK_METADATA"] = String(decoding: OrderedJSON.object(metadata).bytes, as: UTF8.self)
        if !attempt.checkpoint.isEmpty {
            environment["TASK_CHECKPOINT"] = String(decoding: attempt.checkpoint, as: UTF8.self)
        }
        return environment
    }

    private static func reportProgress(from lines: AsyncStream<[UInt8]>, to attempt: TaskAttempt) async throws {
        for await line in lines where !line.isEmpty {
            let fields = try Fields(
                try JSONParser.parse(line, verbatimMember: "checkpoint"), at: "file descriptor 3",
                known: ["progress", "note", "checkpoint"])
            if let fraction = try fields.number("progress", in: 0...1) {
                attempt.reportProgress(fraction, try fields.string("note"))
            }
            if let checkpoint = try JSONParser.rawMembers(of: line)["checkpoint"] {
                try await attempt.saveCheckpoint(checkpoint.elementsEqual("null".utf8) ? [] : Array(checkpoint))
            }
        }
    }

    private func taskResult(of termination: ChildProgram.Termination, programName name: String) throws -> [UInt8] {
        guard termination.status != 0 else {
            return JSONParser.taskResultJSON(fromOutput: termination.output)
        }
        try Task.checkCancellation()
        let signal = termination.status & 0x7F
        let code = termination.status >> 8 & 0xFF
        let how = signal == 0 ? "exited with code \(code)" : "was killed by signal \(signal)"
        let errorText = String(decoding: termination.standardError, as: UTF8.self).trimmingCharacters(
            in: .whitespacesAndNewlines)
        throw HandlerError(
            type: signal == 0 ? "program_failed" : "program_killed",
            message: (errorText.isEmpty ? "\(name) \(how)" : "\(name) \(how): \(errorText)").truncatedSuffix(
                maxBytes: Limits.errorBytes),
            isRetryable: signal != 0 || code != Self.dataErrorExitCode)
    }
}
