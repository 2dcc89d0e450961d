import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Foundation
import Synchronization

/// Keeps a token within its patterns for queues and types. To it, a task elsewhere does not exist.
///
/// Workflows and messages are refused: their tasks make further tasks, which would lead around the patterns.
extension API {
    /// The caller's token, if it has patterns.
    var confined: TokenSettings? {
        guard let caller, caller.token.hasPatterns else { return nil }
        return caller.token
    }

    /// What can be said before the route is called.
    func checkPatterns(_ route: Route, _ request: APIRequest) async throws(Problem) {
        guard let token = confined else { return }
        switch route.patterns {
        case .own: break
        case .refusal:
            if route.scope == .watch || route.scope == .any { break }
            throw .outside(token, "this is about tasks of all queues and types")
        case .task: try await requireWithinPatterns(try taskID(request))
        case .lease: if let lease = WorkerLease(request.parameter) { try await requireWithinPatterns([lease]) }
        case .filter: try requireWithinPatterns(filter: try request.query([], andAnyAfter: ""))
        }
    }

    func requireWithinPatterns(filter query: [String: String]) throws(Problem) {
        guard let token = confined else { return }
        guard query["queue"].map(token.covers(queue:)) ?? token.queues.isEmpty else {
            throw .outside(token, "?queue has to name one of its queues")
        }
        guard query["task_type"].map(token.covers(type:)) ?? token.types.isEmpty else {
            throw .outside(token, "?task_type has to name one of its types")
        }
    }

    func requireWithinPatterns(_ id: TaskID) async throws(Problem) {
        guard try await isWithinPatterns(id) != false else { throw unknownTask(id) }
    }

    /// Of leases whose tasks this node has handed out itself, it needs to ask nobody.
    func requireWithinPatterns(_ leases: @autoclosure () -> [WorkerLease]) async throws(Problem) {
        guard let token = confined else { return }
        for id in leases().map(\.attempt.id) where gate?.handedOut.has(id, for: token) != true {
            try await requireWithinPatterns(id)
        }
    }

    /// - Returns: nil: nobody has the task, so each route tells nothing of it.
    private func isWithinPatterns(_ id: TaskID) async throws(Problem) -> Bool? {
        guard let token = confined else { return true }
        let place: (queue: String, type: String)
        switch await service.task(id, wait: nil) {
        case .found(let task): place = (task.spec.queue, task.spec.type)
        case .archived(let document):
            // Dropped: what is no task's document is a workflow's, or damaged, and within no patterns.
            guard let task = try? JSONDecoder().decode(TaskDocument.self, from: Data(document)) else { return false }
            place = (task.queue, task.taskType)
        case .unknown, .expired: return nil
        case .unavailable(let reason): throw .unavailable(reason)
        }
        return place.type != WorkflowDraft.taskType && token.covers(queue: place.queue)
            && token.covers(type: place.type)
    }

    /// Why the caller may not submit this; nil: he may. A task is given the results of those that it depends on, so they count.
    func objection(to spec: TaskSpec) async -> Problem? {
        guard let token = confined else { return nil }
        guard token.covers(queue: spec.queue) else { return .outside(token, "the queue is \(quoted(spec.queue))") }
        guard token.covers(type: spec.type) else { return .outside(token, "the type is \(quoted(spec.type))") }
        guard spec.type != TaskSpec.nestedType, spec.signals.isEmpty else {
            return .outside(token, "workflows and signals are about tasks of all queues and types")
        }
        var hidden: [Int] = []
        for (position, parent) in spec.dependencies.parents.enumerated() {
            do throws(Problem) {
                if try await isWithinPatterns(parent) == false { hidden.append(position) }
            } catch {
                return error
            }
        }
        return hidden.isEmpty ? nil : problem(of: .unknownParents(hidden), taskType: spec.type)
    }

    /// An attempt is told the results of what it has waited for. One that may not know them fails, and holds up no other outcome.
    func withinPatterns(_ outcomes: [LeaseParser.Outcome]) async throws(Problem) -> [LeaseParser.Outcome] {
        guard let token = confined else { return outcomes }
        var checked = outcomes
        for (place, entry) in outcomes.enumerated() {
            guard case .waits(let suspension) = entry.outcome else { continue }
            for awaited in suspension.awaited {
                if awaited.signal == nil, try await isWithinPatterns(awaited.id) == true { continue }
                let problem = Problem.outside(token, "it waits for a signal, or for a task that is not among these")
                checked[place].outcome = .failed(
                    TaskFailure(type: "cannot_wait", message: problem.document.detail, isRetryable: false))
                break
            }
        }
        return checked
    }

    func requireWithinPatterns(types: [String]) throws(Problem) {
        guard let token = confined, let type = types.first(where: { !token.covers(type: $0) }) else { return }
        throw .outside(token, "the type \(quoted(type)) is named")
    }

    func requireWithinPatterns(_ wish: LeaseRequest) throws(Problem) {
        guard let token = confined else { return }
        try requireWithinPatterns(types: wish.taskTypes)
        if let queue = wish.queues.first(where: { !token.covers(queue: $0) }) {
            throw .outside(token, "the queue \(quoted(queue)) is named")
        }
        guard wish.limit > 0 else { return }
        guard !wish.queues.isEmpty || token.queues.isEmpty else {
            throw .outside(token, "the worker asks for tasks of all queues: let it name its own")
        }
        guard !wish.taskTypes.isEmpty || token.types.isEmpty else { throw .outside(token, "the worker names no type") }
    }
}

/// The tasks that this node has lately given to workers whose tokens have patterns. For any thread.
final class HandedOut: Sendable {
    private typealias Places = [TaskID: (queue: String, type: String)]

    /// When the newer ones are too many, the older ones go.
    private let places = Mutex<(newer: Places, older: Places)>(([:], [:]))  // Bound: twice `Limits.handedOut`.

    func note(_ tasks: [LeasedTask]) {
        places.withLock { places in
            for task in tasks {
                if places.newer.count >= Limits.handedOut { places = ([:], places.newer) }
                places.newer[task.lease.attempt.id] = (task.spec.queue, task.spec.type)
            }
        }
    }

    func has(_ id: TaskID, for token: TokenSettings) -> Bool {
        guard let place = places.withLock({ $0.newer[id] ?? $0.older[id] }) else { return false }
        return token.covers(queue: place.queue) && token.covers(type: place.type)
    }
}

extension Problem {
    fileprivate static func outside(_ token: TokenSettings, _ reason: String) -> Problem {
        let parts = [("queues", token.queues), ("types", token.types)].filter { !$0.1.isEmpty }
        let own = parts.map { "the \($0.0) \($0.1.joined(separator: ", "))" }.joined(separator: " and ")
        return Problem(.forbidden, "the token \(token.name) is for \(own), and \(reason)")
    }
}

extension Limits {
    fileprivate static let handedOut = 10_000
}
