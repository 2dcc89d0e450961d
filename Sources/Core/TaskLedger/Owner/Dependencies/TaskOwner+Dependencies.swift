public import ApusPrimitives

/// Resolves dependencies on parent tasks, which may be owned by any node.
///
/// A task with dependencies is accepted as `blocked`, into the same ledger as any other task. Its owner finds out the
/// parents' outcomes, and records each as a `dependencyEnded` entry in the child's ledger. The deciding entry unblocks
/// or finishes the child, according to its policy. The child starts only when its lease is committed, and therefore
/// after all of these entries.
///
/// 1. A parent that this node owns is checked locally: when the child is accepted, and when the parent's outcome is
///    committed.
/// 2. Any other parent is polled (`takeParentsToPoll`) at the owner of the ledger that its ID hints at. That owner
///    responds with the committed outcome, or registers the caller and notifies it later. The registration is only in
///    memory and can be lost, so the child's owner polls again every `Limits.parentPollInterval` and after every view
///    change. A lost message therefore delays a child, but never blocks it.
/// 3. If the polled node does not own the parent or has evicted it, the child's owner queries all nodes and the
///    registry. After `Limits.parentNotFoundLimit` consecutive misses, the parent is `lost`, which counts as
///    unsuccessful. No decision is made while a node that may know the parent is unreachable.
/// 4. After a failover, the new owner finds the blocked tasks in the ledger and polls again. An uncommitted
///    `dependencyEnded` entry is never adopted from a tail.
///
/// The parent's ledger stores nothing about the children, and does not wait for them. If a parent's `result_ttl`
/// expires while the child's owner is partitioned, the child reports the parent as lost. See `TaskOwner+KeptResults.swift`
/// for results that are too large to pass on.
///
/// Retrying a failed parent does not change the outcome that its child has recorded. A new run of the child polls every
/// parent that had not completed. A task can depend only on tasks that were accepted before it, so only a step that is
/// added to a workflow could close a cycle, and such a step is refused.
///
/// A nested workflow watches the task that started it in the same way, and is cancelled if that task ends first.
extension TaskOwner {
    /// Returns whether `takeParentsToPoll` has work to do. Returns false while any ledger has too many uncommitted
    /// entries. The caller checks again after each commit.
    public func hasDueParentPolls(at now: Instant) -> Bool { !isCongested && parents.hasDuePolls(at: now) }

    private var isCongested: Bool { ledgers.contains(where: \.primary.isCongested) }

    /// Processes the parent tasks (dependencies) that are due for a check. If a parent has finished on this node,
    /// updates the tasks that wait for it. Returns the parents that the caller must poll on other nodes, and schedules
    /// their next poll.
    public mutating func takeParentsToPoll(at now: Instant, timestamp: Timestamp) -> [TaskID] {
        guard hasDueParentPolls(at: now) else { return [] }
        parents.continueRescan(at: now, upTo: settings.tasksPerSlice)
        var remoteParents: [TaskID] = []
        var budget = parentOutcomeBudget
        while !isCongested, !budget.isFull, remoteParents.count < Limits.parentsPerPoll,
            let (parent, children) = parents.takeNextDuePoll(at: now)
        {
            guard children.contains(where: { isWaiting($0, for: parent) }) else {
                parents.removeParentReturningChildren(parent)
                continue
            }
            if let record = task(parent) {
                if isVisible(record), !isInRetryingWorkflow(record), let outcome = record.outcome {
                    guard
                        tryRecordOutcomeInAllChildren(
                            ofParent: parent, outcome: outcome, timestamp: timestamp, budget: &budget)
                    else { break }
                    continue
                }
                moveAheadOfWaitingTask(parent: record)
            } else {
                remoteParents.append(parent)
            }
            cancelIfAbandoned(workflow: parent, awaitedBy: children, at: now)
            parents.scheduleNextPoll(of: parent, at: now)
        }
        return remoteParents
    }

    /// Moves a polled parent to the front of its lane if the first task there may be waiting for it, which would be a
    /// deadlock. Returns whether the parent has moved.
    ///
    /// A parent is normally ahead of its descendants. A manual retry puts it behind those that have not learned of its
    /// failure, or were retried first. The first task may depend on it through tasks of other nodes, so every retried
    /// parent moves. A restore or a recovery orders tasks by their IDs, which clock skew can put behind a child.
    @discardableResult
    public mutating func moveAheadOfWaitingTask(parent: TaskRecord) -> Bool {
        guard parent.status == .blocked, parent.isBlockedByOrderingKey, parent.dependencyState == .satisfied,
            let key = parent.spec.orderingKey, let index = ledgerIndex(of: parent.id),
            !ledgers[index].shards.role.hasBaseFeatureLevel,
            let first = ledgers[index].primary.state.firstTask(withOrderingKey: key).flatMap({ task($0) }),
            first.dependencyState == .waiting, first.ordinal > 1,
            parent.run > 1 || first.pendingParents.contains(parent.id)
        else { return false }
        var change = Amendment()
        change.ordinal = first.ordinal - 1
        amendTask(parent.id, change, inLedgerAt: index)
        return true
    }

    private func isWaiting(_ child: TaskID, for parent: TaskID) -> Bool {
        guard let child = task(child) else { return false }
        return child.pendingParents.contains(parent) || !child.status.isFinal && child.spec.startingTask == parent
    }

    /// Records a parent's outcome in the tasks of this node that wait for it.
    public mutating func recordOutcomeInChildren(ofParent parent: TaskID, outcome: ParentOutcome, timestamp: Timestamp)
    {
        var budget = parentOutcomeBudget
        _ = tryRecordOutcomeInAllChildren(ofParent: parent, outcome: outcome, timestamp: timestamp, budget: &budget)
    }

    /// Records a parent task's outcome in the tasks that wait for it (its children), as many as `budget` allows.
    ///
    /// The budget is needed because there may be thousands of children, and the ledger entry for each child contains
    /// the parent's result. The remaining children are updated after the parent is polled again.
    ///
    /// - Returns: Whether all children were updated.
    private mutating func tryRecordOutcomeInAllChildren(
        ofParent parent: TaskID, outcome: ParentOutcome, timestamp: Timestamp, budget: inout Bound.Budget
    ) -> Bool {
        var remaining = parents.removeParentReturningChildren(parent).indexSorted()[...]
        while let child = remaining.first {
            guard isWaiting(child, for: parent), let index = ledgerIndex(of: child) else {
                remaining.removeFirst()
                continue
            }
            guard !ledgers[index].primary.isCongested, budget.tryReserve(bytes: outcome.cost) else { break }
            let merged = ledgers[index].primary.state.tasks.withRecord(child) { $0.mergedInto == nil ? nil : $0 } ?? nil
            // A step cannot end before the recovery scan has found the end times of earlier steps.
            if merged != nil, ledgers[index].recovery.isScanning { break }
            remaining.removeFirst()
            if let merged {
                finishMergedTask(merged, with: outcome, inLedgerAt: index, timestamp: timestamp)
                continue
            }
            if let root = ledgers[index].primary.state[child], root.spec.kind == .workflow {
                // The child is a nested workflow, and the task that started it has ended, so the workflow is normally
                // cancelled. The exception is a retried workflow whose starting task failed, because the workflow's own
                // earlier run may have caused that failure.
                let isOrphaned = root.run == 1 || outcome.end == .cancelled || outcome.end == .expired
                if isOrphaned { cancelWorkflow(root, inLedgerAt: index, timestamp: timestamp) }
                continue
            }
            appendEvent(.dependencyEnded(child, parent, outcome, at: timestamp), inLedgerAt: index)
            guard let record = ledgers[index].primary.state[child] else { continue }
            trackResultsToFetch(of: record)
            if record.needsExpiryTime { ledgers[index].setTimer(at: record.enqueuedAt, for: child) }
            // The task's cancellation or expiry may have been waiting for its nested workflow.
            if record.status == .pending, record.isCancellationDue {
                cancelOrExpire(record, as: .cancelled, inLedgerAt: index, timestamp: timestamp)
            } else if record.status == .pending, record.spec.type == TaskSpec.nestedType, let expires = record.expires {
                ledgers[index].setTimer(at: expires, for: child)
            }
            if record.awaitsGroup, let root = record.spec.workflow?.workflow { dirtyWorkflows.insert(root) }
            guard record.status.isFinal else { continue }
            uncommittedOutcomes.insert(child)
            ledgers[index].deferUntilVisibleToClients(.ended(child))
        }
        if !remaining.isEmpty { parents.addChildren(remaining, of: parent) }
        return remaining.isEmpty
    }

    private var parentOutcomeBudget: Bound.Budget {
        Bound(count: settings.tasksPerSlice, bytes: Limits.parentOutcomeBytesPerSlice).budget
    }

    /// Handles a lookup in which no node knew the parent task. After several such lookups in a row, records the parent
    /// as lost in its children.
    public mutating func handleParentNotFound(_ parent: TaskID, at now: Instant, timestamp: Timestamp) {
        guard !awaitsRestoredParents(at: now) else { return }
        guard task(parent) == nil, parents.recordMissAndCheckIfLost(parent: parent, at: now) else { return }
        recordOutcomeInChildren(ofParent: parent, outcome: ParentOutcome(end: .lost), timestamp: timestamp)
    }

    /// Resets the count of consecutive lookups that did not find the parent task. Called when some node has the parent
    /// or may have it.
    public mutating func resetNotFoundCount(ofParent parent: TaskID) { parents.resetNotFoundCount(of: parent) }
}

extension Limits {
    /// The interval at which a node polls the owner of an unfinished parent task. The owner also sends a notification
    /// when the parent finishes, but that notification can be lost.
    public static let parentPollInterval = Duration.seconds(5)
    /// The maximum number of parents in one poll request.
    public static let parentsPerPoll = 1000
    /// The maximum bytes of parent outcomes that are written to child tasks in one turn of the event loop.
    static let parentOutcomeBytesPerSlice = 4 << 20
    /// The number of consecutive unsuccessful lookups after which a parent task is considered lost. One lookup is not
    /// enough, because the parent may be moving between owners.
    public static let parentNotFoundLimit = 3
    public static let parentNotFoundRetryInterval = Duration.seconds(1)
}
