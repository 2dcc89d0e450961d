import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Synchronization

/// Looks up and validates task dependencies across the cluster, and creates the tasks that represent awaited signals.
struct DependencyResolver: Sendable {
    let node: NodeContext

    /// Looks up the state of tasks that other tasks depend on. `parents` must not contain duplicates.
    ///
    /// First sends a batched request to the owner of the ledger that each ID refers to. These owners later notify this
    /// node when unfinished parents finish. Parents that are not found there are searched for on all nodes and in the
    /// registry.
    func lookUpParents(_ parents: [TaskID]) async -> [(parent: TaskID, lookup: ParentLookup)] {
        let view = node.view
        var byOwner: [NodeName: [TaskID]] = [:]
        var found: [TaskID: ParentLookup] = [:]
        for parent in parents {
            let ledger = view?.ledgers.first { TaskID.tag(of: $0.id) == parent.ledgerTag }
            if let ledger { byOwner[ledger.primary.name, default: []].append(parent) }
        }
        let groups = byOwner.indexSorted { $0.key < $1.key }
        await withTaskGroup(of: [(TaskID, ParentReply)].self) { group in
            for (name, ids) in groups { group.addTask { [self] in await fetchParentStates(ids, from: name) } }
            for await responses in group {
                for (id, response) in responses {
                    switch response {
                    case .ended(let outcome): found[id] = .finished(outcome)
                    case .unfinished: found[id] = .unfinished
                    case .unknown: break
                    }
                }
            }
        }
        var remainder = parents.filter { found[$0] == nil }[...]
        while !remainder.isEmpty {
            await withTaskGroup(of: (TaskID, ParentLookup).self) { group in
                for id in remainder.prefix(Limits.concurrentParentLookups) {
                    group.addTask { [self] in (id, await searchCluster(forParent: id)) }
                }
                for await (id, lookup) in group { found[id] = lookup }
            }
            remainder = remainder.dropFirst(Limits.concurrentParentLookups)
        }
        return parents.map { ($0, found[$0] ?? .unavailable("the lookup of task \($0) did not finish")) }
    }

    /// Fetches the states of `parents` from one owner. The result is incomplete or empty if the owner does not respond.
    private func fetchParentStates(_ parents: [TaskID], from name: NodeName) async -> [(TaskID, ParentReply)] {
        var all: [(TaskID, ParentReply)] = []
        var remainder = parents[...]
        while !remainder.isEmpty {
            let part = Array(remainder.prefix(Limits.parentsPerPoll))
            remainder = remainder.dropFirst(part.count)
            guard
                case .success(let responses) = await node.rpc.call(.parentStates, part, at: name, within: .seconds(2)),
                responses.count == part.count
            else { return all }
            all += zip(part, responses)
        }
        return all
    }

    private func searchCluster(forParent id: TaskID) async -> ParentLookup {
        switch await node.taskFinder.findTask(id, wait: .zero, needsCurrentRun: true) {
        case .found(let task): await outcomeOrWatch(task)
        case .archived(let document):
            ArchivedTask(document: document)?.outcome.map { .finished($0) }
                ?? .unavailable("the record of task \(id) in Redis is corrupt")
        case .expired: .finished(ParentOutcome(end: .lost))
        case .unknown: .unknown
        case .unavailable(let reason): .unavailable(reason)
        }
    }

    /// Returns the outcome of a parent that a search found, or asks its owner to notify this node when it finishes.
    private func outcomeOrWatch(_ task: TaskSnapshot) async -> ParentLookup {
        if let outcome = ParentOutcome(task.status, result: task.inlineOrDetachedResult, failure: task.failure) {
            return .finished(outcome)
        }
        guard let owner = task.owner,
            case .ended(let outcome)? = await fetchParentStates([task.id], from: owner).first?.1
        else {
            return .unfinished
        }
        return .finished(outcome)
    }

    /// Verifies that the dependencies of each spec exist, and creates a task for each signal that a spec waits for.
    /// - Parameter isSpecAcceptableAtIndex: returns false for a spec that has already been rejected. No signal tasks
    ///   are created for such a spec.
    /// - Returns: the rejections, by index of the spec.
    func resolveDependencies(
        of specs: inout [TaskSpec], where isSpecAcceptableAtIndex: (Int) -> Bool = { _ in true }
    ) async -> [Int: SubmissionRejection] {
        var rejections = await dependencyRejections(for: specs)
        let waiting = specs.indices.filter {
            rejections[$0] == nil && !specs[$0].signals.isEmpty && isSpecAcceptableAtIndex($0)
        }
        guard !waiting.isEmpty else { return rejections }
        let wanted = waiting.flatMap { index in
            // Wait for each signal only until the waiting task expires. A task that a client completes externally sets
            // no such limit, because its expiry period has not started yet.
            let time = specs[index].kind.isCompletedExternally ? nil : specs[index].expiry
            return specs[index].signals.map { TaskSpec.signalTaskSpec(named: $0.name, waitMilliseconds: time) }
        }
        var found = await submitSignalTasks(wanted)[...]
        for index in waiting {
            let taskSignals = found.prefix(specs[index].signals.count)
            found.removeFirst(taskSignals.count)
            var ids: [TaskID] = []
            for outcome in taskSignals {
                switch outcome {
                case .accepted(let task): ids.append(task.id)
                case .rejected(let rejection): rejections[index] = rejection
                }
            }
            if rejections[index] == nil { specs[index].resolveSignals(toTasks: ids) }
        }
        return rejections
    }

    /// Resolves the dependencies of a workflow's steps.
    /// - Returns: the first rejected step, or nil if all steps are valid.
    func resolveDependencies(of draft: inout WorkflowDraft) async -> (step: Int, rejection: SubmissionRejection)? {
        var specs = draft.steps.map(\.spec)
        let rejections = await resolveDependencies(of: &specs)
        for (step, spec) in specs.enumerated() { draft.steps[step].spec = spec }
        return rejections.min { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Submits the tasks that represent signals. An unconfirmed submission is reported as unavailable, so that the
    /// caller retries; submitting the same signal twice is harmless.
    func submitSignalTasks(_ signals: [TaskSpec]) async -> [SubmissionOutcome] {
        let outcomes = await node.keyRouter.submitKeyed(signals)
        return await node.admittingContinuations(among: signals, outcomes: outcomes) {
            await node.keyRouter.submitKeyed($0)
        }.map { outcome in
            guard case .rejected(.unconfirmed) = outcome else { return outcome }
            return .rejected(.unavailable("the node that owns the signal is not responding; try again"))
        }
    }

    private func dependencyRejections(for specs: [TaskSpec]) async -> [Int: SubmissionRejection] {
        func explicitParents(_ spec: TaskSpec) -> [(offset: Int, element: TaskID)] {
            let signals = spec.signals.map(\.position)
            return spec.dependencies.parents.enumerated().filter { !signals.contains($0.offset) }
        }
        var seen: Set<TaskID> = []
        let parents = specs.flatMap { explicitParents($0) }.map { $0.element }.filter { seen.insert($0).inserted }
        guard !parents.isEmpty else { return [:] }
        let lookups = Dictionary(
            await lookUpParents(parents).map { ($0.parent, $0.lookup) }, uniquingKeysWith: { first, _ in first })
        var rejections: [Int: SubmissionRejection] = [:]
        for (position, spec) in specs.enumerated() {
            var unknown: [Int] = []
            for (index, parent) in explicitParents(spec) {
                switch lookups[parent] {
                case .unknown, nil: unknown.append(index)
                case .unavailable(let reason):
                    rejections[position] = .unavailable(
                        "cannot verify that dependency \(parent) exists: \(reason)")
                case .finished(let outcome) where outcome.end == .lost: unknown.append(index)
                case .finished, .unfinished: break
                }
            }
            if !unknown.isEmpty { rejections[position] = .unknownParents(unknown) }
        }
        return rejections
    }

    /// Converts a handler's request to suspend its task into the attempt outcome that is reported to the task's owner.
    /// First creates a task to represent each signal that the handler waits for.
    ///
    /// - Returns: nil if the suspension cannot be reported now, because the signal tasks cannot be created, or
    ///   there is no memory for the checkpoint.
    func attemptOutcome(for suspension: Suspension, of task: TaskID) async -> AttemptOutcome? {
        if let violation = suspension.limitViolation {
            return .failed(TaskFailure(type: "cannot_wait", message: violation, isRetryable: false))
        }
        var finder = WaitDeadlockFinder(node)
        if let reason = await finder.deadlock(of: suspension, by: task) {
            return .failed(TaskFailure(type: "cannot_wait", message: reason, isRetryable: false))
        }
        guard await hasMemory(forCheckpointOf: suspension, of: task) else { return nil }
        var suspension = suspension
        let named = suspension.awaited.enumerated().compactMap { index, awaited in awaited.signal.map { (index, $0) } }
        let signals = named.map { [delay = suspension.delay] in
            TaskSpec.signalTaskSpec(named: $0.1, waitMilliseconds: delay, awaitedBy: task)
        }
        for ((index, _), outcome) in zip(named, signals.isEmpty ? [] : await submitSignalTasks(signals)) {
            guard case .accepted(let task) = outcome else { return nil }
            suspension.awaited[index].id = task.id
        }
        return .suspended(suspension)
    }

    /// Checks the size of the checkpoint here, because an owner cannot reject an outcome. A small one needs no lookup.
    private func hasMemory(forCheckpointOf suspension: Suspension, of id: TaskID) async -> Bool {
        guard node.isMemoryCritical.load(ordering: .relaxed), let bytes = suspension.checkpoint?.count,
            bytes > Limits.checkpointBytesWhenCritical(replacing: 0),
            case .found(let task) = await node.taskFinder.findTask(id, wait: .zero)
        else { return true }
        return bytes <= Limits.checkpointBytesWhenCritical(replacing: task.checkpoint.count)
            || task.status != .processing
    }
}

/// The result of looking up a parent, that is, a task that other tasks depend on.
enum ParentLookup: Sendable, Hashable {
    case finished(ParentOutcome)
    case unfinished
    /// Every node that could have the task was queried, and none has it.
    case unknown
    /// A node that may have the task is unreachable.
    case unavailable(String)
}

extension Limits {
    /// The maximum number of dependencies that a node searches for concurrently across the cluster.
    static let concurrentParentLookups = 32
}
