import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Changing tasks, running them again, dead letters and histories, anywhere in the cluster: the node that is asked forwards
/// to the owner.
extension NodeService {
    func carryOut(_ wish: TaskChange, for id: TaskID) async throws(Untold) -> TaskChangeOutcome {
        if case .mend = wish, await useNewWords() != nil { throw .unavailable("not all members are known to read it") }
        let task = try await find(id, wait: .zero).get()
        let owner = task.owner ?? node.name
        if let payloads = wish.newPayloads, let part = task.spec.workflow, part.isStep, !task.spec.isOfMessage,
            task.status.isFinal, task.status != .completed
        {
            if let reason = await enableWorkflowRetries() { throw .unavailable(reason) }
            // An owner of Apus 1.2 would run the step alone, so it is asked for the workflow first.
            if await isOlder(owner, than: Limits.vocabularyOfRetryRules),
                case .done = try await carryOut(
                    .mend(payloads.map { NewPayload(ref: part.ref, payload: $0.payload) }), for: part.workflow)
            {
                return .done(try await find(id, wait: .zero).get())
            }
        }
        switch await node.call(.wish, TaskChangeRequest(task: id, wish: wish), at: owner, within: .seconds(5)) {
        case .success(let reply):
            let view = node.view
            let snapshot = reply.record.map {
                TaskSnapshot($0, owner: owner, in: view, at: node.now, timestamp: node.timestamp)
            }
            switch reply.decision {
            case .done where snapshot != nil || wish == .purge: return .done(wish == .purge ? nil : snapshot)
            // The retry of its workflow has removed a step that an undone step had added.
            case .done where task.spec.addedBy != nil && wish.newPayloads != nil: return .done(task)
            case .done, .unsettled:
                throw .unavailable("\(owner) cannot tell yet: ask for the task, and try again if nothing has changed")
            // It was there a moment ago.
            case .unknown: throw .unavailable("it is changing owners: try again")
            case .running, .ended, .notEnded, .completed, .noLetter, .wouldExpire, .full, .inWorkflow, .needsNoAnswer,
                .early, .beyondMending, .noSuchFailure, .compensated, .superseded, .storageFull:
                return .refused(reply.decision, snapshot)
            }
        case .failure(let error) where error.mayHaveArrived:
            throw .unconfirmed("\(owner), which owns it, did not answer in time: it may have been done")
        case .failure(let error):
            throw .unavailable("\(owner), which owns it, cannot be asked (\(error.sentence)): nothing was done")
        }
    }

    func changeDeadLetters(_ sweep: DeadLetterChange) async -> DeadLetterChangeOutcome {
        if !sweep.isPurge, (settings?.vocabulary ?? 0) < Limits.vocabularyOfWaits {
            var workflows = TaskQuery()
            (workflows.isOfWorkflows, workflows.limit) = (true, 1)
            // If this fails, owners count the steps of workflows as left.
            if await !tasks(workflows).tasks.isEmpty { _ = await enableWorkflowRetries() }
        }
        let query = TaskQuery(
            statuses: [.failed], queue: sweep.queue, taskType: sweep.taskType, age: sweep.age, error: sweep.error)
        var request = DeadLetterChangeRequest(isPurge: sweep.isPurge, filter: ListRequest(query, limit: 0))
        request.filter.group = sweep.group
        // No two retries begin in one microsecond by chance.
        if !sweep.isPurge { request.filter.retry = UInt64(clamping: node.scheduler.microsecondsSince1970) }
        let (answers, missing) = await changeAll(
            .sweep, request, isNew: request.filter.isNew, isCommitted: \.isCommitted)
        var outcome = DeadLetterChangeOutcome(
            done: answers.reduce(0) { $0 + Int(clamping: $1.done) },
            left: answers.reduce(0) { $0 + Int(clamping: $1.left) }, missing: missing)
        outcome.rejected = answers.reduce(0) { $0 + Int(clamping: $1.rejected) }
        outcome.retry = request.filter.retry.map { RetryID(number: $0, count: UInt32(clamping: outcome.done)) }
        return outcome
    }

    func cancelAll(_ query: TaskQuery, isTrial: Bool) async -> CancelAllOutcome {
        let (filter, unsure) = await listRequest(query, limit: 0)
        // Nobody knows what these serve, so nobody knows which tasks are meant.
        guard unsure.isEmpty else { return CancelAllOutcome(cancelled: 0, requested: 0, next: nil, missing: unsure) }
        let request = CancelAllRequest(isTrial: isTrial, filter: filter)
        let (answers, missing) = await changeAll(.recall, request, isNew: filter.isNew, isCommitted: \.isCommitted)
        return CancelAllOutcome(
            cancelled: answers.reduce(0) { $0 + Int(clamping: $1.cancelled) },
            requested: answers.reduce(0) { $0 + Int(clamping: $1.requested) },
            // Others may have gone on to older ones: these are cancelled by then, and are not counted again.
            next: answers.compactMap(\.stoppedAt).max(), missing: missing)
    }

    /// Asks all nodes to change what fits of their own.
    ///
    /// - Returns: what they answer, and whose tasks may have been left out.
    private func changeAll<Request, Reply: LedgerAnswer>(
        _ call: Call<Request, Reply>, _ request: Request, isNew: Bool, isCommitted: (Reply) -> Bool
    ) async -> (answers: [Reply], missing: [NodeName]) {
        let (answers, missing) = await callAll(call, request, within: .seconds(10), isNew: isNew)
        let moved = await uncovered(by: answers)
        let unsettled = answers.filter { !isCommitted($0.value) }.map(\.key)
        return (Array(answers.values), Set(missing + moved + unsettled).sorted())
    }

    func letterGroups(_ query: TaskQuery) async -> DeadLetterOverview {
        let request = ListRequest(query, limit: 0)
        let (answers, missing) = await lookEverywhere(.groups, request, within: .seconds(5), isNew: request.isNew)
        return DeadLetterOverview(
            groups: answers.values.reduce(into: DeadLetterGroups()) { $0.add($1.groups) }, missing: missing)
    }

    // MARK: Histories

    func story(of id: TaskID) async throws(Untold) -> TaskStory {
        let (inspection, _, owner) = try await ownersWord(on: id) { await inspect(id, at: $1) }
        let record = inspection.record
        let snapshot = TaskSnapshot(
            record, owner: owner, in: node.view, at: node.now, timestamp: node.timestamp)
        var explanation = await explain(inspection, snapshot, owner)
        explanation.waiting = await waitReason(inspection.cause, of: snapshot)
        return TaskStory(
            task: snapshot, transitions: record.transitions(acceptedBy: inspection.accepter),
            cut: Int(record.history.cut), explanation: explanation)
    }

    /// The history comes from its owner; what does not change, and the result, with the task itself.
    func task(_ id: TaskID, at time: Timestamp) async throws(Untold) -> EarlierLookup {
        let (inspection, present, _) = try await ownersWord(on: id) { await inspect(id, at: $1) }
        let (now, wallClock) = (node.now, node.timestamp.milliseconds)
        let then = inspection.record.state(at: time) {
            Timestamp(milliseconds: wallClock + ($0 - now).milliseconds)
        }
        switch then {
        case .found(let state): return .found(present.as(state))
        case .notAccepted: return .notAccepted(at: id.createdAt)
        case .notKept(let since): return .notKept(since: since)
        }
    }

    private func inspect(_ id: TaskID, at owner: NodeName) async -> Inspection? {
        node.value(
            of: await node.call(.inspect, id, at: owner, within: .seconds(2)), at: .question,
            "why a task waits is not told in full") ?? nil
    }

    private func explain(_ inspection: Inspection, _ task: TaskSnapshot, _ owner: NodeName) async -> Explanation {
        let due = task.dueAt
        switch inspection.cause {
        case .ended:
            let told = task.deliveryID.map { "; \(task.spec.callbackURL ?? "") is told by task \($0)" } ?? ""
            return Explanation(reason: .ended, detail: "it is \(task.status.name): it does not run any more\(told)")
        case .runs:
            let cut = await missingLink(from: owner, to: task.worker).map { "; \($0)" } ?? ""
            return Explanation(reason: .running, detail: "it runs at \(task.worker?.rawValue ?? "some node")\(cut)")
        case .granted:
            return Explanation(
                reason: .granted,
                detail: "\(task.worker?.rawValue ?? "a node") was given it, and has not said yet that it has begun")
        case .notDue:
            return Explanation(reason: .notDue, detail: "it is not due yet: it may start at run_at", until: due)
        case .retryRest:
            return Explanation(
                reason: .retryRest,
                detail:
                    "its last attempt failed (\(task.failure?.type ?? "unknown")): it rests until the next, at run_at",
                until: due)
        case .dependencies:
            let record = inspection.record
            return Explanation(
                reason: .dependencies, detail: "it waits for \(record.hold)", until: record.isSuspended ? due : nil,
                waitsFor: record.openParents)
        case .order(let count):
            let what =
                inspection.record.spec.firing.map { "of the schedule \($0.schedule)" }
                ?? "with the same \(task.spec.unique == nil ? "ordering" : "unique") key"
            return Explanation(
                reason: .order, detail: "\(count == 1 ? "1 task" : "\(count) tasks") \(what) must end first",
                ahead: count)
        case .fence(let until):
            return Explanation(
                reason: .fenced,
                detail: "\(owner) has taken it over, and waits until nobody else can start it any more",
                until: until.map { end in
                    Timestamp(milliseconds: node.timestamp.milliseconds + (end - node.now).milliseconds)
                })
        case .queuePaused:
            return Explanation(
                reason: .queuePaused,
                detail: "its queue \"\(task.spec.queue)\" is paused: nothing of it starts until somebody resumes it")
        case .queueLimited(let shortage):
            return await limited(shortage, task.spec.queue)
        case .breakerOpen(let state): return broken(state, task.spec.type, owner)
        case .typeLimited:
            let limit = settings?.type(task.spec.type).concurrency ?? 0
            return Explanation(
                reason: .typeLimit,
                detail:
                    "\(limit) tasks of the type \"\(task.spec.type)\" that \(owner) owns may run at the same time, and do"
            )
        case .ownerPaused:
            return Explanation(
                reason: .ownerPaused,
                detail: inspection.unreadiness ?? "\(owner), which owns it, may start nothing at the moment")
        case .solitude, .behind, .next: break
        }
        if let detail = await declaration(of: task.spec.type) {
            return Explanation(reason: .next, detail: detail, ahead: 0)
        }
        if node.taskTypesOfWorkers.contains(task.spec.type), await !isServed(task.spec.type) {
            return waitingForWorker(task, await whoServes(task), await tasksAhead(of: task, owner))
        }
        if await !isServed(task.spec.type) {
            return Explanation(
                reason: .noHandler, detail: "no node that answers has a handler for the type \"\(task.spec.type)\"")
        }
        if node.queuesOfNodes?.contains(task.spec.queue) == false {
            return Explanation(
                reason: .noHandler,
                detail: "no living node takes its queue \"\(task.spec.queue)\": start one with it in --queues")
        }
        switch inspection.cause {
        case .behind(let count, let isMore):
            let number = "\(count)" + (isMore ? " or more" : "")
            let many = count == 1 ? "1 task of \(owner) comes" : "\(number) tasks of \(owner) come"
            return Explanation(
                reason: .behind, detail: "\(many) first: with more priority, longer waiting, or since it is their turn",
                ahead: count)
        case .solitude:
            return Explanation(
                reason: .solitude,
                detail:
                    "it was interrupted \(task.interruptions) times, and may be what took its nodes down: it starts "
                    + "at \(owner) when nothing else runs there", ahead: 0)
        default:
            return Explanation(
                reason: .next, detail: "it is the next of \(owner): it starts as soon as a slot is free", ahead: 0)
        }
    }

    /// Workers take the best of all owners, so all are asked what they would give.
    private func tasksAhead(of task: TaskSnapshot, _ owner: NodeName) async -> OfferBook.Ahead {
        let owners = Set(node.view?.ledgers.map(\.primary.name) ?? [])
        let visit = WorkerVisit(
            worker: node.name, silence: 0, taskTypes: [task.spec.type], offers: Limits.offers.upperBound)
        let answers = await together(owners.sorted()) { [self] owner in
            let answer = await node.call(.visit, visit, at: owner, within: .seconds(2))
            return (owner, node.value(of: answer, at: .question, "why a task waits is not told in full")?.offers)
        }
        var book = OfferBook(at: node.name)
        book.setOwners(owners, shares: await actors.desk.shares)
        for (owner, offers) in answers {
            book.heard(offers, hasAnswered: true, from: owner, at: node.now)
        }
        return book.ahead(of: task.id, from: owner)
    }

    /// Why no worker takes it, as far as the workers are the reason.
    private func whoServes(_ task: TaskSnapshot) async -> String {
        let (type, queue) = (task.spec.type, task.spec.queue)
        let workers = await workforce().workers.filter { worker in
            worker.state == .alive && (worker.taskTypes.contains(type) || worker.hasMoreTypes)
        }
        guard !workers.isEmpty else { return "no worker that serves \"\(type)\" asks for tasks: start one" }
        let fitting = workers.filter { $0.serves(TaskKind(queue: queue, type: type)) }
        guard !fitting.isEmpty else {
            return "the workers that serve \"\(type)\" take nothing of the queue \"\(queue)\""
        }
        let slots = fitting.reduce(0) { $0 + ($1.slots ?? 1) }
        guard fitting.reduce(0, { $0 + $1.busy }) >= slots else {
            return "it waits for a worker that serves \"\(type)\" and asks for a task"
        }
        return slots == 1
            ? "the only worker that serves \"\(type)\" is busy"
            : "the workers that serve \"\(type)\" are busy, with all of their \(slots) slots"
    }

    private func waitingForWorker(_ task: TaskSnapshot, _ waits: String, _ ahead: OfferBook.Ahead) -> Explanation {
        let count = ahead.counts.values.reduce(0, +)
        guard count > 0 else { return Explanation(reason: .next, detail: waits, ahead: 0) }
        let parts = ahead.counts.sorted { ($1.value, $0.key) < ($0.value, $1.key) }.map { "\($0.value) of \($0.key)" }
        return Explanation(
            reason: .behind,
            detail: "\(waits); \(count)\(ahead.isMore ? " or more" : "") \(count == 1 ? "task" : "tasks") of its type "
                + "\(count == 1 && !ahead.isMore ? "comes" : "come") first: \(parts.joined(separator: ", "))",
            ahead: count)
    }

    private func broken(_ state: BreakerState, _ type: String, _ owner: NodeName) -> Explanation {
        switch state {
        case .open(let until):
            Explanation(
                reason: .breakerOpen,
                detail: "tasks of the type \"\(type)\" have failed in a row at \(owner): none begins until then",
                until: Timestamp(milliseconds: node.timestamp.milliseconds + (until - node.now).milliseconds))
        case .halfOpen:
            Explanation(
                reason: .breakerOpen,
                detail:
                    "tasks of the type \"\(type)\" have failed in a row at \(owner): one is tried, and if it completes the "
                    + "others follow")
        }
    }

    private func limited(_ shortage: CreditShortage, _ queue: String) async -> Explanation {
        let set = settings?.queue(queue)
        switch shortage {
        case .rate:
            let rate = Double(set?.rate ?? 0) / 1000
            let ready = await queues().first { $0.name == queue }?.depth[.pending] ?? 0
            let turn =
                rate > 0 && ready > 0
                ? "; \(ready) wait, so its turn comes within \(Int((Double(ready) / rate).rounded(.up))) s" : ""
            return Explanation(
                reason: .rateLimit,
                detail: "its queue \"\(queue)\" starts \(rate) tasks a second in the whole cluster\(turn)")
        case .concurrency:
            return Explanation(
                reason: .concurrency,
                detail: "as many tasks of its queue \"\(queue)\" run in the cluster as may: \(set?.concurrency ?? 0)")
        case .learning, .noHome:
            return Explanation(
                reason: .homeUnreachable,
                detail:
                    "the node that counts the starts of its queue \"\(queue)\" cannot be asked, or does not know yet what "
                    + "the others run: nothing of the queue starts until it does")
        }
    }

    private func isServed(_ type: String) async -> Bool {
        if actors.slots.taskTypes.contains(type) { return true }
        return await workers().contains { $0.taskTypes.contains(type) }
    }
}

extension TaskChange {
    /// Nil unless this is a retry.
    fileprivate var newPayloads: [NewPayload]? {
        switch self {
        case .retry: []
        case .mend(let payloads): payloads
        case .change, .purge, .answer: nil
        }
    }
}

extension TaskSnapshot {
    /// The same task in an earlier state.
    fileprivate func `as`(_ state: EarlierState) -> TaskSnapshot {
        let isLast = state.status == status && state.run == run && state.finishedAt == finishedAt
        var earlier = TaskSnapshot(
            id: id, spec: spec, status: state.status, owner: nil, attempt: state.attempt, run: state.run,
            interruptions: state.interruptions, worker: state.worker, createdAt: createdAt,
            startedAt: state.startedAt, finishedAt: state.finishedAt, dueAt: state.due,
            result: isLast ? result : nil, failure: state.failure, isCancelRequested: state.isCancelRequested,
            duplicatesDiscarded: isLast ? duplicatesDiscarded : 0)
        earlier.spec.priority = state.priority
        return earlier
    }
}
