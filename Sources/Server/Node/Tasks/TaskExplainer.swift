import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Explains why a task is not running. The task's owner reports the immediate cause, and this type adds information
/// from the rest of the cluster, such as the state of dependencies and workers.
struct TaskExplainer: Sendable {
    let node: NodeContext

    func explainTaskState(_ inspection: TaskInspection, snapshot task: TaskSnapshot, owner: NodeName) async
        -> Explanation
    {
        let (due, queue, type) = (task.dueAt, task.spec.queue, task.spec.type)
        switch inspection.cause {
        case .ended:
            let webhook = task.webhookTaskID.map {
                " Task \($0) delivers its webhook to \(task.spec.callbackURL ?? "")."
            }
            return Explanation(
                reason: .ended, detail: "The task has finished with status \(task.status.name).\(webhook ?? "")")
        case .running where task.visibleAt != nil:
            return Explanation(
                reason: .running,
                detail: "In flight to an SQS consumer. Unless the message is deleted, it is visible again "
                    + "\(MessageText.timeUntil(task.visibleAt, from: node.timestamp)).", until: task.visibleAt)
        case .running:
            let link = await missingLinkWarning(from: owner, to: task.worker).map { " However, \($0)." } ?? ""
            return Explanation(reason: .running, detail: "Running on \(task.worker?.rawValue ?? "a node").\(link)")
        case .granted:
            return Explanation(
                reason: .granted,
                detail: "Leased to \(task.worker?.rawValue ?? "a node"), which has not yet confirmed the start.")
        case .notDue:
            let state = inspection.record.isSleeping ? "Sleeping, and scheduled to resume" : "Scheduled to start"
            return Explanation(
                reason: .notDue, detail: "\(state) \(MessageText.timeUntil(due, from: node.timestamp)).",
                until: due)
        case .retryBackoff:
            let error = task.failure.map { " (\(ErrorCause(of: $0).summaryLine))" } ?? ""
            return Explanation(
                reason: .retryBackoff,
                detail:
                    "The last attempt failed\(error). Next retry \(MessageText.timeUntil(due, from: node.timestamp)).",
                until: due
            )
        case .dependencies:
            if inspection.record.isClaimingKey, let claim = task.spec.keyClaim {
                return await node.blockerFinder.explainClaim(claim, ofTask: task.id)
            }
            var explanation = await node.blockerFinder.explainDependencies(of: inspection.record, snapshot: task)
            explanation.until = inspection.record.isSuspended ? due : nil
            explanation.waitsFor = inspection.record.pendingParents
            return explanation
        case .order(let count):
            return await node.blockerFinder.explainOrderingKeyWait(inspection, earlierTaskCount: count, at: owner)
        case .fence(let until):
            return Explanation(
                reason: .fenced,
                detail: "\(owner) took over the task in a failover, and is waiting until no other node can start it.",
                until: until.map { timestamp(of: $0) })
        case .queuePaused:
            return limitExplanation(
                .queuePaused, detail: "Queue \"\(displayName(ofQueue: queue))\" is paused. Resume it to run the task.",
                queue: queue)
        case .queueLimited(let shortage):
            return await explainLimit(shortage, ofQueue: queue, fairnessKey: task.spec.fairnessKey)
        case .keyLimited(let isRateLimit): return explainKeyLimit(of: task.spec, isRateLimit: isRateLimit)
        case .breakerOpen(let state): return explainCircuitBreaker(state, ofTaskType: type, at: owner)
        case .typeLimited:
            let maximum = node.settings?.typeSettings(named: type).concurrency ?? 0
            return limitExplanation(
                .typeLimit,
                detail:
                    "Type \"\(type)\" is at its concurrency limit of \(MessageText.formatCount(maximum, "task")) on \(owner).",
                taskType: type, limitValue: Double(maximum))
        case .ownerPaused:
            let reason = inspection.notReadyReason.map { ": \($0)" } ?? ""
            return Explanation(
                reason: .ownerPaused, detail: "The task's owner, \(owner), cannot start tasks right now\(reason).")
        case .awaitingIsolation, .behind, .next:
            return await explainReadyTaskWait(inspection.cause, of: task, owner: owner)
        }
    }

    private func displayName(ofQueue queue: String) -> String {
        node.settings?.queueSettings(named: queue).sqs?.name ?? queue
    }

    private func timestamp(of instant: Instant) -> Timestamp {
        Timestamp(milliseconds: node.timestamp.milliseconds + (instant - node.now).milliseconds)
    }

    private func explainReadyTaskWait(_ cause: WaitCause, of task: TaskSnapshot, owner: NodeName) async -> Explanation {
        let (queue, type) = (task.spec.queue, task.spec.type)
        if node.settings?.isSQSTaskType(type) == true {
            return explainWaitForWorker(
                availabilityText: "Waiting for an SQS consumer to receive the message.",
                tasksAhead: await tasksAhead(of: task, owner: owner))
        }
        if let detail = await messageIfDeclaredButNeverServed(taskType: type) {
            return Explanation(reason: .next, detail: detail, ahead: 0)
        }
        if await !anyNodeHasHandler(forTaskType: type) {
            guard node.capabilities.taskTypesOfWorkers.contains(type) else {
                return Explanation(reason: .noHandler, detail: "No reachable node has a handler for type \"\(type)\".")
            }
            return explainWaitForWorker(
                availabilityText: await describeWorkerAvailability(for: task),
                tasksAhead: await tasksAhead(of: task, owner: owner))
        }
        if node.queuesServedByNodes?.contains(queue) == false, !TaskSpec.typesRunInAnyQueue.contains(type) {
            return Explanation(
                reason: .noHandler, detail: "No live node serves queue \"\(queue)\". Add it to a node's --queues.")
        }
        switch cause {
        case .behind(let count, let isMore):
            return Explanation(
                reason: .behind,
                detail:
                    "Queued behind \(isMore ? "at least " : "")\(MessageText.formatCount(count, "task")) on \(owner), "
                    + "in order of priority, age and fairness key.", ahead: count)
        case .awaitingIsolation:
            return Explanation(
                reason: .isolated,
                detail: "The task was interrupted \(task.interruptions) times and may be crashing its nodes, so it "
                    + "starts only when nothing else is running on \(owner).", ahead: 0)
        default:
            return Explanation(reason: .next, detail: "Next in line on \(owner), waiting for a free slot.", ahead: 0)
        }
    }

    private func anyNodeHasHandler(forTaskType type: String) async -> Bool {
        if node.attempts.taskTypes.contains(type) { return true }
        return await node.fanOut.collectStatuses().nodeSlots.contains { $0.taskTypes.contains(type) }
    }

    /// Counts the ready tasks that workers would lease before `task`. Workers choose among the ready tasks of all
    /// owners, so every owner is queried.
    private func tasksAhead(of task: TaskSnapshot, owner: NodeName) async -> OfferBook.TasksAhead {
        let owners = Set(node.view?.ledgers.map(\.primary.name) ?? [])
        let offersRequest = WorkerLeaseRequest(
            worker: node.name, leaseMilliseconds: 0, taskTypes: [task.spec.type], offerLimit: Limits.offers.upperBound)
        let responses = await concurrentMap(owners.indexSorted()) { [self] owner in
            let response = await node.rpc.call(.acquireLeases, offersRequest, at: owner, within: .seconds(2))
            return (owner, node.valueOrLogError(response, at: .request, effect: Self.incompleteExplanation)?.offers)
        }
        var book = OfferBook(at: node.name)
        book.setOwners(owners, queueWeights: await node.workerRequests.queueWeights)
        for (owner, offers) in responses {
            book.applyPollResult(offers, fromOwner: owner, at: node.now)
        }
        return book.tasksAhead(of: task.id, ownedBy: owner)
    }

    static let incompleteExplanation = "the explanation of why a task is waiting omits some details"

    private func describeWorkerAvailability(for task: TaskSnapshot) async -> String {
        let (type, queue) = (task.spec.type, task.spec.queue)
        let workers = await node.fanOut.collectStatuses().externalWorkers.filter { worker in
            worker.state == .alive && worker.serves(taskType: type)
        }
        guard !workers.isEmpty else { return "No worker is running for type \"\(type)\". Start one." }
        let matching = workers.filter { $0.serves(TaskKind(queue: queue, type: type)) }
        guard !matching.isEmpty else { return "No worker for type \"\(type)\" serves queue \"\(queue)\"." }
        let slots = matching.reduce(0) { $0 + ($1.slots ?? 1) }
        guard matching.reduce(0, { $0 + $1.busy }) >= slots else {
            return "Waiting for a worker for type \"\(type)\" to request a task."
        }
        return slots == 1
            ? "The only worker for type \"\(type)\" is busy."
            : "All \(slots) worker slots for type \"\(type)\" are busy."
    }

    private func explainWaitForWorker(availabilityText availability: String, tasksAhead ahead: OfferBook.TasksAhead)
        -> Explanation
    {
        let count = ahead.counts.values.reduce(0, +)
        guard count > 0 else { return Explanation(reason: .next, detail: availability, ahead: 0) }
        let parts = ahead.counts.indexSorted { ($1.value, $0.key) < ($0.value, $1.key) }.map {
            "\($0.value) on \($0.key)"
        }
        return Explanation(
            reason: .behind,
            detail:
                "\(availability) Queued behind \(ahead.isMore ? "at least " : "")\(MessageText.formatCount(count, "task")) "
                + "of the same type (\(parts.joined(separator: ", "))).", ahead: count)
    }

    private func limitExplanation(
        _ reason: Explanation.Reason, detail: String, queue: String? = nil, taskType type: String? = nil,
        limitValue: Double? = nil,
        until: Timestamp? = nil
    ) -> Explanation {
        var blocker = Blocker(.limit, name: reason.rawValue)
        (blocker.queue, blocker.taskType, blocker.value, blocker.runAt) = (queue, type, limitValue, until)
        var explanation = Explanation(reason: reason, detail: detail, until: until)
        explanation.blockers = [blocker]
        return explanation
    }

    private func explainCircuitBreaker(_ state: BreakerState, ofTaskType type: String, at owner: NodeName)
        -> Explanation
    {
        let failures = node.settings?.typeSettings(named: type).breaker?.failures
        let value = failures.map { Double($0) }
        let subject = "The circuit breaker for type \"\(type)\" on \(owner)"
        let cause =
            "after " + (failures.map { MessageText.formatCount($0, "consecutive failure") } ?? "repeated failures")
        switch state {
        case .open(let instant):
            let until = timestamp(of: instant)
            return limitExplanation(
                .breakerOpen,
                detail:
                    "\(subject) is open \(cause). A trial task starts \(MessageText.timeUntil(until, from: node.timestamp)).",
                taskType: type,
                limitValue: value, until: until)
        case .halfOpen:
            return limitExplanation(
                .breakerOpen, detail: "\(subject) is half-open \(cause). It closes if one trial task completes.",
                taskType: type,
                limitValue: value)
        }
    }

    private func explainKeyLimit(of spec: TaskSpec, isRateLimit: Bool) -> Explanation {
        let limits = node.settings?.queueSettings(named: spec.queue).perKey ?? KeyLimits()
        let (rate, concurrency) = (Double(limits.rate ?? 0) / 1000, limits.concurrency ?? 0)
        let state =
            isRateLimit
            ? Self.rateLimitText(perSecond: rate)
            : "at its concurrency limit of \(MessageText.formatCount(concurrency, "task"))"
        return limitExplanation(
            isRateLimit ? .rateLimit : .concurrency,
            detail: "Key \"\(spec.fairnessKey ?? "")\" of queue \"\(displayName(ofQueue: spec.queue))\" is \(state).",
            queue: spec.queue,
            limitValue: isRateLimit ? rate : Double(concurrency))
    }

    private static func rateLimitText(perSecond: Double) -> String {
        let number = perSecond == perSecond.rounded() ? "\(Int(perSecond))" : "\(perSecond)"
        return "rate limited to \(number) \(perSecond == 1 ? "task" : "tasks") per second"
    }

    private func explainLimit(_ shortage: CreditShortage, ofQueue queue: String, fairnessKey: String?) async
        -> Explanation
    {
        let limits = node.settings?.queueSettings(named: queue)
        let rate = limits?.rate.map { Double($0) / 1000 }
        switch shortage {
        case .rate:
            let perSecond = rate ?? 0
            var detail = "Queue \"\(displayName(ofQueue: queue))\" is \(Self.rateLimitText(perSecond: perSecond))."
            let ready =
                await node.reportBuilder.queueSummaries(from: node.fanOut.collectStatuses()).first { $0.name == queue }?
                .depth[
                    .pending] ?? 0
            if perSecond > 0, ready > 0 {
                // The count comes from peers and may be huge, so cap the estimate to keep the conversion to `Int` from
                // trapping.
                let seconds = Int(min(Double(ready) / perSecond, 1e9).rounded(.up))
                detail += " With \(MessageText.formatCount(ready, "task")) ready, this one should start within "
                detail += "\(MessageText.formatDuration(.seconds(seconds)))."
            }
            return limitExplanation(.rateLimit, detail: detail, queue: queue, limitValue: rate)
        case .concurrency:
            let maximum = limits?.concurrency ?? 0
            return limitExplanation(
                .concurrency,
                detail:
                    "Queue \"\(displayName(ofQueue: queue))\" is at its concurrency limit of \(MessageText.formatCount(maximum, "task")).",
                queue: queue, limitValue: Double(maximum))
        case .learning, .noHome:
            var explanation = Explanation(
                reason: .homeUnreachable,
                detail:
                    "The node that enforces the limits of queue \"\(displayName(ofQueue: queue))\" is unreachable or still counting "
                    + "running tasks. The queue resumes when that node is ready.")
            let values: [(Explanation.Reason, Double?)] = [
                (.rateLimit, rate), (.concurrency, limits?.concurrency.map { Double($0) }),
            ]
            for (reason, value) in values where value != nil {
                explanation.blockers += limitExplanation(reason, detail: "", queue: queue, limitValue: value).blockers
            }
            if let fairnessKey, rate == nil, limits?.concurrency == nil {
                explanation.detail =
                    "The node that enforces the limits of key \"\(fairnessKey)\" of queue \"\(displayName(ofQueue: queue))\" "
                    + "is unreachable or still counting running tasks."
            }
            return explanation
        }
    }

    /// Returns the owner's warning that it has no connection to the node that runs the task. Returns nil if the owner
    /// reports no such problem or does not respond.
    private func missingLinkWarning(from owner: NodeName, to executor: NodeName?) async -> String? {
        guard let executor, executor != owner, node.view?.member(executor) != nil else { return nil }
        let response = await node.rpc.call(.status, (), at: owner, within: Limits.statusTimeout)
        let status = node.valueOrLogError(response, at: .request, effect: Self.incompleteExplanation)
        return status?.warnings.first { $0.hasPrefix(MissingLinks.warningPrefix(from: owner, to: executor)) }
    }

    /// Returns an explanation for tasks of a declared type that no worker has served yet. Returns nil for any other
    /// type.
    private func messageIfDeclaredButNeverServed(taskType type: String) async -> String? {
        guard let since = await node.workerRequests.types.declarationTime(ofType: type) else { return nil }
        return
            "No worker has served type \"\(type)\" since it was declared \(MessageText.formatDuration(node.timestamp - since)) ago. Start a worker for it."
    }
}

extension MessageText {
    /// Formats the time until `time`, such as `in 8m`. Returns `now` if `time` is nil or has passed.
    static func timeUntil(_ time: Timestamp?, from now: Timestamp) -> String {
        guard let time, time > now else { return "now" }
        // Rounding down would turn a delay of 14 days into `13d` after a second.
        return "in \(formatDuration(time - now + .milliseconds(999), roundsToNearest: true))"
    }
}
