import ApusAPIModel
import ApusPrimitives

extension ClusterClient {
    /// Waits without a timeout until a task finishes. Switches to another node if the current node fails.
    func waitForOutcome(of id: TaskID) async throws -> (document: TaskDocument, body: [UInt8]) {
        let path = "/api/tasks/\(id)?wait=\(Self.pollSeconds)"
        var failures = 0
        while true {
            do {
                let response = try await Self.send(
                    .get, path, to: try await findReachableNodeURL(), timeout: .seconds(Int64(Self.pollSeconds) + 5))
                switch response.status {
                case 404, 410:
                    // Retrying cannot help if the task does not exist.
                    var failure = response.problem
                    failure.code = Self.notFoundExitCode
                    throw failure
                default:
                    let task = try response.decodePreservingUserJSON(as: TaskDocument.self)
                    if isFinalStatus(task.status) { return (task, response.body) }
                    failures = 0
                }
            } catch let failure as CommandFailure
                where failure.code != Self.notFoundExitCode && failures < Self.maxPollRetries
            {
                failures += 1
                try await Task.sleep(for: .milliseconds(500))
            }
        }
    }

    private static let pollSeconds = 20
    /// The number of consecutive failed polls to tolerate. Polls are 500 ms apart, so the command keeps trying for 10
    /// seconds, which gives a failover time to finish.
    private static let maxPollRetries = 20
    /// The exit code when the requested task does not exist.
    private static let notFoundExitCode: Int32 = 3
}

/// Returns whether a task with this status has finished.
func isFinalStatus(_ status: String) -> Bool { ["completed", "failed", "cancelled", "expired"].contains(status) }
