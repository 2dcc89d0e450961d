import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Retries, purges or cancels all matching tasks in steps, yielding to the event loop between steps.
extension OwnedQueue {
    // MARK: Dead letters

    func changeDeadLetters(
        _ request: DeadLetterChangeRequest, _ reply: @escaping @Sendable (DeadLetterChangeReply) -> Void
    ) {
        let readsErrors = request.filter.error != nil || request.filter.group != nil
        continueDeadLetterChange(
            TaskOwner.BulkChangeProgress(readsErrors: readsErrors), request,
            CommitTally(startedAt: node.timestamp, terms: owner.terms), reply)
    }

    /// Runs one step of a bulk dead letter change, and schedules the next step.
    private func continueDeadLetterChange(
        _ progress: TaskOwner.BulkChangeProgress, _ request: DeadLetterChangeRequest, _ tally: CommitTally,
        _ reply: @escaping @Sendable (DeadLetterChangeReply) -> Void
    ) {
        guard !isStopped else {
            return reply(
                DeadLetterChangeReply(
                    changed: UInt64(progress.done), remaining: UInt64(progress.deferred), isCommitted: false))
        }
        var progress = progress
        let before = progress.done
        setPurging(request.isPurge)
        owner.changeDeadLetters(
            &progress, isPurge: request.isPurge, at: node.now, timestamp: node.timestamp,
            request: {
                tally.pendingCommits += 1
                let number = commits.nextRequestNumber()
                whenCommitted(number) { tally.recordCommit($0) }
                return number
            },
            where: { record in
                // Use the request's start time, so that tasks that fail during the operation do not match an age
                // filter.
                request.filter.matches(record, at: tally.startedAt)
            })
        setPurging(false)
        if let retry = request.filter.retry {
            node.meters.onLoop.retries.trackTasks(progress.restarted, inRetry: retry)
        }
        if progress.done > before { scheduleTurn() }
        guard progress.isComplete else {
            return node.scheduler.execute { [self, progress] in
                onLoop { $0.continueDeadLetterChange(progress, request, tally, reply) }
            }
        }
        let covered = ledgersOwned(since: tally.terms)
        tally.done = { [progress] isCommitted in
            var result = DeadLetterChangeReply(
                changed: UInt64(progress.done), remaining: UInt64(progress.deferred), isCommitted: isCommitted,
                covered: covered)
            result.rejected = UInt64(progress.rejected)
            reply(result)
        }
        tally.finishIfDone()
    }

    // MARK: Unfinished tasks

    /// Cancels the matching tasks, newest first. Tasks submitted during the operation are not affected.
    func cancelAll(_ request: CancelAllRequest, _ reply: @escaping @Sendable (CancelAllReply) -> Void) {
        let filter = request.filter
        var search = TaskSearch(
            before: filter.before, since: filter.since, limit: 1, budget: filter.budget.map { max(1, Int($0)) })
        search.scope = filter.reading
        let matches = makeFilter(for: filter)
        let tally = CommitTally(startedAt: node.timestamp, terms: owner.terms)
        var result = CancelAllReply(cancelled: 0, requested: 0, stoppedAt: nil, isCommitted: true)
        var found: ArraySlice<TaskID> = []
        var isSearched = false
        let begin = node.now
        runInSteps { [self] in
            if found.isEmpty {
                isSearched = owner.inspector.search(&search) { record in
                    guard matches(record, tally.startedAt), owner.isBulkCancellable(record) else { return nil }
                    if request.isDryRun {
                        result.count(record.lease == nil ? .cancelled : .requested)
                    } else {
                        found.append(record.id)
                    }
                    return nil
                }
            } else {
                for id in found.prefix(Limits.cancelledPerStep) { result.count(cancel(id, tally)) }
                found = found.dropFirst(Limits.cancelledPerStep)
                scheduleTurn()
            }
            guard found.isEmpty else { return false }
            // Stop early if the journal is congested or the request has run for long. The caller resumes from the
            // returned position.
            let shouldYield =
                node.now - begin > Limits.bulkCancelTimeLimit || node.ledgerWriter.isCongested
            if !isSearched, isStopped || !request.isDryRun && shouldYield {
                search.stop()
                isSearched = true
            }
            guard isSearched else { return false }
            result.stoppedAt = search.stoppedAt
            result.covered = ledgersOwned(since: tally.terms)
            tally.done = { [result] isCommitted in
                var result = result
                result.isCommitted = isCommitted
                reply(result)
            }
            tally.finishIfDone()
            return true
        }
    }

    private func cancel(_ id: TaskID, _ tally: CommitTally) -> CancelDecision {
        let number = commits.nextRequestNumber()
        let decision = owner.cancel(id, request: number, timestamp: node.timestamp, into: &effects)
        if decision == .cancelled || decision == .requested {
            tally.pendingCommits += 1
            whenCommitted(number) { tally.recordCommit($0) }
        }
        return decision
    }
}

/// Waits for the commits of all parts of a bulk change. Accessed only on the event loop.
private final class CommitTally: @unchecked Sendable {
    let startedAt: Timestamp
    let terms: [LedgerID: Term]
    var pendingCommits = 0
    var isCommitted = true
    var done: ((Bool) -> Void)?

    init(startedAt: Timestamp, terms: [LedgerID: Term]) {
        self.startedAt = startedAt
        self.terms = terms
    }

    func recordCommit(_ isCommitted: Bool) {
        pendingCommits -= 1
        if !isCommitted { self.isCommitted = false }
        finishIfDone()
    }

    func finishIfDone() {
        guard pendingCommits == 0, let done else { return }
        self.done = nil
        done(isCommitted)
    }
}

extension CancelAllReply {
    fileprivate mutating func count(_ decision: CancelDecision) {
        switch decision {
        case .cancelled: cancelled += 1
        case .requested: requested += 1
        case .finished, .unknown: break
        }
    }
}

extension Limits {
    /// The number of tasks cancelled in one step. Cancelling a task takes about as long as scanning 100.
    fileprivate static let cancelledPerStep = 100
    /// How long one request may keep cancelling. The caller waits for this time plus the commits.
    fileprivate static let bulkCancelTimeLimit = Duration.seconds(2)
}
