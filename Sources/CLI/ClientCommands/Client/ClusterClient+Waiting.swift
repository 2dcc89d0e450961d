import ApusAPIModel
import ApusPrimitives

extension ClusterClient {
    /// Waits until a task has ended, for as long as it takes; a node that goes away meanwhile is replaced by another one.
    func waitForOutcome(of id: TaskID) async throws -> (document: TaskDocument, body: [UInt8]) {
        let path = "/api/tasks/\(id)?wait=\(Self.pollSeconds)"
        var failures = 0
        while true {
            do {
                let response = try await Self.send(
                    .get, path, to: try await reachableNode(), timeout: .seconds(Int64(Self.pollSeconds) + 5))
                switch response.status {
                case 404, 410:
                    // What is not there will not come by asking again.
                    var failure = response.problem
                    failure.code = Self.notFoundExitCode
                    throw failure
                default:
                    let task = try response.exactDocument(as: TaskDocument.self)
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
    /// So many times half a second (10 s) a cluster may be without an answer: it may be in the middle of a takeover.
    private static let maxPollRetries = 20
    /// The exit code of a verb that asks for a task that is not there.
    private static let notFoundExitCode: Int32 = 3
}

/// Whether a task of that status has ended.
func isFinalStatus(_ status: String) -> Bool { ["completed", "failed", "cancelled", "expired"].contains(status) }
