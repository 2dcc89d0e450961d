public import ApusTaskExecution
import Foundation

/// The entry point of the subprocess that `SubprocessHandler` starts. It runs one attempt and exits.
public enum AttemptProcess {
    /// Reads an attempt from standard input, runs it, and writes the outcome to standard output.
    ///
    /// - Returns: The exit code for the process.
    public static func run(_ handlers: [any TaskHandler]) async -> Int32 {
        let output = await runAttempt(
            encoded: Array(FileHandle.standardInput.readDataToEndOfFile()), handlers: handlers)
        FileHandle.standardOutput.write(Data(output.bytes))
        return output.kind.rawValue
    }

    static func runAttempt(encoded bytes: [UInt8], handlers: [any TaskHandler]) async -> SubprocessOutput {
        var clusterAccess: SubprocessClusterAccess?
        do {
            let attempt = try SubprocessAttempt(bytes)
            guard let handler = handlers.first(where: { $0.taskType == attempt.spec.type }) else {
                throw HandlerError(
                    type: "unknown_task_type", message: "this node has no handler for \(attempt.spec.type)",
                    isRetryable: true)
            }
            let cluster = SubprocessClusterAccess(responses: attempt.clusterResponses)
            clusterAccess = cluster
            let workflow = attempt.workflow.map { workflow in
                WorkflowAccess(id: workflow.id, ref: workflow.ref) { tasks throws(HandlerError) in
                    try cluster.add(tasks)
                }
            }
            var taskAttempt = TaskAttempt(
                id: attempt.id, spec: attempt.spec, token: attempt.token, deadline: attempt.deadline,
                workDirectory: attempt.workDirectory, node: attempt.node, parents: attempt.parents, workflow: workflow,
                checkpoint: attempt.checkpoint, fetchResult: { cluster.result(of: $0) })
            taskAttempt.number = attempt.number
            taskAttempt.cluster = cluster
            return .result(try await handler.run(taskAttempt))
        } catch {
            if let request = clusterAccess?.pendingRequest { return .clusterRequest(request) }
            return .failure(
                error as? HandlerError
                    ?? HandlerError(type: "handler_error", message: "\(error)", isRetryable: true))
        }
    }
}
