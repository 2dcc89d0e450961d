import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Finds the tasks and signals that block a task. A failed lookup only makes the explanation less specific.
struct BlockerFinder: Sendable {
    let node: NodeContext

    func explainOrderingKeyWait(_ inspection: TaskInspection, earlierTaskCount count: Int, at owner: NodeName) async
        -> Explanation
    {
        // A task can be blocked by its ordering key even though no earlier task is ahead of it. This happens after a
        // failover, until the new owner has scanned the task.
        guard count > 0 else {
            return Explanation(
                reason: .order, detail: "No earlier task is ahead of this one, so it will be unblocked shortly.",
                ahead: 0)
        }
        let spec = inspection.record.spec
        var scope = "with ordering key \"\(spec.displayedOrderingKey ?? "")\""
        if let unique = spec.unique {
            scope = spec.kind == .signal ? "for signal \"\(unique.key)\"" : "with deduplication key \"\(unique.key)\""
        }
        if let firing = spec.firing { scope = "of schedule \"\(firing.schedule)\"" }
        let start = "Waiting for \(MessageText.formatCount(count, "earlier task")) \(scope)"
        var explanation = Explanation(reason: .order, detail: start + ".")
        if let headID = inspection.head {
            var head = Blocker(.task, id: headID)
            if let (found, headOwner) = await node.taskFinder.inspectTask(headID) {
                let task = makeSnapshot(of: found.record, owner: headOwner)
                head = makeBlocker(for: task, waitReason: await node.waitReasons.waitReason(for: found.cause, of: task))
            }
            explanation = Explanation(
                reason: .order, .init(start + (count == 1 ? ":" : ", starting with"), total: 1), blockers: [head])
        }
        explanation.ahead = count
        return explanation
    }

    /// Explains why a task does not hold the key that it claims, from its reservation at the key's home.
    func explainClaim(_ claim: KeyClaim, ofTask id: TaskID) async -> Explanation {
        let home = node.view.flatMap { $0.ledger($0.shards[claim.shard.rawValue])?.primary.name } ?? node.name
        let result = await node.rpc.call(.inspect, claim.reservationID(of: id), at: home, within: .seconds(2))
        guard let reply = node.valueOrLogError(result, at: .request, effect: TaskExplainer.incompleteExplanation) else {
            return Explanation(
                reason: .homeUnreachable,
                detail: "Waiting for \(claim.displayName). The node that manages the key, \(home), is unreachable.")
        }
        if let reservation = reply {
            if case .order(let count) = reservation.cause, count > 0 {
                return await explainOrderingKeyWait(reservation, earlierTaskCount: count, at: home)
            }
            if reservation.record.collectsUntil != nil,
                let due = makeSnapshot(of: reservation.record, owner: home).dueAt, due > node.timestamp
            {
                let start = MessageText.timeUntil(due, from: node.timestamp)
                return Explanation(
                    reason: .notDue,
                    detail: "Collecting submissions with \(claim.displayName), and scheduled to start \(start).",
                    until: due)
            }
        }
        return Explanation(reason: .order, detail: "Waiting for \(home) to grant \(claim.displayName).")
    }

    func explainDependencies(of record: TaskRecord, snapshot task: TaskSnapshot) async -> Explanation {
        if let other = record.mergedInto, let claim = record.spec.keyClaim {
            let sentence = Explanation.BlockerSentence("Merged by \(claim.displayName) into", total: 1)
            let blocker = await fetchBlockerDetails(Blocker(.task, id: other))
            return Explanation(reason: .dependencies, sentence, blockers: [blocker])
        }
        let awaited = task.unfinishedDependencies
        guard awaited.isEmpty else {
            let blockers = await concurrentMap(Array(awaited.prefix(Limits.blockers))) { [self] partialBlocker in
                partialBlocker.kind == .signal ? partialBlocker : await fetchBlockerDetails(partialBlocker)
            }
            let completed = task.parents.count { $0?.end == .completed }
            var needed = task.spec.dependencies.needed.map { Int($0) - completed } ?? awaited.count
            if record.isSuspended { needed = record.awaitsAny ? 1 : awaited.count }
            var start = "Waiting for"
            if needed > 1, needed < awaited.count { start += " \(needed) of these \(awaited.count) dependencies:" }
            let sentence = Explanation.BlockerSentence(
                start, total: awaited.count, conjunction: needed == 1 ? "or" : "and")
            return Explanation(reason: .dependencies, sentence, blockers: blockers)
        }
        if task.spec.kind == .signal {
            let signal = Blocker(.signal, id: task.id, name: task.spec.unique?.key)
            var explanation = Explanation(reason: .dependencies, detail: "Waiting for \(signal.text) to be sent.")
            explanation.blockers = [signal]
            return explanation
        }
        if task.spec.kind == .workflow {
            let steps = await blockingSteps(of: task)
            if !steps.isEmpty {
                return Explanation(reason: .dependencies, .init("Waiting for", total: steps.count), blockers: steps)
            }
        } else if record.awaitsGroup, let group = task.spec.join?.group {
            let steps = await unfinishedSteps(inGroup: group, of: task.spec.workflow?.workflow)
            if !steps.isEmpty {
                let start = "Waiting for the steps of group \"\(group)\", including"
                let sentence = Explanation.BlockerSentence(start, total: min(steps.count, 3))
                return Explanation(reason: .dependencies, sentence, blockers: steps)
            }
        } else if task.spec.kind == .approval {
            return Explanation(
                reason: .dependencies,
                detail: "Waiting for approval. Run `apus approve \(task.id)` or `apus reject \(task.id)`.")
        }
        return Explanation(reason: .dependencies, detail: "Waiting for \(record.blockerDescription).")
    }

    /// Returns the steps that block a workflow, most serious first.
    private func blockingSteps(of workflow: TaskSnapshot) async -> [Blocker] {
        let workflowBlockers = await node.workflowService.workflowProgress(of: [workflow])[workflow.id]?.blockers ?? []
        return await concurrentMap(Array(workflowBlockers.prefix(Limits.blockers))) { [self] workflowBlocker in
            var step = await fetchBlockerDetails(Blocker(.task, id: workflowBlocker.task))
            // For a step that is ready but has not started, use the description from the workflow's owner, which knows
            // why the step is waiting.
            if step.status == .pending, workflowBlocker.reason != .retrying { step.activity = workflowBlocker.text }
            return step
        }
    }

    private func unfinishedSteps(inGroup group: String, of workflow: TaskID?) async -> [Blocker] {
        var query = TaskQuery(statuses: [.scheduled, .blocked, .pending, .processing])
        (query.workflow, query.limit, query.scanLimit) = (workflow, Limits.pageTasks, Limits.searchScanLimit)
        return await node.taskService.tasks(matching: query).tasks.filter { $0.spec.group == group }.suffix(
            Limits.blockers
        )
        .reversed()
        .map {
            makeBlocker(for: $0, waitReason: $0.waiting)
        }
    }

    private func fetchBlockerDetails(_ partialBlocker: Blocker) async -> Blocker {
        guard let id = partialBlocker.id, case .found(let task) = await node.taskFinder.findTask(id, wait: .zero) else {
            return partialBlocker
        }
        return makeBlocker(for: task)
    }

    func makeSnapshot(of record: TaskRecord, owner: NodeName?) -> TaskSnapshot {
        TaskSnapshot(record, owner: owner ?? node.name, in: node.view, at: node.now, timestamp: node.timestamp)
    }

    /// Describes `task` as a blocker of another task.
    ///
    /// - Parameter waitReason: why the pending task has not started. Nil if the reason is unknown.
    func makeBlocker(for task: TaskSnapshot, waitReason: WaitReason? = nil) -> Blocker {
        let spec = task.spec
        var blocker = Blocker(spec.kind == .signal ? .signal : .task, id: task.id)
        blocker.name =
            spec.kind == .signal ? spec.unique?.key : spec.workflow?.isStep == true ? spec.workflow?.ref : nil
        (blocker.taskType, blocker.queue, blocker.status) = (spec.type, spec.queue, task.status)
        blocker.error = task.failure
        blocker.runAt = task.status == .scheduled ? task.dueAt : nil
        switch task.status {
        case .processing: blocker.activity = "running"
        case .pending: blocker.activity = waitReason?.displayName ?? task.status.displayName
        case .scheduled:
            blocker.activity =
                (task.failure == nil ? "starting " : "retrying ")
                + MessageText.timeUntil(task.dueAt, from: node.timestamp)
        case .blocked:
            let awaited = task.unfinishedDependencies
            if let signal = awaited.first(where: { $0.kind == .signal }) {
                blocker.activity = "waiting for \(signal.text)"
            } else if let claim = task.awaitedClaim {
                blocker.activity = "waiting for \(claim.blockerDescription)"
            } else if !spec.kind.isCompletedExternally || spec.kind == .gate || !awaited.isEmpty {
                blocker.activity = spec.kind == .workflow ? "running" : "waiting for other tasks"
            }
        case .completed, .failed, .cancelled, .expired: blocker.activity = task.status.name
        }
        return blocker
    }
}

extension TaskSnapshot {
    /// The tasks and signals that this task still waits for. They are built from this task's record alone, so they lack
    /// details such as their status.
    fileprivate var unfinishedDependencies: [Blocker] {
        var open: [(id: TaskID, signal: String?)] = awaited.filter(\.isOpen).map { ($0.id, $0.signal) }
        if open.isEmpty {
            for (id, outcome) in zip(spec.dependencies.parents, parents) where outcome == nil {
                open.append((id, spec.signalParents.first { $0.task == id }?.name))
            }
        }
        return open.map { Blocker($0.signal == nil ? .task : .signal, id: $0.id, name: $0.signal) }
    }
}

extension KeyClaim {
    var displayName: String {
        unique.map { "deduplication key \"\($0.key)\"" } ?? "ordering key \"\(orderingKey)\""
    }

    fileprivate var blockerDescription: String { "other tasks with \(displayName)" }
}

extension TaskRecord {
    /// The claim of a task that waits for its key, or for the duplicate into which it was merged.
    var awaitedClaim: KeyClaim? { isClaimingKey || status == .blocked && mergedInto != nil ? spec.keyClaim : nil }

    /// The names of the signals that this task depends on and that have not been sent yet.
    var unsentSignals: [String] {
        let open = pendingParents
        return spec.signalParents.filter { open.contains($0.task) }.map(\.name)
    }

    /// A noun phrase that describes what a blocked task waits for, built without looking up other tasks.
    var blockerDescription: String {
        if let awaitedClaim { return awaitedClaim.blockerDescription }
        let open = pendingParents
        if isSuspended {
            let names = awaited.filter(\.isOpen).map { $0.signal.map { "signal \"\($0)\"" } ?? "task \($0.id)" }
            return names.count > 3
                ? "\(names.count) tasks and signals"
                : MessageText.formatList(names, conjunction: awaitsAny ? "or" : "and")
        }
        if let signal = unsentSignals.first {
            return "signal \"\(signal)\"" + (open.count > 1 ? " and \(open.count - 1) more" : "")
        }
        if !open.isEmpty { return MessageText.formatCount(open.count, "task") }
        if awaitsGroup { return "the steps of group \"\(spec.join?.group ?? "")\"" }
        return switch spec.kind {
        case .workflow: "the workflow's steps to finish"
        case .gate: "the last part of the workflow to be submitted"
        case .signal: "signal \"\(spec.unique?.key ?? "")\""
        case .approval: "approval"
        case .file: "the upload of the file to finish"
        case .task, .reservation: "other tasks"
        }
    }
}
