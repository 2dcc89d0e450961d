import HTTPTypes

/// What a user changes, if `top` may write.
enum TopAction: Equatable, Sendable {
    case pauseQueue(String)
    case resumeQueue(String)
    /// Ids of tasks.
    case retry([String])
    case cancel([String])

    /// What is asked before.
    var question: String {
        func tasks(_ ids: [String]) -> String { ids.count == 1 ? "this task" : "\(ids.count) tasks" }
        return switch self {
        case .pauseQueue(let name): "Pause queue \(name)?"
        case .resumeQueue(let name): "Resume queue \(name)?"
        case .retry(let ids): "Retry \(tasks(ids))?"
        case .cancel(let ids): "Cancel \(tasks(ids))?"
        }
    }
}

extension TopAction {
    /// Does it. Returns what has come of it.
    func carryOut(_ client: WatchClient) async -> String {
        do {
            switch self {
            case .pauseQueue(let name):
                try await set(name, isPaused: true, client)
                return "Queue \(name) paused. Running tasks continue."
            case .resumeQueue(let name):
                try await set(name, isPaused: false, client)
                return "Queue \(name) resumed."
            case .retry(let ids):
                return await each(ids, "Retried") { _ = try await client.send(.post, "/api/tasks/\($0)/retry") }
            case .cancel(let ids):
                return await each(ids, "Cancellation requested for") {
                    _ = try await client.send(.delete, "/api/tasks/\($0)")
                }
            }
        } catch {
            return "Error: \(error)"
        }
    }

    private func set(_ queue: String, isPaused: Bool, _ client: WatchClient) async throws {
        let path = "/api/queues/\(try pathStep(queue, "queue"))"
        _ = try await client.send(.patch, path, body: Array(#"{"paused": \#(isPaused)}"#.utf8))
    }

    private func each(_ ids: [String], _ outcome: String, _ body: (String) async throws -> Void) async -> String {
        var done = 0
        var problem = ""
        for id in ids {
            do {
                try await body(id)
                done += 1
            } catch {
                problem = " Error: \(error)"
            }
        }
        return "\(outcome) \(done) of \(counted(ids.count, "task")).\(problem)"
    }
}
