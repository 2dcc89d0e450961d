import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks that the cluster has fully recovered, long after all faults were healed.
struct FinalChecker {
    let world: World
    let groundTruth: GroundTruth
    let inspector: ClusterInspector
    let memory: MemoryChecker
    let placement: PlacementChecker
    let submissions: Submissions
    let exemptions: Exemptions
    let clients: Clients
    /// Whether the plan allows faults that cause unrecoverable data loss.
    let allowsDataLoss: Bool

    /// The reason why the nodes do not share one complete view, or nil if they do.
    var viewDisagreement: String? {
        guard let view = groundTruth.view else { return "there is no view" }
        var living: Set<NodeID> = []
        for node in world.nodes where !groundTruth.machines[node.index].isOutOfService {
            guard node.state == .up else { return "node \(node.index) is \(node.state)" }
        }
        for node in world.nodes where node.isUp {
            let (identity, installed, isConfirmed) =
                node.inspect { ($0.identity, $0.view, $0.isConfirmed) } ?? (nil, nil, false)
            guard let identity else { continue }
            living.insert(identity)
            guard installed == view else {
                return "node \(node.index) is in view \(installed?.number ?? 0), but the latest view is \(view.number)"
            }
            guard isConfirmed else {
                return "node \(node.index) has not confirmed that its view \(view.number) is current"
            }
        }
        let members = Set(view.members.map(\.id))
        guard members == living else {
            return
                "view \(view.number) has the members \(view.members.map(\.id)), but the live nodes are \(living.sorted())"
        }
        for ledger in view.ledgers
        where groundTruth.exemptLedgers[ledger.id] == nil || ledger.replicas.contains(where: isViewMember) {
            if let problem = replicationProblem(of: ledger, in: view) { return problem }
        }
        for member in view.members
        where !view.ledgers.contains(where: { $0.founder == member.replica && $0.primary == $0.founder }) {
            return "\(member.id) has no ledger of its own"
        }
        return nil
    }

    private func isViewMember(_ replica: StoreHolder) -> Bool {
        groundTruth.view?.members.contains { $0.replica == replica } ?? false
    }

    private func replicationProblem(of ledger: LedgerAssignment, in view: View) -> String? {
        guard let node = groundTruth.nodeIndex(named: ledger.primary.name) else {
            return "\(ledger.id) has an unknown primary"
        }
        let served = world.nodes[node].inspect { core in core.servedLedgers.first { $0.copy.id == ledger.id } } ?? nil
        guard let served, served.term == ledger.term else {
            return "\(ledger.id) is not served by node \(node), its primary in term \(ledger.term)"
        }
        guard served.committed == served.copy.last.sequence else {
            return "\(ledger.id) is committed up to \(served.committed) of \(served.copy.last)"
        }
        let wanted = min(Int(view.settings.copies), view.members.count)
        // A ledger without tasks may have too few replicas, because it has been drained and is about to be deleted.
        guard ledger.replicas.count >= wanted || served.copy.state.tasks.isEmpty else {
            return "\(ledger.id) has \(ledger.replicas.count) of \(wanted) replicas"
        }
        return nil
    }

    /// A description of the first few unfinished tasks, or nil if all tasks have finished. One task would not show the
    /// cause, because it may only wait for another.
    var openTasksDescription: String? {
        let open = world.nodes.flatMap { node in
            let records = node.inspect { core in
                core.servedLedgers.filter { $0.copy.state.usage.unfinishedCount > 0 }
                    .flatMap { $0.copy.state.tasks.filter { !$0.status.isFinal } }
            }
            return (records ?? []).map { (node: node, task: $0) }
        }
        guard !open.isEmpty else { return nil }
        // A workflow only waits for its steps, so the steps come first.
        let shown = open.sorted {
            ($0.task.spec.kind == .workflow ? 1 : 0, $0.task.id) < ($1.task.spec.kind == .workflow ? 1 : 0, $1.task.id)
        }
        return "\(open.count) tasks are unfinished:"
            + shown.prefix(12).map { "\n    " + describe($0.task, at: $0.node) }.joined()
    }

    private func describe(_ task: TaskRecord, at node: SimulatedNode) -> String {
        let cause = node.inspect { $0.waitCause(of: task.id) }.flatMap(\.self)
        let parents = task.pendingParents.map {
            "\($0) (\(groundTruth.currentRecord(of: $0)?.status.name ?? "in no ledger"))"
        }
        let key =
            task.spec.orderingKey.map { "key \($0) at \(task.ordinal), " }
            ?? task.spec.keyClaim.map { "claim of \($0.orderingKey) \(task.claimState), " }
        return "\(task.visibleID) (\(task.spec.kind), \(task.spec.type)) at node \(node.index) is \(task.status.name), "
            + "\(cause.map { "\($0)" } ?? "no wait reason"), waiting for \(parents), \(key ?? "")"
            + "in queue \(task.spec.queue), attempt \(task.attempts), \(task.interruptions) interruptions, "
            + "lease \(task.lease.map { "\($0)" } ?? "none"); "
            + task.transitions(acceptedBy: nil).map { "\($0.kind) \($0.run)/\($0.attempt ?? 0) \($0.at.milliseconds)" }
            .joined(separator: ", ")
    }

    /// A description of the state that a node still has for keys, although all tasks have finished.
    private var remainingKeyState: String? {
        if let record = groundTruth.currentRecords(where: { $0.spec.kind == .reservation }).first {
            return "the reservation of \(record.visibleID) remains"
        }
        for node in world.nodes {
            if node.inspect(\.usesKeyClaims) == true { return "node \(node.index) still tracks claims" }
            if node.inspect(\.limitedKeyCount) ?? 0 > 0 { return "node \(node.index) still tracks limited keys" }
        }
        return nil
    }

    /// Whether every disk that stored the cluster's state was destroyed, so that nothing is left to check.
    var isClusterDestroyed: Bool {
        allowsDataLoss
            && (world.nodes.allSatisfy { $0.inspect { $0.view } ?? nil == nil } || groundTruth.hasLostAllMembers)
    }

    private var servedRecords: [TaskID: TaskRecord] {
        var records: [TaskID: TaskRecord] = [:]
        for node in world.nodes {
            node.inspect { core in
                for record in core.servedLedgers.flatMap(\.copy.state.tasks) where records[record.id] == nil {
                    records[record.id] = record
                }
            }
        }
        return records
    }

    private var resultChecker: ResultChecker {
        ResultChecker(world: world, groundTruth: groundTruth) { [inspector, submissions] id in
            inspector.isExemptFromChecks(id, sentAt: submissions[id]?.sentAt)
        }
    }

    /// The number of large results whose replicas the cluster still has to repair.
    var unrepairedResultCount: Int { resultChecker.countViolations(in: servedRecords) }

    /// Checks that the cluster is healthy, and that every acknowledged task has the correct outcome.
    func firstViolation() -> Violation? {
        let now = world.now
        if let call = clients.describeOverdueCall() { return Violation(.noResponse, call, at: now) }
        if isClusterDestroyed { return nil }
        if let problem = viewDisagreement { return Violation(.disagreement, problem, at: now) }
        if let problem = openTasksDescription ?? remainingKeyState { return Violation(.notDrained, problem, at: now) }
        let records = servedRecords
        let registry = world.redis?.results ?? [:]
        for id in submissions.ids {
            guard let known = submissions[id], !inspector.isExemptFromChecks(id, sentAt: known.sentAt) else { continue }
            if let violation = checkFinalOutcome(
                of: id, submission: known, record: records[id], registryDocument: registry[id]?.document)
            {
                return violation
            }
            // Report two tasks with the same idempotency key only if both tasks still exist, and no data loss explains
            // the duplicate.
            guard known.task.spec.idempotency != nil, let first = submissions.taskID(forSerial: known.serial),
                first != id,
                !inspector.isIdempotencyKeyExempt(of: first, sentAt: known.sentAt),
                records[id] != nil || registry[id] != nil,
                records[first] != nil || registry[first] != nil
            else { continue }
            return Violation(.keyTwice, "\(known.serial) exists as both \(first) and \(id)", at: now)
        }
        if let violation = resultChecker.firstViolation(in: records) { return violation }
        if let violation = WorkflowChecker(self).firstViolation(in: records) { return violation }
        if let violation = TopicChecker(self).firstViolation(in: records) { return violation }
        if let violation = CallbackChecker(self).firstViolation(in: records) { return violation }
        if let violation = ReplicaChecker(groundTruth: groundTruth).firstViolation() { return violation }
        return checkRegistryWritesWereCommitted() ?? memory.checkPayloadsLeftMemory() ?? placement.finalViolation()
    }

    /// Checks that the outcomes which a task recorded for its dependencies match the outcomes that clients saw.
    private func checkDependencyOutcomes(of record: TaskRecord) -> Violation? {
        guard submissions.lastBulkRetry == nil else { return nil }
        for (parent, outcome) in zip(record.spec.dependencies.parents, record.parents) {
            guard let outcome, let known = submissions[parent], !known.isRetryRequested,
                !exemptions.mayBePurged(parent),
                !inspector.isExemptFromChecks(parent, sentAt: known.sentAt)
            else { continue }
            if outcome.end == .lost, exemptions.mayBeLostWithRegistry(parent) { continue }
            let reported = known.reportedOutcomes[1]?.outcome.status.name
            guard outcome.end == .lost || reported != nil && reported != outcome.end.name else { continue }
            return Violation(
                .falseParent,
                "\(record.id) recorded its dependency \(parent) as \(outcome.end.name), but clients saw \(reported ?? "nothing")",
                at: world.now)
        }
        return nil
    }

    /// Checks that every outcome ever written to the registry was committed, including outcomes that were later
    /// overwritten.
    private func checkRegistryWritesWereCommitted() -> Violation? {
        for (id, token) in world.redis?.writes ?? [] {
            guard let history = inspector.history(of: id),
                let end = token.run == history.run ? history.end?.token : history.earlierEnds[token.run], end != token,
                !inspector.isExemptFromChecks(id, sentAt: submissions[id]?.sentAt)
            else { continue }
            return Violation(
                .registryDiffers, "\(id) finished under \(end), but the registry had it under \(token)", at: world.now)
        }
        return nil
    }

    /// Returns whether the task's last handler run ended more than 30 s ago. Returns false for a task that never ran,
    /// because such a task may have finished just now.
    private func hasEndedLongAgo(_ id: TaskID) -> Bool {
        world.observations.runs(of: id).last?.ended.map { world.now - $0 > .seconds(30) } ?? false
    }

    private func checkFinalOutcome(
        of id: TaskID, submission known: Submissions.KnownTask, record: TaskRecord?, registryDocument document: [UInt8]?
    ) -> Violation? {
        let now = world.now
        let stored = document.flatMap { ReportedOutcome(document: $0) }.map {
            inspector.ignoringLostResult(in: $0, of: record)
        }
        let recorded = record.flatMap { ReportedOutcome($0) }
        if let stored, let recorded, stored.contradicts(recorded) {
            return Violation(.registryDiffers, "\(id) is \(recorded), but the registry has \(stored)", at: now)
        }
        if let recorded, stored.map({ $0.run < recorded.run }) ?? true, world.redis?.evicted.contains(id) == false,
            hasEndedLongAgo(id)
        {
            return Violation(.notArchived, "\(id) has finished, but its outcome is not in the registry", at: now)
        }
        guard let outcome = recorded ?? stored else {
            guard known.acceptedAt != nil else { return nil }
            if groundTruth.applies(.purged, if: exemptions.mayBePurged(id)) || exemptions.mayBeLostWithRegistry(id) {
                return nil
            }
            return Violation(.lost, "\(id) (\(known.serial)) was accepted, but no longer exists", at: now)
        }
        // The outcome must not be from an earlier run than clients have seen. The exception is a task that may have
        // been purged, because purging a later run leaves the earlier run's outcome in the registry.
        if let reported = known.runReportedAt, outcome.run < known.run,
            recorded != nil || !exemptions.mayBePurged(id)
        {
            return Violation(
                .changeLost, "\(id) is \(outcome), but was reported to be in run \(known.run) at \(reported)", at: now)
        }
        if let violation = submissions.recordAndCheckOutcome(of: id, outcome: outcome, at: now)
            ?? OutcomeChecker(exemptions: exemptions).checkOutcomeIsPossible(for: id, outcome: outcome)
        {
            return violation
        }
        if let record, let violation = checkDependencyOutcomes(of: record) { return violation }
        if let transitions = record?.transitions(acceptedBy: nil),
            let problem = AttemptNumberChecker.problem(in: transitions, runs: world.observations.runs(of: id))
        {
            return Violation(.impossibleOutcome, "\(id): \(problem)", at: now)
        }
        if let record, record.status == .completed, let token = record.finalToken,
            !world.observations.runs(of: id).contains(where: { $0.token == token && $0.end == .completed })
        {
            return Violation(
                .impossibleOutcome, "\(id) was completed under \(token), but no handler completed under that token",
                at: now)
        }
        return nil
    }
}
