import ApusPrimitives
import ApusTaskExecution
import Foundation

/// The command that runs a single attempt in a subprocess: this executable, with the node's settings.
public struct SubprocessCommand: Sendable {
    let arguments: [String]

    /// Creates a command from the command-line arguments that make this executable call `AttemptProcess.run`.
    public init(arguments: [String]) { self.arguments = arguments }
}

/// Wraps a handler so that it can also run in a subprocess.
struct IsolableHandler: TaskHandler {
    let inner: any TaskHandler
    let program: SubprocessCommand

    var taskType: String { inner.taskType }
    var subprocessHandler: (any TaskHandler)? { SubprocessHandler(taskType: taskType, program: program) }

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] { try await inner.run(attempt) }
}

/// Runs an attempt in a subprocess, so that a crash fails only that attempt.
struct SubprocessHandler: TaskHandler {
    let taskType: String
    let program: SubprocessCommand

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        var message = try await SubprocessAttempt(attempt)
        while true {
            let process = ChildProgram(
                path: "/proc/self/exe", arguments: program.arguments, environment: ProcessInfo.processInfo.environment,
                directory: FileManager.default.currentDirectoryPath, input: message.bytes,
                outputBytes: 2 * Limits.resultBytes,
                onLine: { _ in })  // Dropped: progress lines, which are unused.
            let termination = try await process.run()
            try Task.checkCancellation()
            switch try SubprocessOutput(termination) {
            case .result(let result): return result
            case .failure(let error): throw error
            // The subprocess cannot reach the cluster, so perform its request and restart it with the response.
            case .clusterRequest(let request): message.clusterResponses.append(try await request.perform(for: attempt))
            }
        }
    }
}

extension SubprocessOutput {
    static let invalidMessageError = attemptNotRunError("the task's subprocess sent an invalid message")

    private static func attemptNotRunError(_ message: String) -> HandlerError {
        HandlerError(
            type: "attempt_not_run", message: message.truncatedPrefix(maxBytes: Limits.errorBytes), isRetryable: true)
    }

    /// Decodes the output of a subprocess according to its exit status. Throws if it crashed or exited unexpectedly.
    init(_ termination: ChildProgram.Termination) throws {
        let signal = termination.status & 0x7F
        let code = termination.status >> 8 & 0xFF
        let lines = String(decoding: termination.standardError, as: UTF8.self).split(separator: "\n")
        // Prefer the "Fatal error" line, in which a Swift trap reports its reason.
        let reason = (lines.first { $0.contains("Fatal error") } ?? lines.last).map { ": \($0)" } ?? ""
        guard signal == 0 else {
            let message = "the task crashed its isolated subprocess with signal \(signal)"
            throw HandlerError(
                type: HandlerError.processEnded,
                message: (message + reason).truncatedPrefix(maxBytes: Limits.errorBytes),
                isRetryable: true)
        }
        // An unknown exit code means that the subprocess did not run the attempt. For example, it can fail to start if
        // the settings have changed since the node read them.
        guard let kind = Kind(rawValue: code) else {
            throw Self.attemptNotRunError("the task's subprocess exited with code \(code)" + reason)
        }
        // Dropped: the decoding error is replaced by `invalidMessageError`, which fails the attempt.
        guard let output = try? SubprocessOutput(kind, termination.output) else { throw Self.invalidMessageError }
        self = output
    }
}
