import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Foundation
import Synchronization

/// Enforces the patterns that restrict an API token to certain queues and task types. To a restricted token, any other
/// task appears not to exist.
///
/// Restricted tokens cannot use workflows or pub/sub messages, because those create further tasks that would bypass the
/// patterns.
extension API {
    /// The caller's API token if it is restricted to certain queues or task types, otherwise nil.
    var restrictedToken: TokenAccess? {
        guard let caller, caller.token.hasPatterns else { return nil }
        return TokenAccess(caller.token, in: service.settings.lastSeen)
    }

    /// Throws if the caller's API token is restricted to certain queues or task types and this request violates the
    /// restriction. The route's `PatternCheck` selects the check. Runs before the route's handler.
    func enforceTokenPatterns(for route: Route, request: APIRequest) async throws(Problem) {
        guard let token = restrictedToken else { return }
        switch route.patternCheck {
        case .inHandler: break
        case .reject:
            if route.scope == .watch || route.scope == .any { break }
            throw .tokenRestricted(
                token, reason: "this route requires a token with access to all queues and task types")
        case .task: try await requireTokenAllows(try taskID(from: request))
        case .lease: if let lease = WorkerLease(request.pathParameter) { try await requireTokenAllows([lease]) }
        case .filter: try requireTokenAllows(queryFilters: try request.parseQuery(allowing: [], orPrefix: ""))
        }
    }

    func requireTokenAllows(queryFilters query: [String: String]) throws(Problem) {
        guard let token = restrictedToken else { return }
        guard query["queue"].map(token.allowsAccess(toQueue:)) ?? token.queues.isEmpty else {
            throw .tokenRestricted(token, reason: "set ?queue to a queue that the token allows")
        }
        guard query["task_type"].map(token.allowsAccess(toTaskType:)) ?? token.types.isEmpty else {
            throw .tokenRestricted(token, reason: "set ?task_type to a task type that the token allows")
        }
    }

    func requireTokenAllows(_ id: TaskID) async throws(Problem) {
        guard try await isTaskAllowedByToken(id) != false else { throw taskNotFoundProblem(for: id) }
    }

    /// Lets a restricted API token read the outcome of a dependency that is outside the token's queues or task types.
    /// Returns the dependency's document without its input. Throws unless the token may access a task that depends on
    /// task `id`.
    ///
    /// A worker needs this access when a dependency's result is too large to be sent with the lease.
    ///
    /// - Returns: Nil if the token may read the whole task, so that no redaction is needed.
    func redactedDocument(ofParentTask id: TaskID) async throws(Problem) -> TaskDocument? {
        guard let token = restrictedToken, try await isTaskAllowedByToken(id) == false else { return nil }
        var document: TaskDocument?
        var isParent = authenticator?.recentLeases.containsDependent(of: id, allowedBy: token) == true
        switch await service.tasks.task(id, wait: nil) {
        case .found(let task):
            document = TaskDocument(task)
            // `recentLeases` knows only the tasks that were leased through this node. If it has no match, search the
            // workflow for a step that depends on this task and that the token may access.
            if !isParent, let root = task.spec.workflow?.workflow,
                // Dropped: the workflow lookup error. Access is then denied with 404, which is the safe default.
                let steps = try? await service.workflows.workflow(root).tasks
            {
                isParent = steps.contains { child in
                    token.allowsAccess(toQueue: child.spec.queue) && token.allowsAccess(toTaskType: child.spec.type)
                        && (child.spec.dependencies.parents.contains(id)
                            || child.spec.join.map { $0.group == nil || $0.group == task.spec.group } == true)
                }
            }
        // Dropped: the decoding error. A record that is not a task document gets 404 below.
        case .archived(let bytes): document = try? JSONDecoder().decode(TaskDocument.self, from: Data(bytes))
        case .unavailable(let reason): throw .unavailable(reason)
        case .unknown, .expired: break
        }
        guard isParent, let document, document.status == TaskStatus.completed.name else {
            throw taskNotFoundProblem(for: id)
        }
        var outcome = document
        outcome.payload = VerbatimJSON(Array("null".utf8))
        (outcome.checkpoint, outcome.callback, outcome.unique, outcome.awaited) = (nil, nil, nil, nil)
        (outcome.metadata, outcome.parents, outcome.idempotencyKey, outcome.orderingKey) = ([:], [], nil, nil)
        return outcome
    }

    /// Throws unless the caller's token may access every task in the workflow that contains this step. Retrying,
    /// cancelling or failing one step affects the whole workflow.
    func requireTokenAllowsWorkflow(containing id: TaskID) async throws(Problem) {
        guard let token = restrictedToken else { return }
        do throws(TaskLookupError) {
            let task = try await service.tasks.task(id, wait: nil).requireSnapshot()
            guard let part = task.spec.workflow, part.isStep, !task.spec.isSubscriptionTask else { return }
            let workflow = try await service.workflows.workflow(part.workflow)
            let specs = workflow.tasks.map(\.spec)
            let followUps =
                specs.compactMap(\.workflow?.compensation) + (workflow.root.spec.plan?.callbacks.map(\.followUp) ?? [])
            let targets = specs.map { ($0.queue, $0.type) } + followUps.map { ($0.queue, $0.type) }
            // Allow access only if `targets` covers every affected task. That is not the case if the workflow has step
            // groups or is nested in another workflow, because the workflow snapshot does not list those tasks.
            if workflow.root.groups.isEmpty, workflow.root.spec.startingTask == nil,
                targets.allSatisfy({ token.allowsAccess(toQueue: $0) && token.allowsAccess(toTaskType: $1) })
            {
                return
            }
        } catch {
            switch error {
            case .unknown, .archived, .expired: return
            case .unavailable(let reason), .unconfirmed(let reason): throw .unavailable(reason)
            }
        }
        throw .tokenRestricted(token, reason: "this request could affect other steps of the task's workflow")
    }

    /// Throws unless the caller's token may access the task of every lease. Tasks that this node leased recently are
    /// checked without a lookup.
    func requireTokenAllows(_ leases: @autoclosure () -> [WorkerLease]) async throws(Problem) {
        guard let token = restrictedToken else { return }
        for id in leases().map(\.attempt.id) where authenticator?.recentLeases.contains(id, allowedBy: token) != true {
            try await requireTokenAllows(id)
        }
    }

    /// Returns whether the caller's token may access the task. Nil if no node has the task, so that there is nothing to
    /// protect.
    private func isTaskAllowedByToken(_ id: TaskID) async throws(Problem) -> Bool? {
        restrictedToken == nil ? true : try isAllowedByToken(await service.tasks.task(id, wait: nil))
    }

    func isAllowedByToken(_ lookup: TaskLookup) throws(Problem) -> Bool? {
        guard let token = restrictedToken else { return true }
        let target: (queue: String, type: String)
        switch lookup {
        case .found(let task): target = (task.spec.queue, task.spec.type)
        case .archived(let document):
            // Dropped: the decoding error. The record is a workflow or is corrupt, so denying access is correct.
            guard let task = try? JSONDecoder().decode(TaskDocument.self, from: Data(document)) else { return false }
            target = (task.queue, task.taskType)
        case .unknown, .expired: return nil
        case .unavailable(let reason): throw .unavailable(reason)
        }
        return target.type != WorkflowDraft.taskType && token.allowsAccess(toQueue: target.queue)
            && token.allowsAccess(toTaskType: target.type)
    }

    /// Returns the error to send if the caller's token restrictions forbid this submission, or nil if it is allowed.
    /// The token must also allow the task's dependencies, because the task receives their results.
    func tokenRestrictionProblem(for spec: TaskSpec) async -> Problem? {
        guard let token = restrictedToken else { return nil }
        guard token.allowsAccess(toQueue: spec.queue) else {
            return .tokenRestricted(token, reason: "this task is in queue \(quoted(spec.queue))")
        }
        guard token.allowsAccess(toTaskType: spec.type) else {
            return .tokenRestricted(token, reason: "this task has type \(quoted(spec.type))")
        }
        guard spec.type != TaskSpec.nestedType, spec.signals.isEmpty else {
            return .tokenRestricted(token, reason: "workflows and signals require an unrestricted token")
        }
        var hidden: [Int] = []
        for (position, parent) in spec.dependencies.parents.enumerated() {
            do throws(Problem) {
                if try await isTaskAllowedByToken(parent) == false { hidden.append(position) }
            } catch {
                return error
            }
        }
        return hidden.isEmpty ? nil : submissionProblem(for: .unknownParents(hidden), taskType: spec.type)
    }

    /// Stops a worker with a restricted API token from suspending a task to wait for a signal, or for a task that the
    /// token cannot access. Each such outcome is replaced with a permanent failure. The task's next attempt would
    /// otherwise receive results that the token may not read.
    func replacingForbiddenWaitsWithFailures(_ outcomes: [LeaseParser.Outcome]) async throws(Problem) -> [LeaseParser
        .Outcome]
    {
        guard let token = restrictedToken else { return outcomes }
        var checked = outcomes
        for (target, entry) in outcomes.enumerated() {
            guard case .suspended(let suspension) = entry.outcome else { continue }
            for awaited in suspension.awaited {
                if awaited.signal == nil, try await isTaskAllowedByToken(awaited.id) == true { continue }
                let problem = Problem.tokenRestricted(
                    token, reason: "the task tried to wait for a signal or another task that the token cannot access")
                checked[target].outcome = .failed(
                    TaskFailure(type: "cannot_wait", message: problem.document.detail, isRetryable: false))
                break
            }
        }
        return checked
    }

    func requireTokenAllows(taskTypes: [String]) throws(Problem) {
        guard let token = restrictedToken, let type = taskTypes.first(where: { !token.allowsAccess(toTaskType: $0) })
        else { return }
        throw .tokenRestricted(token, reason: "it cannot use task type \(quoted(type))")
    }

    func tokenRestrictionProblem(for leaseRequest: LeaseRequest) -> Problem? {
        do {
            try requireTokenAllows(leaseRequest)
            return nil
        } catch {
            return error
        }
    }

    private func requireTokenAllows(_ leaseRequest: LeaseRequest) throws(Problem) {
        guard let token = restrictedToken else { return }
        let access = WorkerAccess(
            types: leaseRequest.taskTypes, queues: leaseRequest.queues, typePatterns: token.types,
            queuePatterns: token.queues)
        let known = WorkerAccess.namesToCheckAgain[access]
        let names = known ?? WorkerAccess.Names(types: access.types.listed, queues: access.queues.listed)
        try requireTokenAllows(taskTypes: names.types)
        if let queue = names.queues.first(where: { !token.allowsAccess(toQueue: $0) }) {
            throw .tokenRestricted(token, reason: "it cannot use queue \(quoted(queue))")
        }
        if known == nil {
            WorkerAccess.namesToCheckAgain.insert(names.dependingOnSettings, for: access, bytes: 2 * access.cost)
        }
        guard leaseRequest.limit > 0 else { return }
        guard !leaseRequest.queues.isEmpty || token.queues.isEmpty else {
            throw .tokenRestricted(token, reason: "the worker must list its queues instead of requesting all of them")
        }
        guard !leaseRequest.taskTypes.isEmpty || token.types.isEmpty else {
            throw .tokenRestricted(token, reason: "the worker must list its task types")
        }
    }
}

/// A worker's types and queues, which it repeats in every request, with the patterns of its token.
private struct WorkerAccess: Hashable {
    struct Names {
        let types: [String]
        let queues: [String]

        /// The names that may end with the hash of an SQS queue. Creating that queue can revoke the access (`TokenAccess`).
        var dependingOnSettings: Names {
            Names(types: types.filter(Self.mayEndWithHash), queues: queues.filter(Self.mayEndWithHash))
        }

        private static func mayEndWithHash(_ name: String) -> Bool {
            name.suffix(SQSQueueSettings.nameHashDigits).count(where: \.isHexDigit) == SQSQueueSettings.nameHashDigits
        }
    }

    /// Has an entry only if the patterns allowed all names.
    static let namesToCheckAgain = MemoCache<WorkerAccess, Names>()

    let types: NameSet
    let queues: NameSet
    let typePatterns: [String]
    let queuePatterns: [String]

    var cost: Int { types.cost + queues.cost + (typePatterns.count + queuePatterns.count) * Limits.nameBytes }
}

/// A thread-safe cache of the queue and type of the tasks that this node recently leased to workers with restricted
/// tokens.
final class RecentLeases: Sendable {
    private struct Key: Hashable {
        var id: TaskID
        /// Whether `id` is a dependency of the leased task. If false, `id` is the leased task itself.
        var isParent = false
    }
    private typealias Targets = [Key: (queue: String, type: String)]

    /// The cached queue and task type of each task, in two dictionaries that bound the cache's size. When `newer` is
    /// full, it replaces `older`, and a new empty dictionary takes its place.
    /// Bound: about twice `Limits.recentLeaseEntries` entries.
    private let targets = Mutex<(newer: Targets, older: Targets)>(([:], [:]))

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

    func contains(_ id: TaskID, allowedBy token: TokenAccess) -> Bool { contains(Key(id: id), allowedBy: token) }

    /// Returns whether this node recently leased a task that depends on task `id` and that `token` may access. Only
    /// leases that did not include the result of task `id` count.
    func containsDependent(of id: TaskID, allowedBy token: TokenAccess) -> Bool {
        contains(Key(id: id, isParent: true), allowedBy: token)
    }

    private func contains(_ key: Key, allowedBy token: TokenAccess) -> Bool {
        guard let target = targets.withLock({ $0.newer[key] ?? $0.older[key] }) else { return false }
        return token.allowsAccess(toQueue: target.queue) && token.allowsAccess(toTaskType: target.type)
    }
}

extension Problem {
    fileprivate static func tokenRestricted(_ token: TokenAccess, reason: String) -> Problem {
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
