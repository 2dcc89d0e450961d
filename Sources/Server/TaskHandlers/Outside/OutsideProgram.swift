import ApusPrimitives
import ApusTaskExecution
import Foundation

/// What runs single attempts in processes of their own: this very program, with the settings of its node.
public struct OutsideProgram: Sendable {
    let arguments: [String]

    /// - Parameter arguments: with which the program runs one attempt, and calls `AttemptProcess.run`.
    public init(arguments: [String]) { self.arguments = arguments }
}

/// A handler that can run in another process as well.
struct IsolableHandler: TaskHandler {
    let inner: any TaskHandler
    let program: OutsideProgram

    var taskType: String { inner.taskType }
    var outside: (any TaskHandler)? { OutsideHandler(taskType: taskType, program: program) }

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] { try await inner.run(attempt) }
}

/// Runs an attempt in a process of its own. If that ends before the attempt does, the attempt has failed, and nothing else.
struct OutsideHandler: TaskHandler {
    let taskType: String
    let program: OutsideProgram

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        var message = try await OutsideAttempt(attempt)
        while true {
            let process = ChildProgram(
                path: "/proc/self/exe", arguments: program.arguments, environment: ProcessInfo.processInfo.environment,
                folder: FileManager.default.currentDirectoryPath, input: message.bytes,
                outputBytes: 2 * Limits.resultBytes,
                onLine: { _ in })  // Dropped: no error comes here.
            let end = try await process.run()
            try Task.checkCancellation()
            switch try OutsideAnswer(end) {
            case .result(let result): return result
            case .failure(let error): throw error
            // Its process cannot ask the cluster: it begins again with the answer.
            case .asks(let question): message.answers.append(try await question.answer(for: attempt))
            }
        }
    }
}

extension OutsideAnswer {
    static let nonsense = notRun("the task's subprocess sent an invalid message")

    private static func notRun(_ message: String) -> HandlerError {
        HandlerError(type: "attempt_not_run", message: message.start(upTo: Limits.errorBytes), isRetryable: true)
    }

    /// How the process ended says what its output is.
    init(_ end: ChildProgram.End) throws {
        let signal = end.status & 0x7F
        let code = end.status >> 8 & 0xFF
        let lines = String(decoding: end.complaint, as: UTF8.self).split(separator: "\n")
        // A trap says why in its first line, where it says anything.
        let reason = (lines.first { $0.contains("Fatal error") } ?? lines.last).map { ": \($0)" } ?? ""
        guard signal == 0 else {
            let message = "the task crashed its isolated subprocess with signal \(signal)"
            throw HandlerError(
                type: HandlerError.processEnded, message: (message + reason).start(upTo: Limits.errorBytes),
                isRetryable: true)
        }
        // Its settings may have changed since the node read them.
        guard let kind = Kind(rawValue: code) else {
            throw Self.notRun("the task's subprocess exited with code \(code)" + reason)
        }
        // Dropped: the attempt fails with that.
        guard let answer = try? OutsideAnswer(kind, end.output) else { throw Self.nonsense }
        self = answer
    }
}
