import ApusPrimitives

@testable import ApusTaskLedger

/// What tests look at inside of an owner.
extension TaskOwner {
    func committed(of ledger: LedgerID) -> UInt64? { index(of: ledger).map { ledgers[$0].primary.committed } }

    /// What is derived from the states of tasks, counted anew; a sentence about the first thing that differs.
    func derivedFault() -> String? {
        var pending = 0
        for owned in ledgers {
            let state = owned.primary.state
            var depth: [String: [Int]] = [:]
            var (open, cost) = (0, 0)
            var queued: [String: Int] = [:]
            var leased: [TaskID] = []
            for record in state.tasks {
                if !record.spec.isWorkflow {
                    depth[record.spec.queue, default: Array(repeating: 0, count: TaskStatus.allCases.count)][
                        Int(record.status.rawValue)] += 1
                }
                cost += record.cost
                if !record.status.isFinal { open += 1 }
                if owned.inheritance?.isAhead(record) == true {
                    if leases.revoked[record.id] != nil { return "\(record.id) rests before it was reached" }
                } else if record.status == .pending {
                    if leases.revoked[record.id] == nil { queued[record.spec.queue, default: 0] += 1 }
                } else if leases.revoked[record.id] != nil, !record.status.isFinal {
                    return "\(record.id) rests as \(record.status)"
                }
                if record.status == .processing { leased.append(record.id) }
                if (record.lease != nil) != (record.status == .processing) {
                    return "\(record.id) has a lease as \(record.status)"
                }
                if record.status != .blocked, (record.due != nil) != (record.status == .scheduled) {
                    return "\(record.id) is due as \(record.status)"
                }
            }
            if queued != owned.readyOf {
                return "the ready queue has \(owned.readyOf) of \(owned.primary.id), counted \(queued)"
            }
            if let fault = outcomeFault(in: owned) ?? alarmFault(in: owned) { return fault }
            if owned.restsUntil == nil { pending += queued.values.reduce(0, +) }
            if depth != state.depth { return "depth of \(owned.primary.id) is \(state.depth), counted \(depth)" }
            if open != state.openCount {
                return "openCount of \(owned.primary.id) is \(state.openCount), counted \(open)"
            }
            if cost != state.cost { return "cost of \(owned.primary.id) is \(state.cost), counted \(cost)" }
            if leased.sorted() != state.leased { return "leased of \(owned.primary.id) is \(state.leased)" }
        }
        if pending != readyCount { return "readyCount is \(readyCount), counted \(pending)" }
        if let fault = readyFault() ?? gateFault() { return fault }
        for attempt in leases.doubtful.values where lease(of: attempt) == nil {
            return "a doubt about \(attempt.id) has no lease"
        }
        return slots.reserved < 0 ? "\(slots.reserved) slots are reserved" : nil
    }

    /// Whatever has ended can be forgotten in its turn; and what waits for a workflow waits for one that needs it.
    private func outcomeFault(in owned: Owned) -> String? {
        let letters = owned.unwrittenLetters.union(owned.archivedLetters.map(\.id))
        let known = Set(owned.letters.map(\.id))
        guard letters.isSubset(of: known) else { return "\(letters.subtracting(known)) are no dead letters" }
        var kept = Set(owned.unwritten).union(owned.archived).union(letters)
        kept.formUnion(owned.leaving.joined())
        kept.formUnion(owned.primary.state.sortedIDs.filter(owned.mendable.has))
        for (root, steps) in owned.apart {
            guard let index = index(of: owned.primary.id),
                mayBeMended(root, in: index)
                    || steps.allSatisfy({ owned.primary.state[$0].map { isHeldByWorkflow($0, in: index) } == true })
            else {
                return "steps of \(root) stay apart, and it does not need them"
            }
            kept.formUnion(steps)
        }
        let lost = owned.primary.state.tasks.first { record in
            record.status.isFinal && owned.inheritance?.isAhead(record) != true && !kept.contains(record.id)
        }
        return lost.map { "\($0.id) is \($0.status), and stays for ever" }
    }

    /// Each alarm has a reason that is still there.
    private func alarmFault(in owned: Owned) -> String? {
        let alarms = Set(owned.alarms.map { "\($0.id) \($0.at)" })
        if alarms.count != owned.alarms.count { return "an alarm is set twice" }
        // Also of tasks that are forgotten meanwhile.
        var reasons = Set(leases.revoked.map { "\($0.key) \($0.value)" })
        for record in owned.primary.state.tasks where owned.inheritance?.isAhead(record) != true {
            var times = [leases.workers[record.id]?.alarm]
            if !record.status.isFinal { times += [record.expires, record.status == .scheduled ? record.due : nil] }
            times += [record.patienceEnd, record.lacksExpiry ? record.enqueuedAt : nil]
            for time in times.compactMap(\.self) { reasons.insert("\(record.id) \(time)") }
        }
        return alarms.subtracting(reasons).min().map { "nothing is to be seen of \($0)" }
    }

    /// The ready queue holds the tasks that are ready, and none of them has lapsed when its turn comes.
    private func readyFault() -> String? {
        let queued = ledgers.reduce(0) { $0 + $1.readyOf.values.reduce(0, +) }
        if queued != ready.count { return "the ready queue says that it has \(ready.count) tasks, counted \(queued)" }
        var rest = ready
        for type in gates.byType.keys { rest.setClosed(false, type) }
        var count = 0
        while let item = rest.popHead() {
            guard live(item) != nil else { return "\(item.id) has lapsed, and has a turn" }
            count += 1
        }
        while let item = rest.popOther(in: [], where: { _ in true }) {
            guard live(item) != nil else { return "\(item.id) has lapsed, and has a turn elsewhere" }
            count += 1
        }
        return count == readyCount ? nil : "the ready queue has \(count) tasks, counted \(readyCount)"
    }

    /// Types with limits know what runs of them.
    private func gateFault() -> String? {
        for (type, gate) in gates.byType {
            var running: [TaskID: LedgerID] = [:]
            for owned in ledgers {
                for record in owned.primary.state.tasks where record.status == .processing && record.spec.type == type {
                    running[record.id] = owned.primary.id
                }
            }
            if running != gate.running { return "\(gate.running.count) tasks of \(type) run, counted \(running.count)" }
        }
        return nil
    }

    /// What should not be left when nothing goes on any more; a sentence about the first thing that is.
    func leftover(copies: Int) -> String? {
        if !leases.doubtful.isEmpty { return "doubts about \(leases.doubtful.keys.sorted())" }
        if readyCount != 0 { return "\(readyCount) tasks are ready" }
        if slots.reserved != 0 { return "\(slots.reserved) slots are reserved" }
        if restingCount != 0 { return "\(restingCount) tasks rest" }
        if let solitary = slots.solitary { return "\(solitary) holds all slots" }
        for owned in ledgers {
            if let fault = owned.primary.leftover(copies: copies) { return "\(owned.primary.id): \(fault)" }
        }
        return nil
    }
}

extension LedgerPrimary {
    func leftover(copies: Int) -> String? {
        if committed != copy.last.sequence { return "committed up to \(committed) of \(copy.last.sequence)" }
        if let follower = followers.first(where: { !$0.isBackup }) { return "\(follower.holder) is still learning" }
        if followers.count + 1 < copies { return "\(followers.count) backups" }
        if let follower = followers.first(where: { $0.acknowledged != copy.last.sequence }) {
            return "\(follower.holder) has acknowledged \(follower.acknowledged) of \(copy.last.sequence)"
        }
        return nil
    }
}

// Tables that are not about the journal: whatever is appended is durable at once.

extension LedgerPrimary {
    mutating func commitAtOnce() -> [Action] {
        _ = takeUnwritten()
        madeDurable(upTo: copy.last.sequence)
        return takeCommitted()
    }
}

extension TaskOwner {
    mutating func collectAtOnce(into effects: inout [OwnerEffect]) {
        _ = takeUnwritten()
        madeDurable(awaitingDurability)
        collect(into: &effects)
    }
}

extension Replica {
    mutating func handle(_ request: AppendRequest) -> ReplicaReply {
        var records: [JournalRecord] = []
        return handle(request, into: &records)
    }

    mutating func handle(_ request: CopyRequest) -> ReplicaReply {
        var records: [JournalRecord] = []
        return handle(request, into: &records)
    }

    mutating func seal(_ term: Term) {
        var records: [JournalRecord] = []
        seal(term, into: &records)
    }
}
