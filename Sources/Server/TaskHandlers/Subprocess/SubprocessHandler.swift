import ApusPrimitives
import ApusTaskExecution
import Foundation

/// What runs single attempts in processes of their own: this very program, with the settings of its node.
public struct SubprocessCommand: Sendable {
    let arguments: [String]

    /// - Parameter arguments: with which the program runs one attempt, and calls `AttemptProcess.run`.
    public init(arguments: [String]) { self.arguments = arguments }
}

/// A handler that can run in another process as well.
struct IsolableHandler: TaskHandler {
    let inner: any TaskHandler
    let program: SubprocessCommand

    var taskType: String { inner.taskType }
    var subprocessHandler: (any TaskHandler)? { SubprocessHandler(taskType: taskType, program: program) }

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] { try await inner.run(attempt) }
}

/// Runs an attempt in a process of its own. If that ends before the attempt does, the attempt has failed, and nothing else.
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
                onLine: { _ in })  // Dropped: no error comes here.
            let termination = try await process.run()
            try Task.checkCancellation()
            switch try SubprocessOutput(termination) {
            case .result(let result): return result
            case .failure(let error): throw error
            // Its process cannot ask the cluster: it begins again with the answer.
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

    /// How the process ended says what its output is.
    init(_ termination: ChildProgram.Termination) throws {
        let signal = termination.status & 0x7F
        let code = termination.status >> 8 & 0xFF
        let lines = String(decoding: termination.standardError, as: UTF8.self).split(separator: "\n")
        // A trap says why in its first line, where it says anything.
        let reason = (lines.first { $0.contains("Fatal error") } ?? lines.last).map { ": \($0)" } ?? ""
        guard signal == 0 else {
            let message = "the task crashed its isolated subprocess with signal \(signal)"
            throw HandlerError(
                type: HandlerError.processEnded,
                message: (message + reason).truncatedPrefix(maxBytes: Limits.errorBytes),
                isRetryable: true)
        }
        // Its settings may have changed since the node read them.
        guard let kind = Kind(rawValue: code) else {
            throw Self.attemptNotRunError("the task's subprocess exited with code \(code)" + reason)
        }
        // Dropped: the attempt fails with that.
        guard let output = try? SubprocessOutput(kind, termination.output) else { throw Self.invalidMessageError }
        self = output
    }
}
