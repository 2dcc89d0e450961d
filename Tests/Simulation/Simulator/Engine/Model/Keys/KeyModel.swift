/// The rules of ordering keys, deduplication and limits per key, without ledgers, nodes or real time. The model shares no
/// code with the product.
///
/// The consequences of one action can race, as when two duplicates of a cancelled task claim its key again.
/// `settledStates` therefore returns every state that the rules allow, and the cluster must match one of them.
struct KeyModel: Hashable {
    typealias Key = KeyModelTask.Key

    private(set) var tasks: [KeyModelTask] = []
    var tenantConcurrency: Int?
    private(set) var cancelledWorkflows: Set<Int> = []  // Bound: one entry per workflow of a test run.
    /// Each key's unfinished tasks, in the order in which they run.
    private var queues: [Key: [Int]] = [:]  // Bound: one entry per key.
    private var periodHolders: [Key: Int] = [:]  // Bound: one entry per key.

    var hasShortPeriod: Bool { periodHolders[.shortPeriod] != nil }

    func steps(of workflow: Int?) -> [Int] { tasks.indices.filter { tasks[$0].workflow == workflow } }

    func isReady(_ index: Int) -> Bool {
        let task = tasks[index]
        return task.isWaiting && !task.awaitsParent && !task.request.isDelayed && task.keyState != .promised
            && task.key.map { task.claimsKey ? task.keyState == .granted : queues[$0]?.first == index } ?? true
    }

    func mayLease(_ index: Int) -> Bool {
        guard isReady(index) else { return false }
        guard let tenant = tasks[index].tenant, let tenantConcurrency else { return true }
        return tasks.count { $0.tenant == tenant && $0.status == .running } < tenantConcurrency
    }

    /// Returns whether a retry of a plain `replace` task must be refused, because it would undo a newer task's work.
    func isSuperseded(_ index: Int) -> Bool {
        tasks[index].key == .replace && tasks[index].source == .plain
            && tasks.indices.filter { tasks[$0].predecessor ?? $0 > tasks[index].predecessor ?? index }.map {
                tasks[$0]
            }
            .contains {
                $0.key == .replace && $0.exists && $0.mergedInto == nil
                    && (!$0.status.isFinal || ($0.claimsKey ? $0.hadOwnOutcome : $0.hasStarted))
            }
    }

    // MARK: Actions

    mutating func submit(_ task: KeyModelTask) {
        let index = tasks.count
        tasks.append(task)
        tasks[index].awaitsParent = task.parent != nil
        if !task.claimsKey || task.parent == nil { joinQueue(index) }
        if mayBeGranted(index) { grantKey(to: index) }
    }

    mutating func lease(_ index: Int) { (tasks[index].status, tasks[index].hasStarted) = (.running, true) }

    mutating func complete(_ index: Int) { finish(index, as: .completed, outcomeSource: index) }

    mutating func fail(_ index: Int, isRetryable: Bool) {
        if tasks[index].isCancelRequested {
            finish(index, as: .cancelled)
        } else if isRetryable, !tasks[index].hasUsedAutomaticRetry {
            (tasks[index].status, tasks[index].hasUsedAutomaticRetry) = (.waiting, true)
        } else {
            finish(index, as: .failed, outcomeSource: index)
        }
    }

    mutating func cancel(_ index: Int) {
        if tasks[index].status == .running {
            tasks[index].isCancelRequested = true
        } else {
            finish(index, as: .cancelled)
        }
    }

    /// Also adds a possible successor for each step, so that all states number their tasks alike.
    mutating func cancelWorkflow(_ workflow: Int) {
        cancelledWorkflows.insert(workflow)
        for step in steps(of: workflow) where !tasks[step].status.isFinal && tasks[step].key?.isUnique == true {
            var task = KeyModelTask(source: .plain, request: KeyModelTask.Request(payloads: []))
            (task.key, task.tenant, task.keyState, task.predecessor) = (
                tasks[step].key, tasks[step].tenant, .absent, step
            )
            tasks[step].successor = tasks.count
            tasks.append(task)
        }
    }

    /// Cancels a step of a cancelled workflow. The requests that were merged into it take its place.
    private mutating func withdraw(_ step: Int) {
        if let successor = tasks[step].successor, let key = tasks[step].key, !tasks[step].otherPayloads.isEmpty {
            tasks[successor].request = tasks[step].request
            (tasks[successor].request.payloads, tasks[successor].keyState) = (tasks[step].otherPayloads, .promised)
            queues[key] = queues[key]?.map { $0 == step ? successor : $0 }
            if periodHolders[key] == step { periodHolders[key] = successor }
        }
        cancel(step)
    }

    /// Retries a task or, if it is a step, all unsuccessful steps of its workflow.
    mutating func retry(_ retried: Int) {
        for index in tasks[retried].retriedWorkflow.map({ steps(of: $0) }) ?? [retried]
        where tasks[index].status.isUnsuccessful {
            var task = tasks[index]
            task.request = KeyModelTask.Request(payloads: task.request.payloads)
            (task.status, task.keyState, task.awaitsParent) = (.waiting, .unclaimed, task.parent != nil)
            (task.isManualRetry, task.hasUsedAutomaticRetry, task.isCancelRequested) = (true, false, false)
            (task.outcomeSource, task.otherPayloads) = (nil, [])
            tasks[index] = task
            if !task.claimsKey { joinQueue(index) }
        }
    }

    /// Ends all running attempts, because a cluster restored from a backup has no leases.
    mutating func dropAllLeases() {
        for index in tasks.indices where tasks[index].status == .running {
            if tasks[index].isCancelRequested { finish(index, as: .cancelled) } else { tasks[index].status = .waiting }
        }
    }

    private mutating func finish(_ index: Int, as status: ModelStatus, outcomeSource: Int? = nil) {
        if outcomeSource == index { tasks[index].hadOwnOutcome = true }
        // Merged payloads become part of a claiming task only when it is granted its key.
        if tasks[index].isMergingPayload { tasks[index].request.payloads = [index] }
        (tasks[index].status, tasks[index].outcomeSource, tasks[index].awaitsParent) = (status, outcomeSource, false)
        tasks[index].request = KeyModelTask.Request(payloads: tasks[index].request.payloads)
        tasks[index].keyState = .unclaimed
        guard let key = tasks[index].key else { return }
        queues[key, default: []].removeAll { $0 == index }
        if status == .cancelled || status == .expired, periodHolders[key] == index { periodHolders[key] = nil }
    }

    // MARK: Keys

    /// Adds a task to its key's queue, unless it is a duplicate.
    private mutating func joinQueue(_ index: Int) {
        guard let key = tasks[index].key else { return }
        guard tasks[index].isUnstarted, let other = taskAcceptingDuplicates(of: key) else {
            if key.hasPeriod, tasks[index].isUnstarted { periodHolders[key] = index }
            queues[key, default: []].append(index)
            tasks[index].keyState = .queued
            return
        }
        let request = tasks[index].request
        tasks[index].keyState = .merged(into: other)
        if key == .replace { (tasks[other].request, tasks[other].otherPayloads) = (request, request.payloads) }
        if key == .append || !tasks[index].claimsKey && tasks[other].otherPayloads.isEmpty {
            tasks[other].otherPayloads += request.payloads
        }
        if key == .append {
            tasks[other].request.payloads += request.payloads
            if request.expiry == .unset { tasks[other].request.expiry = .unset }
        }
    }

    private func taskAcceptingDuplicates(of key: Key) -> Int? {
        if key.hasPeriod { return periodHolders[key] }
        guard key.isUnique, let index = queues[key]?.last, case let last = tasks[index], !last.isCancelRequested,
            last.request.expiry != .elapsed, last.keyState != .promised
        else { return nil }
        return key == .untilEnd || last.isUnstarted && !(key.mergesPayloads && last.keyState == .granted) ? index : nil
    }

    private func mayBeGranted(_ index: Int) -> Bool {
        let task = tasks[index]
        guard task.claimsKey, task.keyState == .queued, !(task.isMergingPayload && task.request.isDelayed),
            let queue = task.key.flatMap({ queues[$0] }), let first = queue.first
        else { return false }
        guard tasks[first].awaitsParent else { return first == index }
        // A task that waits for its dependencies is passed by those claiming tasks that it could depend on.
        return index
            == queue.first { tasks[$0].claimsKey && (tasks[$0].source != .subscription || tasks[$0].isManualRetry) }
    }

    private mutating func grantKey(to index: Int) {
        guard let key = tasks[index].key, let queue = queues[key] else { return }
        queues[key] = [index] + queue.filter { $0 != index }
        tasks[index].keyState = .granted
    }

    /// The states in which a manually retried parent has passed a task that waits for its dependencies. That happens at
    /// the parent's next poll, so the model need not reach them.
    private var statesAfterPassing: [KeyModel] {
        Set(tasks.filter(\.awaitsParent).compactMap(\.parent)).sorted().compactMap { index in
            let task = tasks[index]
            guard task.isManualRetry, task.isWaiting, !task.claimsKey, !task.awaitsParent, let key = task.key,
                let queue = queues[key], tasks[queue[0]].awaitsParent
            else { return nil }
            var next = self
            next.queues[key] = [index] + queue.filter { $0 != index }
            return next
        }
    }

    // MARK: Consequences

    /// Tasks that claim one key at the same moment can take their places in any order, so the states grow factorially.
    struct TooManyStates: Error {}

    private static let maxStates = 200_000

    /// Applies the automatic transitions in every possible order, and returns the states in which none is left.
    static func settledStates(from initial: [KeyModel], firingTimers: Bool) throws -> [KeyModel] {
        var (unvisited, settled, seen) = (initial, [KeyModel](), Set<KeyModel>())
        while let state = unvisited.popLast() {
            guard seen.insert(state).inserted else { continue }
            guard seen.count <= maxStates else { throw TooManyStates() }
            unvisited += state.statesAfterPassing
            // Partial order reduction: the groups cannot affect each other, so they settle one after the other.
            let successors = state.independentGroups.lazy.map { state.successors(in: $0, firingTimers: firingTimers) }
            if let next = successors.first(where: { !$0.isEmpty }) { unvisited += next } else { settled.append(state) }
        }
        return settled
    }

    /// Partitions the tasks, so that those with the same key, and an unfinished task and its dependents, share a group.
    private var independentGroups: [[Int]] {
        var groups: [[Int]] = []
        for (index, task) in tasks.enumerated() {
            func isRelated(_ group: [Int]) -> Bool {
                group.contains {
                    task.key != nil && tasks[$0].key == task.key || task.parent == $0 && !tasks[$0].status.isFinal
                }
            }
            groups = groups.filter { !isRelated($0) } + [Array(groups.filter(isRelated).joined()) + [index]]
        }
        return groups
    }

    private func successors(in group: [Int], firingTimers: Bool) -> [KeyModel] {
        var states: [KeyModel] = []
        func allow(_ transition: (inout KeyModel) -> Void) {
            var next = self
            transition(&next)
            states.append(next)
        }
        if firingTimers, let holder = periodHolders[.shortPeriod], group.contains(holder) {
            allow { $0.periodHolders[.shortPeriod] = nil }
        }
        for (index, task) in tasks.enumerated() where task.exists && !task.status.isFinal && group.contains(index) {
            if firingTimers, task.request.isDelayed { allow { $0.tasks[index].request.isDelayed = false } }
            if firingTimers, task.request.expiry == .running { allow { $0.tasks[index].request.expiry = .elapsed } }
            guard task.isWaiting else { continue }
            if task.keyState == .promised { allow { $0.tasks[index].keyState = .queued } }
            if task.request.expiry == .elapsed, !task.isMergingPayload { allow { $0.finish(index, as: .expired) } }
            if let workflow = task.workflow, cancelledWorkflows.contains(workflow) { allow { $0.withdraw(index) } }
            if task.awaitsParent, let parent = task.parent {
                if tasks[parent].status == .completed { allow { $0.tasks[index].awaitsParent = false } }
                if tasks[parent].status.isUnsuccessful { allow { $0.cancel(index) } }
            } else if let other = task.mergedInto {
                if tasks[other].status.isFinal { allow { $0.passOutcome(of: other, toDuplicate: index) } }
            } else if task.claimsKey, task.keyState == .unclaimed {
                allow { $0.joinQueue(index) }
            } else if mayBeGranted(index) {
                allow { $0.grantKey(to: index) }
            }
        }
        return states
    }

    private mutating func passOutcome(of other: Int, toDuplicate index: Int) {
        switch (tasks[other].status, tasks[index].key?.mergesPayloads == true) {
        case (.completed, _), (.failed, false): finish(index, as: tasks[other].status, outcomeSource: other)
        case (_, true):
            guard let successor = tasks[other].successor, tasks[successor].exists else {
                return finish(index, as: .cancelled)
            }
            tasks[index].keyState = .merged(into: successor)
        case (_, false): tasks[index].keyState = .unclaimed
        }
    }
}
