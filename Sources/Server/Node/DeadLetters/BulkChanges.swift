import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// One request to retry or purge all matching dead letters. Runs in slices, and yields to the event loop between
/// slices.
final class BulkDeadLetterChange {
    private let request: DeadLetterChangeRequest
    private let reply: @Sendable (DeadLetterChangeReply) -> Void
    private let tally: CommitTally
    private let filter: TaskFilter
    private var progress: TaskOwner.BulkChangeProgress
    private var dryRunCount = 0
    private var ordered = OrderedDeadLetters()

    private init(
        _ request: DeadLetterChangeRequest, _ tally: CommitTally,
        _ reply: @escaping @Sendable (DeadLetterChangeReply) -> Void
    ) {
        self.request = request
        self.tally = tally
        self.reply = reply
        filter = TaskFilter(request.filter)
        progress = TaskOwner.BulkChangeProgress(
            readsErrors: request.filter.error != nil || request.filter.reading != .names)
    }

    /// Starts the change. `reply` is called once all of its commits have succeeded or failed.
    static func start(
        _ request: DeadLetterChangeRequest, on queue: isolated OwnedQueue,
        _ reply: @escaping @Sendable (DeadLetterChangeReply) -> Void
    ) {
        let tally = CommitTally(startedAt: queue.node.timestamp, terms: queue.owner.terms)
        BulkDeadLetterChange(request, tally, reply).runSlice(on: queue)
    }

    private func runSlice(on queue: isolated OwnedQueue) {
        guard !queue.isStopped else {
            return reply(
                DeadLetterChangeReply(
                    changed: UInt64(progress.done), remaining: UInt64(progress.deferred), isCommitted: false))
        }
        let node = queue.node
        let before = progress.done
        queue.setPurging(request.isPurge)
        queue.owner.retryOrPurgeDeadLetters(
            progress: &progress, isPurge: request.isPurge, at: node.now, timestamp: node.timestamp,
            makeRequestID: {
                let number = queue.commits.nextRequestNumber()
                tally.trackCommit(ofRequestNumber: number, on: queue)
                return number
            },
            where: { record, workflow in
                // Evaluate the age filter as of the time at which the bulk change started, so that tasks that fail
                // while the change is running do not match.
                guard filter.matches(deadLetter: record, inWorkflow: workflow, at: tally.startedAt) else {
                    return false
                }
                guard !request.filter.isDryRun else {
                    dryRunCount += 1
                    return false
                }
                switch request.filter.orderedTasks {
                case .included: return true
                case .deferred: return !ordered.addIfOrdered(record)
                case .only: return record.spec.userOrderingKey != nil
                }
            })
        queue.setPurging(false)
        if let retry = request.filter.retry {
            node.meters.onLoop.retries.trackTasks(progress.restarted, inBulkRetry: retry)
        }
        if progress.done > before { queue.scheduleTurn() }
        guard progress.isComplete else {
            return node.scheduler.executeLater { [self] in runSlice(on: queue) }
        }
        let covered = queue.ledgersStillOwned(inTerms: tally.terms)
        ordered.finish()
        tally.whenAllCommitsFinish { [progress, dryRunCount, ordered, reply] isCommitted in
            var result = DeadLetterChangeReply(
                changed: UInt64(progress.done + dryRunCount), remaining: UInt64(progress.deferred),
                isCommitted: isCommitted,
                covered: covered)
            (result.rejected, result.ordered) = (UInt64(progress.rejected), ordered)
            reply(result)
        }
    }
}

/// One request to cancel all matching tasks, newest first. Tasks submitted during the operation are not affected.
///
/// Each slice either searches for tasks or cancels some of the tasks that were found.
final class BulkCancellation {
    private let isDryRun: Bool
    private let filter: TaskFilter
    private let reply: @Sendable (CancelAllReply) -> Void
    private let tally: CommitTally
    private let startedAt: Instant
    private var search: TaskSearch
    private var isSearchOver = false
    /// The matching tasks that have not been cancelled yet.
    private var found: ArraySlice<TaskID> = []
    private var result = CancelAllReply(cancelled: 0, requested: 0, stoppedAt: nil, isCommitted: true)

    private init(
        _ request: CancelAllRequest, _ tally: CommitTally, at now: Instant,
        _ reply: @escaping @Sendable (CancelAllReply) -> Void
    ) {
        isDryRun = request.isDryRun
        filter = TaskFilter(request.filter)
        self.reply = reply
        self.tally = tally
        startedAt = now
        search = TaskSearch(
            before: request.filter.before, since: request.filter.since, limit: 1,
            budget: request.filter.budget.map { max(1, Int($0)) })
        search.scope = request.filter.reading
    }

    /// Starts the cancellation. `reply` is called once all of its commits have succeeded or failed.
    static func start(
        _ request: CancelAllRequest, on queue: isolated OwnedQueue,
        _ reply: @escaping @Sendable (CancelAllReply) -> Void
    ) {
        let tally = CommitTally(startedAt: queue.node.timestamp, terms: queue.owner.terms)
        let cancellation = BulkCancellation(request, tally, at: queue.node.now, reply)
        queue.runSearchSlices(with: cancellation.filter) { isPreview in
            if isPreview {
                cancellation.filter.previewNextSlice(of: cancellation.search, at: tally.startedAt, on: queue)
                return false
            }
            return cancellation.runSlice(on: queue)
        }
    }

    /// Searches for or cancels one batch of tasks. Returns true if the operation has finished.
    private func runSlice(on queue: isolated OwnedQueue) -> Bool {
        if found.isEmpty { searchForMatchingTasks(on: queue) } else { cancelFoundTasks(on: queue) }
        guard found.isEmpty else { return false }
        // Stop early if the journal cannot keep up with writes or the time limit has passed. The reply contains the
        // position at which the search stopped, so that the caller can continue from there.
        let shouldYield =
            queue.node.now - startedAt > Limits.bulkCancelTimeLimit || queue.node.isDiskCongested
        if !isSearchOver, queue.isStopped || (!isDryRun || filter.readsPayloads) && shouldYield {
            search.stop()
            isSearchOver = true
        }
        guard isSearchOver else { return false }
        result.stoppedAt = search.stoppedAt
        result.covered = filter.isIncomplete ? [] : queue.ledgersStillOwned(inTerms: tally.terms)
        tally.whenAllCommitsFinish { [result, reply] isCommitted in
            var result = result
            result.isCommitted = isCommitted
            reply(result)
        }
        return true
    }

    private func searchForMatchingTasks(on queue: isolated OwnedQueue) {
        isSearchOver = queue.owner.inspector.advanceTaskSearch(&search) { record in
            guard filter.matches(record, at: tally.startedAt, on: queue), queue.owner.isBulkCancellable(record) else {
                return nil
            }
            if isDryRun {
                result.countCancelDecision(record.cancelDecision)
            } else {
                found.append(record.id)
            }
            return nil
        }
    }

    private func cancelFoundTasks(on queue: isolated OwnedQueue) {
        for id in found.prefix(Limits.cancelledPerSlice) {
            let number = queue.commits.nextRequestNumber()
            let decision = queue.owner.cancel(
                id, requestID: number, timestamp: queue.node.timestamp, into: &queue.effects)
            if decision == .cancelled || decision == .requested {
                tally.trackCommit(ofRequestNumber: number, on: queue)
            }
            result.countCancelDecision(decision)
        }
        found = found.dropFirst(Limits.cancelledPerSlice)
        queue.scheduleTurn()
    }
}

/// Waits for the commits of all parts of a bulk change.
private final class CommitTally {
    let startedAt: Timestamp
    let terms: [LedgerID: Term]
    private var pendingCommits = 0
    private var isCommitted = true
    private var done: ((Bool) -> Void)?

    init(startedAt: Timestamp, terms: [LedgerID: Term]) {
        self.startedAt = startedAt
        self.terms = terms
    }

    func trackCommit(ofRequestNumber request: UInt64, on queue: isolated OwnedQueue) {
        pendingCommits += 1
        queue.whenCommitted(requestNumber: request) { self.recordCommitResult(isCommitted: $0) }
    }

    /// Calls `done` once no commit is pending. Its argument is true if all commits succeeded.
    func whenAllCommitsFinish(_ done: @escaping (Bool) -> Void) {
        self.done = done
        completeIfNoCommitsPending()
    }

    private func recordCommitResult(isCommitted: Bool) {
        pendingCommits -= 1
        if !isCommitted { self.isCommitted = false }
        completeIfNoCommitsPending()
    }

    private func completeIfNoCommitsPending() {
        guard pendingCommits == 0, let done else { return }
        self.done = nil
        done(isCommitted)
    }
}

extension CancelAllReply {
    fileprivate mutating func countCancelDecision(_ decision: CancelDecision) {
        switch decision {
        case .cancelled: cancelled += 1
        case .requested: requested += 1
        case .finished, .unknown: break
        }
    }
}

extension Limits {
    /// The number of tasks cancelled in one slice. Cancelling one task takes about as long as scanning 100 tasks.
    fileprivate static let cancelledPerSlice = 100
    /// How long one bulk cancellation request may keep cancelling tasks. The caller additionally waits for the commits.
    fileprivate static let bulkCancelTimeLimit = Duration.seconds(2)
}
