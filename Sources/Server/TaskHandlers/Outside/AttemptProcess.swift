import ApusPrimitives
public import ApusTaskExecution
import Foundation

/// The other side of `OutsideHandler`: a process that runs one attempt and ends.
public enum AttemptProcess {
    /// Reads an attempt from the standard input, runs it, and writes what came of it to the standard output.
    ///
    /// - Returns: with what the process has to end.
    public static func run(_ handlers: [any TaskHandler]) async -> Int32 {
        let answer = await answer(to: Array(FileHandle.standardInput.readDataToEndOfFile()), handlers)
        FileHandle.standardOutput.write(Data(answer.bytes))
        return answer.kind.rawValue
    }

    static func answer(to bytes: [UInt8], _ handlers: [any TaskHandler]) async -> OutsideAnswer {
        var asked: OutsideCluster?
        do {
            let attempt = try OutsideAttempt(bytes)
            guard let handler = handlers.first(where: { $0.taskType == attempt.spec.type }) else {
                throw HandlerError(
                    type: "unknown_task_type", message: "this node has no handler for \(attempt.spec.type)",
                    isRetryable: true)
            }
            let cluster = OutsideCluster(answers: attempt.answers)
            asked = cluster
            let workflow = attempt.workflow.map { workflow in
                WorkflowAccess(id: workflow.id, ref: workflow.ref) { tasks throws(HandlerError) in
                    try cluster.add(tasks)
                }
            }
            var own = TaskAttempt(
                id: attempt.id, spec: attempt.spec, token: attempt.token, deadline: attempt.deadline,
                workDirectory: attempt.workDirectory, node: attempt.node, parents: attempt.parents, workflow: workflow,
                checkpoint: attempt.checkpoint, fetch: { cluster.result(of: $0) })
            own.cluster = cluster
            return .result(try await handler.run(own))
        } catch {
            if let question = asked?.openQuestion { return .asks(question) }
            return .failure(
                error as? HandlerError
                    ?? HandlerError(type: "handler_error", message: "\(error)", isRetryable: true))
        }
    }
}
