import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Checks the responses to submissions.
///
/// - Every running node that a receipt names as a holder has the task.
/// - A node rejects tasks as full only if it is near its capacity.
/// - An idempotency key stands for one task.
struct SubmissionChecker {
    let exemptions: Exemptions

    private var world: World { exemptions.world }
    private var groundTruth: GroundTruth { exemptions.groundTruth }
    private var inspector: ClusterInspector { exemptions.inspector }
    private var submissions: Submissions { exemptions.submissions }

    /// Checks that a submitted task is really stored on every node that the submission response lists for it. Only the
    /// last task of a batch is checked, because a batch consists of adjacent entries in one ledger.
    func checkReceiptHolders(of tasks: [AcceptedTask]) -> Violation? {
        guard let task = tasks.last else { return nil }
        // If the task's owner was paused or partitioned, its response may be late. The listed replicas were then
        // correct at commit time, but may have changed since.
        let isLate =
            groundTruth.nodeIndex(named: task.owner).map { groundTruth.wasAffectedByFault($0, since: world.now) }
            ?? true
        if task.durability == .replicated, task.holders.count < Int(world.settings.copies) {
            return Violation(.falseReceipt, "\(task.id) was reported as replicated, on \(task.holders)", at: world.now)
        }
        for name in task.holders {
            guard let node = groundTruth.nodeIndex(named: name).map({ world.nodes[$0] }), node.isUp else { continue }
            let hasTask = node.inspect { core in
                core.servedLedgers.contains { $0.copy.state[task.id] != nil }
                    || core.copies.contains { $0.state[task.id] != nil }
            }
            // Tolerate a missing task after a view change or data loss. A new view may have removed this replica between
            // the commit and the response, which waits for the whole batch. Or the node may have lost its disk.
            let sentAt = submissions[task.id]?.sentAt ?? world.now
            guard hasTask == false, !isLate, !exemptions.isExemptFromChecks(task.id),
                sentAt - groundTruth.viewSince > .seconds(1), !groundTruth.hasRecentDataLoss(onNodeNamed: name)
            else { continue }
            // A view that removes this replica may have been installed since the last inspection.
            if let violation = inspector.inspectAllNodes() { return violation }
            guard world.now - groundTruth.viewSince > .seconds(1) else { continue }
            // Tolerate a missing task that was evicted or is in the registry. A ledger that is being drained for
            // deletion evicts every task that the registry stores.
            if inspector.history(of: task.id)?.isEvicted == true || world.redis?.hasResult(of: task.id) == true {
                continue
            }
            return Violation(
                .falseReceipt, "the receipt of \(task.id) lists node \(node.index), which does not have the task",
                at: world.now)
        }
        return nil
    }

    /// Checks that steps added to a workflow are on every replica that the newest view lists for the workflow's ledger.
    /// Only the last step is checked, because the steps are replicated in order.
    func checkAddedStepsAreReplicated(_ addition: Observations.Addition) -> Violation? {
        guard let id = addition.ids.last, let ledger = inspector.ledger(containing: addition.workflow),
            let assignment = groundTruth.view?.ledger(ledger),
            groundTruth.exemptLedgers[ledger] == nil
        else { return nil }
        for replica in assignment.replicas {
            guard let index = groundTruth.nodeIndex(named: replica.name), world.nodes[index].isUp,
                !groundTruth.hasRecentDataLoss(onNodeNamed: replica.name)
            else { continue }
            let hasTask = world.nodes[index].inspect { core in
                core.servedLedgers.contains { $0.copy.state[id] != nil } || core.copies.contains { $0.state[id] != nil }
            }
            guard hasTask == false, !groundTruth.wasAffectedByFault(index, since: world.now) else { continue }
            // Since the last inspection, a view may have removed this replica, or a ledger other than the one in its ID
            // may have accepted the workflow.
            if let violation = inspector.inspectAllNodes() { return violation }
            guard inspector.ledger(containing: addition.workflow) == ledger else {
                return checkAddedStepsAreReplicated(addition)
            }
            guard world.now - groundTruth.viewSince > .seconds(1) else { return nil }
            if world.redis?.hasResult(of: id) == true || exemptions.isOnlyInRegistry(id) { continue }
            return Violation(
                .falseWorkflow,
                "\(addition.task) received an acknowledgment for adding \(id) to \(addition.workflow), but node \(index) does not have it",
                at: world.now)
        }
        return nil
    }

    /// Checks that a node which rejected `count` tasks as full was really near its capacity. Only unfinished tasks use
    /// capacity; finished tasks that wait to be written to the registry do not.
    func checkCapacityRejection(taskCount count: Int, ofBatch batchSize: Int, onNode node: Int) -> Violation? {
        let open = world.nodes[node].inspect { core in
            core.servedLedgers.reduce(0) { $0 + $1.copy.state.usage.unfinishedCount }
        }
        // A leaving node accepts nothing itself, and passes on the rejection of the peer to which it forwards.
        // The accepted part of the batch may already have finished.
        guard let open, world.nodes[node].state == .up, open + batchSize < world.settings.maxQueued / 2,
            !groundTruth.wasAffectedByFault(node, since: world.now),
            !groundTruth.mayExitOnDiskFault(node), world.now - groundTruth.viewSince > .seconds(5)
        else { return nil }
        // Any node may be a secondary that lacks memory, or the disk space to rewrite its payloads.
        let mayLackDiskSpace =
            world.settings.diskPayloads != nil && world.nodes.contains { groundTruth.mayExitOnDiskFault($0.index) }
        if groundTruth.applies(
            .shortOfRoom, if: mayLackDiskSpace || MemoryChecker(world).mayLackRoom(forBatchOf: batchSize))
        {
            return nil
        }
        return Violation(
            .rejectedDespiteCapacity,
            "node \(node) rejected \(count) tasks as full, but has only \(open) of \(world.settings.maxQueued) unfinished tasks",
            at: world.now)
    }

    func checkKeyCapacityRejection(byNode home: NodeName) -> Violation? {
        guard let node = groundTruth.nodeIndex(named: home), let limit = world.settings.maxKeyBytes else {
            return Violation(
                .rejectedDespiteCapacity, "\(home) rejected some idempotency keys as over capacity", at: world.now)
        }
        let keys = world.nodes[node].inspect { core in core.servedLedgers.map(\.copy.state.keys.cost).max() ?? 0 }
        guard let keys, keys < limit / 2, !groundTruth.wasAffectedByFault(node, since: world.now),
            !groundTruth.mayExitOnDiskFault(node),
            world.now - groundTruth.viewSince > .seconds(5)
        else { return nil }
        return Violation(
            .rejectedDespiteCapacity,
            "\(home) rejected an idempotency key as over capacity, but its keys use \(keys) of \(limit) bytes",
            at: world.now)
    }

    func checkReusedIdempotencyKey(
        firstTask first: TaskID, secondTask second: TaskID, reuseDescription wording: String, node: Int
    ) -> Violation? {
        guard first != second || wording == "by another request",
            !inspector.isIdempotencyKeyExempt(of: first, sentAt: submissions.firstSendTime(of: first))
        else { return nil }
        return Violation(
            .keyTwice, "\(first) was accepted under a key, and \(second) \(wording) at node \(node)", at: world.now)
    }
}
