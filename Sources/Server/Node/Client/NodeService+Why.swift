import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Explains why a task is not running. The owner reports the cause; the node that serves the request adds what only the whole
/// cluster knows, such as the state of dependencies and workers.
extension NodeService {
    func explain(_ inspection: Inspection, _ task: TaskSnapshot, _ owner: NodeName) async -> Explanation {
        let (due, queue, type) = (task.dueAt, task.spec.queue, task.spec.type)
        switch inspection.cause {
        case .ended:
            let webhook = task.deliveryID.map { " Task \($0) delivers its webhook to \(task.spec.callbackURL ?? "")." }
            return Explanation(
                reason: .ended, detail: "The task has finished with status \(task.status.name).\(webhook ?? "")")
        case .runs:
            let link = await missingLink(from: owner, to: task.worker).map { " However, \($0)." } ?? ""
            return Explanation(reason: .running, detail: "Running on \(task.worker?.rawValue ?? "a node").\(link)")
        case .granted:
            return Explanation(
                reason: .granted,
                detail: "Leased to \(task.worker?.rawValue ?? "a node"), which has not yet confirmed the start.")
        case .notDue:
            return Explanation(reason: .notDue, detail: "Scheduled to start \(timeUntil(due)).", until: due)
        case .retryRest:
            let error = task.failure.map { " (\(ErrorCause(of: $0).sentence))" } ?? ""
            return Explanation(
                reason: .retryRest, detail: "The last attempt failed\(error). Next retry \(timeUntil(due)).", until: due
            )
        case .dependencies:
            var explanation = await explainDependencies(of: inspection.record, task)
            explanation.until = inspection.record.isSuspended ? due : nil
            explanation.waitsFor = inspection.record.openParents
            return explanation
        case .order(let count): return await explainOrder(inspection, behind: count, at: owner)
        case .fence(let until):
            return Explanation(
                reason: .fenced,
                detail: "\(owner) took over the task in a failover, and is waiting until no other node can start it.",
                until: until.map { timestamp(of: $0) })
        case .queuePaused:
            return limit(.queuePaused, "Queue \"\(queue)\" is paused. Resume it to run the task.", queue: queue)
        case .queueLimited(let shortage): return await explainLimit(shortage, of: queue)
        case .breakerOpen(let state): return explainBreaker(state, of: type, at: owner)
        case .typeLimited:
            let most = settings?.type(type).concurrency ?? 0
            return limit(
                .typeLimit,
                "Type \"\(type)\" is at its concurrency limit of \(MessageText.count(most, "task")) on \(owner).",
                type: type, value: Double(most))
        case .ownerPaused:
            let reason = inspection.unreadiness.map { ": \($0)" } ?? ""
            return Explanation(
                reason: .ownerPaused, detail: "The task's owner, \(owner), cannot start tasks right now\(reason).")
        case .solitude, .behind, .next: return await explainReady(inspection.cause, task, owner)
        }
    }

    /// `in 8m`, or `now` if the time has passed.
    func timeUntil(_ time: Timestamp?) -> String {
        guard let time, time > node.timestamp else { return "now" }
        return "in \(MessageText.duration(time - node.timestamp + .milliseconds(999)))"
    }

    private func timestamp(of instant: Instant) -> Timestamp {
        Timestamp(milliseconds: node.timestamp.milliseconds + (instant - node.now).milliseconds)
    }

    // MARK: Ready tasks

    private func explainReady(_ cause: WaitCause, _ task: TaskSnapshot, _ owner: NodeName) async -> Explanation {
        let (queue, type) = (task.spec.queue, task.spec.type)
        if let detail = await declaration(of: type) { return Explanation(reason: .next, detail: detail, ahead: 0) }
        if await !isServed(type) {
            guard node.taskTypesOfWorkers.contains(type) else {
                return Explanation(reason: .noHandler, detail: "No reachable node has a handler for type \"\(type)\".")
            }
            return waitingForWorker(await workerAvailability(for: task), await tasksAhead(of: task, owner))
        }
        if node.queuesOfNodes?.contains(queue) == false {
            return Explanation(
                reason: .noHandler, detail: "No live node serves queue \"\(queue)\". Add it to a node's --queues.")
        }
        switch cause {
        case .behind(let count, let isMore):
            return Explanation(
                reason: .behind,
                detail: "Queued behind \(isMore ? "at least " : "")\(MessageText.count(count, "task")) on \(owner), "
                    + "in order of priority, age and fairness key.", ahead: count)
        case .solitude:
            return Explanation(
                reason: .solitude,
                detail: "The task was interrupted \(task.interruptions) times and may be crashing its nodes, so it "
                    + "starts only when nothing else is running on \(owner).", ahead: 0)
        default:
            return Explanation(reason: .next, detail: "Next in line on \(owner), waiting for a free slot.", ahead: 0)
        }
    }

    private func isServed(_ type: String) async -> Bool {
        if actors.slots.taskTypes.contains(type) { return true }
        return await workers().contains { $0.taskTypes.contains(type) }
    }

    /// Workers take the best task among all owners, so every owner is asked what it would offer.
    private func tasksAhead(of task: TaskSnapshot, _ owner: NodeName) async -> OfferBook.Ahead {
        let owners = Set(node.view?.ledgers.map(\.primary.name) ?? [])
        let visit = WorkerVisit(
            worker: node.name, silence: 0, taskTypes: [task.spec.type], offers: Limits.offers.upperBound)
        let answers = await together(owners.sorted()) { [self] owner in
            let answer = await node.call(.visit, visit, at: owner, within: .seconds(2))
            return (owner, node.value(of: answer, at: .question, Self.incompleteExplanation)?.offers)
        }
        var book = OfferBook(at: node.name)
        book.setOwners(owners, shares: await actors.desk.shares)
        for (owner, offers) in answers {
            book.heard(offers, hasAnswered: true, from: owner, at: node.now)
        }
        return book.ahead(of: task.id, from: owner)
    }

    static let incompleteExplanation = "the explanation of why a task is waiting omits some details"

    private func workerAvailability(for task: TaskSnapshot) async -> String {
        let (type, queue) = (task.spec.type, task.spec.queue)
        let workers = await workforce().workers.filter { worker in
            worker.state == .alive && (worker.taskTypes.contains(type) || worker.hasMoreTypes)
        }
        guard !workers.isEmpty else { return "No worker is running for type \"\(type)\". Start one." }
        let fitting = workers.filter { $0.serves(TaskKind(queue: queue, type: type)) }
        guard !fitting.isEmpty else { return "No worker for type \"\(type)\" serves queue \"\(queue)\"." }
        let slots = fitting.reduce(0) { $0 + ($1.slots ?? 1) }
        guard fitting.reduce(0, { $0 + $1.busy }) >= slots else {
            return "Waiting for a worker for type \"\(type)\" to request a task."
        }
        return slots == 1
            ? "The only worker for type \"\(type)\" is busy."
            : "All \(slots) worker slots for type \"\(type)\" are busy."
    }

    private func waitingForWorker(_ availability: String, _ ahead: OfferBook.Ahead) -> Explanation {
        let count = ahead.counts.values.reduce(0, +)
        guard count > 0 else { return Explanation(reason: .next, detail: availability, ahead: 0) }
        let parts = ahead.counts.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.map { "\($0.value) on \($0.key)" }
        return Explanation(
            reason: .behind,
            detail:
                "\(availability) Queued behind \(ahead.isMore ? "at least " : "")\(MessageText.count(count, "task")) "
                + "of the same type (\(parts.joined(separator: ", "))).", ahead: count)
    }

    // MARK: Limits

    private func limit(
        _ reason: Explanation.Reason, _ detail: String, queue: String? = nil, type: String? = nil, value: Double? = nil,
        until: Timestamp? = nil
    ) -> Explanation {
        var blocker = Blocker(.limit, name: reason.rawValue)
        (blocker.queue, blocker.taskType, blocker.value, blocker.runAt) = (queue, type, value, until)
        var explanation = Explanation(reason: reason, detail: detail, until: until)
        explanation.blockers = [blocker]
        return explanation
    }

    private func explainBreaker(_ state: BreakerState, of type: String, at owner: NodeName) -> Explanation {
        let failures = settings?.type(type).breaker?.failures
        let value = failures.map { Double($0) }
        let subject = "The circuit breaker for type \"\(type)\" on \(owner)"
        let cause = "after " + (failures.map { MessageText.count($0, "consecutive failure") } ?? "repeated failures")
        switch state {
        case .open(let instant):
            let until = timestamp(of: instant)
            return limit(
                .breakerOpen, "\(subject) is open \(cause). A trial task starts \(timeUntil(until)).", type: type,
                value: value, until: until)
        case .halfOpen:
            return limit(
                .breakerOpen, "\(subject) is half-open \(cause). It closes if one trial task completes.", type: type,
                value: value)
        }
    }

    private func explainLimit(_ shortage: CreditShortage, of queue: String) async -> Explanation {
        let limits = settings?.queue(queue)
        let rate = limits?.rate.map { Double($0) / 1000 }
        switch shortage {
        case .rate:
            let perSecond = rate ?? 0
            let number = perSecond == perSecond.rounded() ? "\(Int(perSecond))" : "\(perSecond)"
            var detail =
                "Queue \"\(queue)\" is rate limited to \(number) \(perSecond == 1 ? "task" : "tasks") per second."
            let ready = await queues().first { $0.name == queue }?.depth[.pending] ?? 0
            if perSecond > 0, ready > 0 {
                // The count comes from peers, so it is capped before the conversion.
                let seconds = Int(min(Double(ready) / perSecond, 1e9).rounded(.up))
                detail += " With \(MessageText.count(ready, "task")) ready, this one should start within "
                detail += "\(MessageText.duration(.seconds(seconds)))."
            }
            return limit(.rateLimit, detail, queue: queue, value: rate)
        case .concurrency:
            let most = limits?.concurrency ?? 0
            return limit(
                .concurrency, "Queue \"\(queue)\" is at its concurrency limit of \(MessageText.count(most, "task")).",
                queue: queue, value: Double(most))
        case .learning, .noHome:
            var explanation = Explanation(
                reason: .homeUnreachable,
                detail: "The node that enforces the limits of queue \"\(queue)\" is unreachable or still counting "
                    + "running tasks. The queue resumes when that node is ready.")
            let values: [(Explanation.Reason, Double?)] = [
                (.rateLimit, rate), (.concurrency, limits?.concurrency.map { Double($0) }),
            ]
            for (reason, value) in values where value != nil {
                explanation.blockers += limit(reason, "", queue: queue, value: value).blockers
            }
            return explanation
        }
    }
}
