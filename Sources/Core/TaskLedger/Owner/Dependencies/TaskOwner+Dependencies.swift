public import ApusPrimitives

/// Waiting for other tasks, at any node.
///
/// A task that depends on others is accepted as `blocked`, in the ledger that would have it anyway. Its owner finds out
/// about its parents; what it has found out is an entry of the child's ledger (`dependencyEnded`), and the last of them
/// releases the child, or ends it, as its policy says. A start of such a task waits for the commit of its lease, and
/// so for all of these entries.
///
/// 1. A parent that this node owns is looked at here: when the child is accepted, and when the parent's end is committed.
/// 2. Any other is asked after (`parentsToAsk`): the owner of the ledger that the id hints at. It answers with the end, if
///    that is committed; or notes who has asked, and tells when it comes. What it has noted is in no ledger: it is lost
///    with the owner, or with a message. So the child's owner asks again, every `Limits.parentInterval`, and at every
///    view. A lost message delays a child, and blocks none.
/// 3. A node that is not the owner (any more), or has forgotten the parent, says so. Then everybody is asked, and the registry:
///    the outcome may be there only. If nobody knows it, `Limits.unknownAnswers` times in a row, its time is up: the parent
///    is `lost`, which is no success. When somebody who may know is away nothing is decided.
/// 4. A takeover knows the blocked tasks from the ledger, and asks anew. What one primary has recorded of a parent, and
///    could not commit, is asked for again: it is never adopted from a tail.
///
/// The parent's ledger holds nothing of its children, and does not wait for them. So a parent whose `result_ttl` ends
/// while its child's owner is cut off is lost to the child, which says so.
///
/// A parent that failed and is run again, after its child was told, does not change what the child knows. A new run of the
/// child asks again after every parent that had not completed. A cycle cannot be: a task names only tasks that were accepted
/// before it.
///
/// A nested workflow watches the task that started it in the same way, and is cancelled if that task ends first.
extension TaskOwner {
    /// Whether `parentsToAsk` has something to do. While too much waits for the disk or the backups it has not: each commit causes a turn.
    public func hasDueParentPolls(at now: Instant) -> Bool { !isCongested && parents.hasDuePolls(at: now) }

    private var isCongested: Bool { ledgers.contains(where: \.primary.isCongested) }

    /// Tells children of parents that have ended here. Returns the parents to ask others for, each of which will be due again
    /// later.
    public mutating func takeParentsToPoll(at now: Instant, timestamp: Timestamp) -> [TaskID] {
        guard hasDueParentPolls(at: now) else { return [] }
        parents.continueRescan(at: now, upTo: settings.tasksPerStep)
        var remoteParents: [TaskID] = []
        var budget = parentOutcomeBudget
        while !isCongested, !budget.isFull, remoteParents.count < Limits.parentsPerPoll,
            let (parent, children) = parents.takeDue(at: now)
        {
            guard children.contains(where: { isWaiting($0, for: parent) }) else {
                parents.remove(parent)
                continue
            }
            if let record = task(parent) {
                if isVisible(record), !isInRetryingWorkflow(record), let outcome = record.outcome {
                    guard handleParentOutcome(parent, outcome, timestamp: timestamp, budget: &budget) else { break }
                    continue
                }
            } else {
                remoteParents.append(parent)
            }
            parents.scheduleNextPoll(parent, at: now)
        }
        return remoteParents
    }

    private func isWaiting(_ child: TaskID, for parent: TaskID) -> Bool {
        guard let child = task(child) else { return false }
        return child.pendingParents.contains(parent) || !child.status.isFinal && child.spec.startingTask == parent
    }

    /// A parent has ended: those that wait for it here are told.
    public mutating func handleParentOutcome(_ parent: TaskID, _ outcome: ParentOutcome, timestamp: Timestamp) {
        var budget = parentOutcomeBudget
        _ = handleParentOutcome(parent, outcome, timestamp: timestamp, budget: &budget)
    }

    /// Each child's entry has the parent's result, and there may be thousands of children: so they are told in steps. Where there is no
    /// more room the parent is asked for again, and the others are told then.
    ///
    /// - Returns: whether all are told.
    private mutating func handleParentOutcome(
        _ parent: TaskID, _ outcome: ParentOutcome, timestamp: Timestamp, budget: inout Bound.Budget
    ) -> Bool {
        var remaining = parents.remove(parent).sorted()[...]
        while let child = remaining.first {
            guard isWaiting(child, for: parent), let index = index(of: child) else {
                remaining.removeFirst()
                continue
            }
            guard !ledgers[index].primary.isCongested, budget.reserve(outcome.cost) else { break }
            remaining.removeFirst()
            if let root = ledgers[index].primary.state[child], root.spec.isWorkflow {
                // A client may retry a workflow whose starting task has failed with it.
                let isOrphaned = root.run == 1 || outcome.end == .cancelled || outcome.end == .expired
                if isOrphaned { cancelWorkflow(root, in: index, timestamp: timestamp) }
                continue
            }
            record(.dependencyEnded(child, parent, outcome, at: timestamp), in: index)
            guard let record = ledgers[index].primary.state[child] else { continue }
            if record.needsExpiryTime { setTimer(at: record.enqueuedAt, for: child, in: index) }
            if record.awaitsGroup, let root = record.spec.workflow?.workflow { dirtyWorkflows.insert(root) }
            guard record.status.isFinal else { continue }
            uncommittedOutcomes.insert(child)
            deferUntilVisible(.ended(child), in: index)
        }
        if !remaining.isEmpty { parents.add(remaining, of: parent) }
        return remaining.isEmpty
    }

    private var parentOutcomeBudget: Bound.Budget {
        Bound(count: settings.tasksPerStep, bytes: Limits.parentOutcomeBytesPerStep).budget
    }

    /// Nobody knows the parent, and everybody who might was asked.
    public mutating func handleParentNotFound(_ parent: TaskID, at now: Instant, timestamp: Timestamp) {
        guard !awaitsRestoredParents(at: now) else { return }
        guard task(parent) == nil, parents.recordNotFound(parent, at: now) else { return }
        handleParentOutcome(parent, ParentOutcome(end: .lost), timestamp: timestamp)
    }

    /// Somebody has it, or may have it.
    public mutating func handleParentFound(_ parent: TaskID) { parents.recordFound(parent) }
}

extension TaskRecord {
    /// As those that wait for it are told; nil: it has not ended.
    public var outcome: ParentOutcome? { ParentOutcome(status, result: result, failure: failure) }
}

extension Limits {
    /// How often the owner of a task that others wait for is asked: what it has noted may be lost.
    public static let parentPollInterval = Duration.seconds(5)
    /// Tasks that are asked for in one message.
    public static let parentsPerPoll = 1000
    /// Results of parents that one step writes down with their children.
    static let parentOutcomeBytesPerStep = 4 << 20
    /// So often nobody has to know a task before it is given up: it may be on its way from one owner to another.
    public static let parentNotFoundLimit = 3
    public static let parentNotFoundRetryInterval = Duration.seconds(1)
}
