import ApusPrimitives

@testable import ApusTaskLedger

/// The invariants that the simulation checks.
extension LedgerSimulation {
    func recordViolation(_ text: String?) {
        if violation == nil, let text { violation = text }
    }

    /// Checks that no two primaries commit different entries at the same position, and that each term has only one
    /// primary.
    func observeCommits(_ node: Int) {
        for ledger in nodes[node].owner.ownedLedgers {
            guard let copy = nodes[node].owner.ledgerCopy(of: ledger),
                let committed = nodes[node].owner.committedSequence(of: ledger),
                let term = nodes[node].owner.term(of: ledger)
            else { continue }
            recordViolation(
                oracle.recordCommits(
                    copy, upTo: committed, by: LedgerOracle.LedgerTerm(ledger: ledger, term: term), nodes[node].id))
        }
    }

    /// Checks the invariants that must hold after every step of a node.
    func checkInvariants(_ node: Int) {
        if let fault = nodes[node].owner.firstInvariantViolation() { recordViolation("\(nodes[node].name): \(fault)") }
        checkListedReplicasHaveCommittedEntries()
    }

    /// Checks that each replica listed in the newest view has every committed entry, if the replica's node is up and
    /// still has its disk.
    private func checkListedReplicasHaveCommittedEntries() {
        for ledger in authority.view.ledgers {
            guard let last = oracle.committed[ledger.id]?.last?.position else { continue }
            for replica in ledger.replicas {
                guard let node = index(of: replica.name), nodes[node].isUp, nodes[node].store == replica.store else {
                    continue
                }
                guard let copy = nodes[node].copy(of: ledger.id) else {
                    return recordViolation(
                        "\(replica) is listed for \(ledger.id) but has no entries, and \(last) is committed")
                }
                let held = copy.position(atSequence: last.sequence)
                if copy.last.sequence < last.sequence || held ?? last != last {
                    return recordViolation(
                        "\(replica) is listed for \(ledger.id) but is at \(copy.last), and \(last) is committed")
                }
            }
        }
    }

    /// Records that a handler starts. Checks at-most-once delivery, isolation, and that no earlier attempt should still
    /// hold the task.
    func checkAttemptStart(_ assignment: Assignment, at node: Int) {
        oracle.runs += 1
        let id = assignment.id
        if assignment.spec.delivery == .atMostOnce,
            !oracle.started.insert(.init(task: id, run: assignment.token.run)).inserted
        {
            recordViolation("the at-most-once task \(id) started again with \(assignment.token) at \(nodes[node].name)")
        }
        if assignment.isIsolated, nodes[node].holder.runningCount > 1 {
            recordViolation("\(id) may be a poison task, but is not isolated")
        }
        for run in oracle.running[id] ?? [] where run.token < assignment.token {
            // Attempts may overlap if the earlier executor was suspected, or if its local start was never committed.
            let isKnown = oracle.committedLeases.contains(LedgerOracle.Grant(task: id, token: run.token))
            let isConnected =
                nodes[run.node].isUp && nodes[run.node].id == run.id && !nodes[run.node].isSuspected
                && authority.view.members[run.id] != nil
            if isKnown, isConnected {
                recordViolation(
                    "\(id) runs at \(run.id) under \(run.token), and \(nodes[node].name) starts \(assignment.token)")
            }
        }
        oracle.running[id, default: []].append(
            LedgerOracle.Run(node: node, process: nodes[node].process, id: nodes[node].id, token: assignment.token))
    }

    /// Describes the first condition that keeps the cluster from being idle. Returns nil if the cluster is idle.
    func firstUnsettledCondition() -> String? {
        let lost = authority.lost
        for id in oracle.accepted.sorted() where oracle.outcomes[id] == nil {
            guard let ledger = oracle.ledgerOf[id], !lost.contains(ledger) else { continue }
            return "\(id) of \(ledger) was accepted and has no outcome"
        }
        for node in nodes {
            guard node.view?.number == authority.view.number else { return "\(node.name) is not in the newest view" }
            if let left = node.owner.firstPendingWork(copies: settings.copies) { return "\(node.name): \(left)" }
            if node.holder.runningCount > 0 || node.holder.heldCount > 0 { return "\(node.name) has assignments" }
            if !node.offers.isEmpty { return "\(node.name) offers \(node.offers.sorted())" }
            for report in node.holder.unsettledReports where isKnown(report.attempt) {
                return "\(node.name) still reports \(report.attempt)"
            }
        }
        for ledger in authority.view.ledgers {
            guard let primary = index(of: ledger.primary.name),
                let copy = nodes[primary].owner.ledgerCopy(of: ledger.id)
            else {
                return "no node serves \(ledger.id)"
            }
            if copy.state.usage.unfinishedCount > 0 {
                return "\(copy.state.usage.unfinishedCount) tasks of \(ledger.id) are open"
            }
            for secondary in ledger.secondaries {
                guard let node = index(of: secondary.name), let other = nodes[node].copy(of: ledger.id) else {
                    return "\(secondary) has no copy of \(ledger.id)"
                }
                if other.last != copy.last {
                    return "\(secondary) has \(ledger.id) up to \(other.last) of \(copy.last)"
                }
                if other.state.tasks != copy.state.tasks {
                    recordViolation("\(secondary) replays \(ledger.id) to a different state")
                }
            }
        }
        return nil
    }

    private func isKnown(_ attempt: AttemptID) -> Bool { nodes.contains { $0.owner.task(attempt.id) != nil } }
}
