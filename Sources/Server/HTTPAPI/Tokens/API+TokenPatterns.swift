import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Foundation
import Synchronization

/// Enforces a token's queue and task type patterns. A task outside the patterns appears not to exist.
///
/// Restricted tokens cannot use workflows or pub/sub messages, because those create further tasks that would bypass the
/// patterns.
extension API {
    /// The caller's token if it has queue or task type patterns, otherwise nil.
    var restrictedToken: APITokenSettings? {
        guard let caller, caller.token.hasPatterns else { return nil }
        return caller.token
    }

    /// Applies the route's `PatternCheck` before its handler is called.
    func enforceTokenPatterns(for route: Route, _ request: APIRequest) async throws(Problem) {
        guard let token = restrictedToken else { return }
        switch route.patternCheck {
        case .inHandler: break
        case .reject:
            if route.scope == .watch || route.scope == .any { break }
            throw .tokenRestricted(token, "this route requires a token with access to all queues and task types")
        case .task: try await requireWithinPatterns(try taskID(from: request))
        case .lease: if let lease = WorkerLease(request.pathParameter) { try await requireWithinPatterns([lease]) }
        case .filter: try requireWithinPatterns(filter: try request.parseQuery(allowing: [], orPrefix: ""))
        }
    }

    func requireWithinPatterns(filter query: [String: String]) throws(Problem) {
        guard let token = restrictedToken else { return }
        guard query["queue"].map(token.covers(queue:)) ?? token.queues.isEmpty else {
            throw .tokenRestricted(token, "set ?queue to a queue that the token allows")
        }
        guard query["task_type"].map(token.covers(type:)) ?? token.types.isEmpty else {
            throw .tokenRestricted(token, "set ?task_type to a task type that the token allows")
        }
    }

    func requireWithinPatterns(_ id: TaskID) async throws(Problem) {
        guard try await isWithinPatterns(id) != false else { throw taskNotFoundProblem(id) }
    }

    /// Returns the outcome, without the input, of a task outside the caller's patterns, provided that a task within the
    /// patterns depends on it. A worker needs this for a parent's result that is too large for the lease.
    ///
    /// - Returns: Nil if the caller may read the whole task.
    func redactedParentOutcome(_ id: TaskID) async throws(Problem) -> TaskDocument? {
        guard let token = restrictedToken, try await isWithinPatterns(id) == false else { return nil }
        var document: TaskDocument?
        var isParent = authenticator?.recentLeases.containsChild(of: id, for: token) == true
        switch await service.tasks.task(id, wait: nil) {
        case .found(let task):
            document = TaskDocument(task)
            // The lease may have come from another node.
            if !isParent, let root = task.spec.workflow?.workflow,
                // Dropped: without the workflow, the caller gets 404 as for any other task.
                let steps = try? await service.workflows.workflow(root).tasks
            {
                isParent = steps.contains { child in
                    token.covers(queue: child.spec.queue) && token.covers(type: child.spec.type)
                        && (child.spec.dependencies.parents.contains(id)
                            || child.spec.join.map { $0.group == nil || $0.group == task.spec.group } == true)
                }
            }
        // Dropped: a record that is not a task document cannot be a parent.
        case .archived(let bytes): document = try? JSONDecoder().decode(TaskDocument.self, from: Data(bytes))
        case .unavailable(let reason): throw .unavailable(reason)
        case .unknown, .expired: break
        }
        guard isParent, let document, document.status == TaskStatus.completed.name else {
            throw taskNotFoundProblem(id)
        }
        var outcome = document
        outcome.payload = RawJSON(Array("null".utf8))
        (outcome.checkpoint, outcome.callback, outcome.unique, outcome.awaited) = (nil, nil, nil, nil)
        (outcome.metadata, outcome.parents, outcome.idempotencyKey, outcome.orderingKey) = ([:], [], nil, nil)
        return outcome
    }

    /// Throws unless all tasks of a step's workflow are within the caller's patterns, because retrying, cancelling or
    /// failing a step affects the whole workflow.
    func requireWorkflowWithinPatterns(of id: TaskID) async throws(Problem) {
        guard let token = restrictedToken else { return }
        do throws(TaskLookupError) {
            let task = try await service.tasks.task(id, wait: nil).requireSnapshot()
            guard let part = task.spec.workflow, part.isStep, !task.spec.isSubscriptionTask else { return }
            let workflow = try await service.workflows.workflow(part.workflow)
            let specs = workflow.tasks.map(\.spec)
            let followUps =
                specs.compactMap(\.workflow?.compensation) + (workflow.root.spec.plan?.callbacks.map(\.followUp) ?? [])
            let targets = specs.map { ($0.queue, $0.type) } + followUps.map { ($0.queue, $0.type) }
            // Groups are only sampled here and an outer workflow is unknown, so neither can be checked.
            if workflow.root.groups.isEmpty, workflow.root.spec.startingTask == nil,
                targets.allSatisfy({ token.covers(queue: $0) && token.covers(type: $1) })
            {
                return
            }
        } catch {
            switch error {
            case .unknown, .archived, .expired: return
            case .unavailable(let reason), .unconfirmed(let reason): throw .unavailable(reason)
            }
        }
        throw .tokenRestricted(token, "this request could affect other steps of the task's workflow")
    }

    /// Throws if the task of any lease is outside the caller's patterns. Tasks that this node leased recently are
    /// checked without a lookup.
    func requireWithinPatterns(_ leases: @autoclosure () -> [WorkerLease]) async throws(Problem) {
        guard let token = restrictedToken else { return }
        for id in leases().map(\.attempt.id) where authenticator?.recentLeases.contains(id, for: token) != true {
            try await requireWithinPatterns(id)
        }
    }

    /// Returns whether the task is within the caller's patterns. Nil if no node has the task, in which case no route
    /// can reveal anything about it.
    private func isWithinPatterns(_ id: TaskID) async throws(Problem) -> Bool? {
        guard let token = restrictedToken else { return true }
        let target: (queue: String, type: String)
        switch await service.tasks.task(id, wait: nil) {
        case .found(let task): target = (task.spec.queue, task.spec.type)
        case .archived(let document):
            // Dropped: a record that is not a task document is a workflow or corrupt, and matches no pattern.
            guard let task = try? JSONDecoder().decode(TaskDocument.self, from: Data(document)) else { return false }
            target = (task.queue, task.taskType)
        case .unknown, .expired: return nil
        case .unavailable(let reason): throw .unavailable(reason)
        }
        return target.type != WorkflowDraft.taskType && token.covers(queue: target.queue)
            && token.covers(type: target.type)
    }

    /// Returns the error to send if the caller's patterns forbid this submission, or nil if it is allowed. Dependencies
    /// are checked too, because a task receives their results.
    func patternViolation(in spec: TaskSpec) async -> Problem? {
        guard let token = restrictedToken else { return nil }
        guard token.covers(queue: spec.queue) else {
            return .tokenRestricted(token, "this task is in queue \(quoted(spec.queue))")
        }
        guard token.covers(type: spec.type) else {
            return .tokenRestricted(token, "this task has type \(quoted(spec.type))")
        }
        guard spec.type != TaskSpec.nestedType, spec.signals.isEmpty else {
            return .tokenRestricted(token, "workflows and signals require an unrestricted token")
        }
        var hidden: [Int] = []
        for (position, parent) in spec.dependencies.parents.enumerated() {
            do throws(Problem) {
                if try await isWithinPatterns(parent) == false { hidden.append(position) }
            } catch {
                return error
            }
        }
        return hidden.isEmpty ? nil : submissionProblem(for: .unknownParents(hidden), taskType: spec.type)
    }

    /// Replaces each wait for a signal or an inaccessible task with a permanent failure, because the next attempt would
    /// receive the awaited results. The other outcomes are unaffected.
    func replacingForbiddenWaitsWithFailures(_ outcomes: [LeaseParser.Outcome]) async throws(Problem) -> [LeaseParser
        .Outcome]
    {
        guard let token = restrictedToken else { return outcomes }
        var checked = outcomes
        for (target, entry) in outcomes.enumerated() {
            guard case .suspended(let suspension) = entry.outcome else { continue }
            for awaited in suspension.awaited {
                if awaited.signal == nil, try await isWithinPatterns(awaited.id) == true { continue }
                let problem = Problem.tokenRestricted(
                    token, "the task tried to wait for a signal or another task that the token cannot access")
                checked[target].outcome = .failed(
                    TaskFailure(type: "cannot_wait", message: problem.document.detail, isRetryable: false))
                break
            }
        }
        return checked
    }

    func requireWithinPatterns(types: [String]) throws(Problem) {
        guard let token = restrictedToken, let type = types.first(where: { !token.covers(type: $0) }) else { return }
        throw .tokenRestricted(token, "it cannot use task type \(quoted(type))")
    }

    func requireWithinPatterns(_ leaseRequest: LeaseRequest) throws(Problem) {
        guard let token = restrictedToken else { return }
        try requireWithinPatterns(types: leaseRequest.taskTypes)
        if let queue = leaseRequest.queues.first(where: { !token.covers(queue: $0) }) {
            throw .tokenRestricted(token, "it cannot use queue \(quoted(queue))")
        }
        guard leaseRequest.limit > 0 else { return }
        guard !leaseRequest.queues.isEmpty || token.queues.isEmpty else {
            throw .tokenRestricted(token, "the worker must list its queues instead of requesting all of them")
        }
        guard !leaseRequest.taskTypes.isEmpty || token.types.isEmpty else {
            throw .tokenRestricted(token, "the worker must list its task types")
        }
    }
}

/// A thread-safe cache of the queue and type of the tasks that this node recently leased to workers with restricted
/// tokens.
final class RecentLeases: Sendable {
    private struct Key: Hashable {
        var id: TaskID
        /// If true, the entry holds the queue and type of a leased task that depends on the task `id`.
        var isParent = false
    }
    private typealias Targets = [Key: (queue: String, type: String)]

    /// Two generations of entries. When the newer generation is full, it replaces the older generation.
    private let targets = Mutex<(newer: Targets, older: Targets)>(([:], [:]))  // Bound: twice `Limits.recentLeaseEntries`.

    func recordLeases(_ tasks: [LeasedTask]) {
        targets.withLock { targets in
            for task in tasks {
                if targets.newer.count >= Limits.recentLeaseEntries { targets = ([:], targets.newer) }
                let target = (task.spec.queue, task.spec.type)
                targets.newer[Key(id: task.lease.attempt.id)] = target
                for (id, outcome) in zip(task.spec.dependencies.parents, task.parents) where outcome?.result == nil {
                    targets.newer[Key(id: id, isParent: true)] = target
                }
            }
        }
    }

    func contains(_ id: TaskID, for token: APITokenSettings) -> Bool { contains(Key(id: id), for: token) }

    /// Returns whether a recently leased task within the token's patterns depends on task `id`, and was leased without
    /// that task's result.
    func containsChild(of id: TaskID, for token: APITokenSettings) -> Bool {
        contains(Key(id: id, isParent: true), for: token)
    }

    private func contains(_ key: Key, for token: APITokenSettings) -> Bool {
        guard let target = targets.withLock({ $0.newer[key] ?? $0.older[key] }) else { return false }
        return token.covers(queue: target.queue) && token.covers(type: target.type)
    }
}

extension Problem {
    fileprivate static func tokenRestricted(_ token: APITokenSettings, _ reason: String) -> Problem {
        let parts = [("queue", token.queues), ("task type", token.types)].filter { !$0.1.isEmpty }
        let allowed = parts.map { noun, names in
            "\(noun)\(names.count == 1 ? "" : "s") \(names.joined(separator: ", "))"
        }
        return Problem(
            .forbidden, "token \(token.name) is restricted to \(allowed.joined(separator: " and ")); \(reason)")
    }
}

extension Limits {
    fileprivate static let recentLeaseEntries = 10_000
}
