import HTTPTypes

/// A change to the cluster that the user can make in `top --write`.
enum TopAction: Equatable, Sendable {
    case pauseQueue(String)
    case resumeQueue(String)
    /// Retry the tasks with these IDs.
    case retry([String])
    case cancel([String])

    /// The prompt that the user must confirm before the action is performed.
    var confirmationPrompt: String {
        func describeTasks(_ ids: [String]) -> String { ids.count == 1 ? "this task" : "\(ids.count) tasks" }
        return switch self {
        case .pauseQueue(let name): "Pause queue \(name)?"
        case .resumeQueue(let name): "Resume queue \(name)?"
        case .retry(let ids): "Retry \(describeTasks(ids))?"
        case .cancel(let ids): "Cancel \(describeTasks(ids))?"
        }
    }
}

extension TopAction {
    /// Sends the action to the cluster, and returns a message that describes the result.
    func perform(using client: WatchClient) async -> String {
        do {
            switch self {
            case .pauseQueue(let name):
                try await setQueue(name, isPaused: true, using: client)
                return "Queue \(name) paused. Running tasks continue."
            case .resumeQueue(let name):
                try await setQueue(name, isPaused: false, using: client)
                return "Queue \(name) resumed."
            case .retry(let ids):
                return await applyToEachTaskAndSummarize(ids, summaryPrefix: "Retried") {
                    _ = try await client.send(.post, "/api/tasks/\($0)/retry")
                }
            case .cancel(let ids):
                return await applyToEachTaskAndSummarize(ids, summaryPrefix: "Cancellation requested for") {
                    _ = try await client.send(.delete, "/api/tasks/\($0)")
                }
            }
        } catch {
            return "Error: \(error)"
        }
    }

    private func setQueue(_ queue: String, isPaused: Bool, using client: WatchClient) async throws {
        let path = "/api/queues/\(try escapedPathSegment(queue, objectKind: "queue"))"
        _ = try await client.send(.patch, path, body: Array(#"{"paused": \#(isPaused)}"#.utf8))
    }

    private func applyToEachTaskAndSummarize(
        _ ids: [String], summaryPrefix outcome: String, _ body: (String) async throws -> Void
    ) async
        -> String
    {
        var succeeded = 0
        var problem = ""
        for id in ids {
            do {
                try await body(id)
                succeeded += 1
            } catch {
                problem = " Error: \(error)"
            }
        }
        return "\(outcome) \(succeeded) of \(pluralize(ids.count, "task")).\(problem)"
    }
}
