public import ApusPrimitives

/// Adopts tasks and outcomes that exist only in a stale or orphaned replica.
///
/// A replica is *stale* if it belongs to a former primary or to a node that returns to the cluster. That node offers
/// the current primary the entries that it does not know to be committed. The primary adopts accepted tasks that it
/// never had, and outcomes of tasks that are still unfinished. The stale replica is then deleted, unless it can serve
/// as the next learner. `OrphanedCopy` describes *orphaned* replicas, whose ledger was lost or has a different history
/// by now.
///
/// A ledger does not adopt a task that is older than one it has purged, because it may have purged the offered task
/// too. `Missed.swift` describes the exception.
///
/// An idempotency key must identify one task. A task of a lost ledger may return after its key was bound to another
/// task, although clients were told of both. If the returning task has finished, it is adopted with its outcome. If it
/// is unfinished, it does not run again: a task fails with an error that names the other task, and a workflow is
/// cancelled. A task that a schedule created is left out, because no client was told of it.
extension TaskOwner {
    private func isOfWorkflow(_ event: LedgerEvent, in index: Int) -> Bool {
        if case .acceptedTogether(let steps) = event, steps.first?.spec.group != nil { return true }
        return event.task.flatMap { ledgers[index].primary.state[$0] }?.spec.workflow != nil
    }

    /// What a replica with another history holds and this primary may lack: tasks that nobody here knows are accepted,
    /// outcomes of open tasks are applied. Leases and the rest are not: they meant something to their own primary only.
    ///
    /// A task that is unknown since it was forgotten is not adopted. Where that cannot be told any more nothing is adopted
    /// either: what no primary knows was never answered with 202, so it may be dropped, but never run again. Nor is one whose
    /// key may stand for another task by now, unless it comes from a lost ledger. A ledger that the next view may delete adopts
    /// nothing: that would go with it.
    ///
    /// - Parameters:
    ///   - origin: the ledger in which it was committed, if that is another one, or has another history, and what the wall clock
    ///     says. What has ended there has ended.
    ///   - request: `accepted(request)` follows once what was adopted is committed, `unconfirmed` if it cannot be any more,
    ///     or is not adopted now.
    public mutating func adopt(
        _ tail: [LedgerEntry], into ledger: LedgerID, from origin: (ledger: LedgerID, timestamp: Timestamp)? = nil,
        request: UInt64? = nil, at now: Instant, effects: inout [OwnerEffect]
    ) {
        let isBequest = origin != nil
        guard let index = index(of: ledger) else { return }
        guard !ledgers[index].mayBeDeleted else {
            if let request { effects.append(.unconfirmed(request: request)) }
            return
        }
        // The ends of a workflow's tasks are in order only if all are known.
        if ledgers[index].inheritance != nil, tail.contains(where: { isOfWorkflow($0.event, in: index) }) {
            if let request {
                effects.append(.unconfirmed(request: request))
            } else {
                ledgers[index].postponed.append(tail)
            }
            return
        }
        if isBequest, let request, !tail.allSatisfy({ isDecidedHere($0.event, in: index) }) {
            // The next view may say where.
            return effects.append(.unconfirmed(request: request))
        }
        defer { if let request { ledgers[index].primary.whenCommitted(.accepted(request: request)) } }
        var adopted: Set<TaskID> = []
        var replaced: [(id: TaskID, by: TaskID)] = []
        defer {
            // Last, since an entry behind may tell how one has ended.
            if let origin {
                for (id, other) in replaced {
                    end(id, replacedBy: other, in: index, timestamp: origin.timestamp, into: &effects)
                }
            }
        }
        for entry in tail {
            let known = entry.event.task.flatMap { ledgers[index].primary.state[$0] }
            if isBequest, let id = known?.id, adopted.contains(id), entry.event.isEndWithoutSuccess {
                record(entry.event, in: index, then: .ended(id))
                continue
            }
            if isBequest, let id = known?.id, adopted.contains(id), case .interrupted = entry.event {
                record(entry.event, in: index)
                continue
            }
            switch entry.event {
            case .accepted(let acceptance) where known == nil:
                let other = isBequest ? successor(of: acceptance, at: now) : nil
                guard mayAdopt(acceptance, origin?.ledger, isReplaced: other != nil, in: index, at: now),
                    !acceptance.spec.isEnqueuedByWorkflow
                else { continue }
                if let part = acceptance.spec.workflow, !isOpenWorkflow(part.workflow, in: index) { continue }
                if let other {
                    record(.bound([other]), in: index)
                    replaced.append((acceptance.id, other.task))
                }
                record(entry.event, in: index)
                if isBequest { markBequeathed(acceptance, in: index, at: now) }
                adopted.insert(acceptance.id)
            // Its client sends it again, perhaps to another ledger.
            case .restored: break
            // True at every node.
            case .bound: record(entry.event, in: index)
            case .acceptedTogether(let steps) where isBequest && steps.first?.spec.group != nil:
                adopted.formUnion(adopt(grouped: steps, in: index))
            case .acceptedTogether(let acceptances) where known == nil:
                guard let first = acceptances.first, first.spec.isWorkflow else { continue }
                let other = isBequest ? successor(of: first, at: now) : nil
                guard mayAdopt(first, origin?.ledger, isReplaced: other != nil, in: index, at: now) else { continue }
                if let other {
                    record(.bound([other]), in: index)
                    replaced.append((first.id, other.task))
                }
                acceptTogether(acceptances, in: index)
                if isBequest { markBequeathed(first, in: index, at: now) }
                adopted.formUnion(acceptances.map(\.id))
            case .completed(let id, let token, let result, let executor, let at)
            where known?.status.isFinal == false && known?.run == token.run:
                if let lease = known?.lease, lease.token != token {
                    effects.append(.stop(AttemptID(ledger: ledger, id: id, token: lease.token), at: lease.holder))
                }
                let end = known.map { endTime(of: $0, in: index, at) } ?? at
                if let known { keepSignal(known, in: index, at: now) }
                record(.completed(id, token, result: result, by: executor, at: end), in: index, then: .ended(id))
                adopted.insert(id)
            case .failed(let id, let token, _, _, _) where known?.lease?.token == token:
                record(entry.event, in: index, then: .ended(id))
            case .calledBack(let id, let delivery)
            where isBequest && adopted.contains(id) && known?.owesCallback == true:
                make(delivery, of: id, in: index)
                adopted.insert(delivery.id)
            case .accepted, .leased, .started, .completed, .failed, .rescheduled, .interrupted, .cancelRequested,
                .cancelled, .expired, .duplicateDiscarded, .forgotten, .changed, .retried, .dependencyEnded,
                .acceptedTogether, .workflowFailing, .workflowEnded, .resultMoved, .calledBack, .saved, .amended,
                .suspended, .released:
                break
            }
        }
    }

    /// Steps of groups come after their workflow, part by part: see `OrphanedCopy`.
    private mutating func adopt(grouped steps: [Acceptance], in index: Int) -> [TaskID] {
        guard let root = steps.first?.spec.workflow?.workflow, isOpenWorkflow(root, in: index),
            let known = groupedSteps(steps.map { $0.spec.workflow?.ref ?? "" }, of: root)
        else { return [] }
        let new = zip(steps, known).filter { $0.1 == nil && !ledgers[index].primary.state.has($0.0.id) }.map(\.0)
        if !new.isEmpty { acceptTogether(new, in: index) }
        return new.map(\.id)
    }

    /// What its key stands for by now, as far as this node knows, for at least as long as it would have stood for this task; nil: for
    /// no other one. An earlier one may have had the key before, for as long as that was asked for.
    private func successor(of acceptance: Acceptance, at now: Instant) -> KeyBinding? {
        guard let own = acceptance.binding, let shard = acceptance.spec.homeShard else { return nil }
        var other: KeyBinding?
        for owned in ledgers.indices {
            guard let bound = ledgers[owned].primary.state.keys[own.name] else { continue }
            if bound.task == acceptance.id, ledgers[owned].shards.contains(shard) { return nil }
            if bound.task != acceptance.id, bound.until > now || bound.until >= own.until { other = bound }
        }
        if let until = other?.until { other?.until = max(until, own.until + .milliseconds(1)) }
        return other
    }

    /// - Parameter other: what its client has got instead.
    private mutating func end(
        _ id: TaskID, replacedBy other: TaskID, in index: Int, timestamp: Timestamp, into effects: inout [OwnerEffect]
    ) {
        guard let record = ledgers[index].primary.state[id], !record.status.isFinal else { return }
        guard !record.spec.isWorkflow else {
            _ = end(record, in: index, timestamp: timestamp, into: &effects)
            return
        }
        let failure = TaskFailure(
            type: "replaced",
            message:
                "task \(other) was accepted with the same idempotency key while this task's replicas were unavailable",
            isRetryable: false)
        self.record(.failed(id, .inLostLedger, failure, by: nil, at: timestamp), in: index, then: .ended(id))
    }

    /// Whether it may be what it seems: a task that was accepted, and that nobody else has.
    ///
    /// - Parameter isReplaced: its key stands for another one, so that it will not run.
    private func mayAdopt(
        _ acceptance: Acceptance, _ bequeather: LedgerID?, isReplaced: Bool, in index: Int, at now: Instant
    ) -> Bool {
        // Nobody was told of it.
        if isReplaced, acceptance.spec.firing != nil { return false }
        let state = ledgers[index].primary.state
        let isBequest = bequeather != nil
        // What has forgotten later tasks of its own may never have had this one.
        let isForeign = isBequest && acceptance.id.ledgerTag != TaskID.tag(of: ledgers[index].primary.id)
        // The ledger that has taken it in may be lost as well: then it is offered by the copies of that one.
        if isForeign, let mark = state.keys[acceptance.bequestMark], mark.until > now, mark.heir != bequeather {
            return false
        }
        // What was taken in from another copy is marked, so it is not run again when it comes from a second one.
        let isMissed =
            isBequest && state.mayHaveMissed(acceptance.id, in: ledgers[index].primary.id, at: now)
            && state.keys[acceptance.bequestMark].map { $0.until <= now } ?? true
        guard isForeign || isMissed ? !state.hasForgotten(acceptance.id) : !state.mayHaveForgotten(acceptance.id)
        else { return false }
        // Its own ledger has to take it back, wherever its key is decided about by now.
        return isBequest && !isForeign || isReplaced || isFree(acceptance, isBequest, in: index, at: now)
    }

    /// Whether this ledger is the one that takes in a task of a lost ledger: no other may, since each knows only its own marks.
    private func isDecidedHere(_ event: LedgerEvent, in index: Int) -> Bool {
        if event.task?.ledgerTag == TaskID.tag(of: ledgers[index].primary.id) { return true }
        let first: Acceptance? =
            switch event {
            case .accepted(let acceptance): acceptance
            case .acceptedTogether(let acceptances) where acceptances.first?.spec.group == nil: acceptances.first
            default: nil
            }
        guard let shard = first.map({ OrphanedCopy.shard(of: $0.id, $0.spec) }) else { return true }
        return ledgers[index].shards.contains(shard) && ledgers[index].handover?.isFrozen(shard) != true
    }

    private mutating func markBequeathed(_ acceptance: Acceptance, in index: Int, at now: Instant) {
        let name = acceptance.bequestMark
        let heir = UInt64(ledgers[index].primary.id.rawValue)
        // The later binding counts, whatever the clock of the node says that made the one before.
        let earlier = ledgers[index].primary.state.keys[name].map { $0.until + .milliseconds(1) }
        let binding = KeyBinding(
            name: name, body: BodyDigest(high: heir, low: 0), task: acceptance.id,
            until: max(now + Limits.bequestMemory, earlier ?? now))
        record(.bound([binding]), in: index)
    }

    /// What had to wait until all that was inherited is known.
    mutating func adoptPostponed(in index: Int, at now: Instant, into effects: inout [OwnerEffect]) {
        guard ledgers[index].inheritance == nil, !ledgers[index].postponed.isEmpty else { return }
        let tails = ledgers[index].postponed
        ledgers[index].postponed = []
        for tail in tails { adopt(tail, into: ledgers[index].primary.id, at: now, effects: &effects) }
    }
}

extension Acceptance {
    fileprivate var bequestMark: KeyName { OrphanedCopy.mark(of: id, in: OrphanedCopy.shard(of: id, spec)) }
}

extension KeyBinding {
    /// Of an orphaned copy's mark: the ledger that has taken the task in.
    fileprivate var heir: LedgerID { LedgerID(UInt32(truncatingIfNeeded: body.high)) }
}

extension Limits {
    /// How long it is remembered that a task was taken in from a ledger that is none any more.
    static let bequestMemory = Duration.seconds(30 * 86_400)
}
