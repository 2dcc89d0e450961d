import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Changing all tasks that fit, in steps, between which the loop turns.
extension OwnedQueue {
    // MARK: Dead letters

    func sweep(_ request: DeadLetterChangeRequest, _ reply: @escaping @Sendable (DeadLetterChangeReply) -> Void) {
        let readsErrors = request.filter.error != nil || request.filter.group != nil
        sweep(
            TaskOwner.Sweep(readsErrors: readsErrors), request, Tally(began: node.timestamp, terms: owner.terms), reply)
    }

    /// A step: all at once would take too long.
    private func sweep(
        _ sweep: TaskOwner.Sweep, _ request: DeadLetterChangeRequest, _ tally: Tally,
        _ reply: @escaping @Sendable (DeadLetterChangeReply) -> Void
    ) {
        guard !isStopped else {
            return reply(DeadLetterChangeReply(done: UInt64(sweep.done), left: UInt64(sweep.left), isCommitted: false))
        }
        var sweep = sweep
        let before = sweep.done
        setPurging(request.isPurge)
        owner.changeDeadLetters(
            &sweep, isPurge: request.isPurge, at: node.now, timestamp: node.timestamp,
            request: {
                tally.open += 1
                let number = commits.newRequest()
                whenCommitted(number) { tally.committed($0) }
                return number
            },
            where: { record in
                // As of the request: what fails while the sweep goes on comes into no age that was asked for.
                request.filter.fits(record, at: tally.began)
            })
        setPurging(false)
        if let retry = request.filter.retry { node.meters.onLoop.retries.begun(sweep.begun, by: retry) }
        if sweep.done > before { turn() }
        guard sweep.isOver else {
            return node.scheduler.execute { [self, sweep] in onLoop { $0.sweep(sweep, request, tally, reply) } }
        }
        let covered = covered(since: tally.terms)
        tally.done = { [sweep] isCommitted in
            var result = DeadLetterChangeReply(
                done: UInt64(sweep.done), left: UInt64(sweep.left), isCommitted: isCommitted, covered: covered)
            result.rejected = UInt64(sweep.rejected)
            reply(result)
        }
        tally.finish()
    }

    // MARK: Open tasks

    /// Cancels those that fit, the newest first. Tasks that come meanwhile are not concerned.
    func recall(_ request: CancelAllRequest, _ reply: @escaping @Sendable (CancelAllReply) -> Void) {
        let filter = request.filter
        var search = TaskSearch(
            before: filter.before, since: filter.since, limit: 1, budget: filter.budget.map { max(1, Int($0)) })
        search.reading = filter.reading
        let fits = sieve(filter)
        let tally = Tally(began: node.timestamp, terms: owner.terms)
        var told = CancelAllReply(cancelled: 0, requested: 0, stoppedAt: nil, isCommitted: true)
        var found: ArraySlice<TaskID> = []
        var isSearched = false
        let begin = node.now
        inSteps { [self] in
            if found.isEmpty {
                isSearched = owner.search(&search) { record in
                    guard fits(record, tally.began), owner.isRecallable(record) else { return nil }
                    if request.isTrial {
                        told.count(record.lease == nil ? .cancelled : .requested)
                    } else {
                        found.append(record.id)
                    }
                    return nil
                }
            } else {
                for id in found.prefix(Limits.cancelledPerStep) { told.count(cancel(id, tally)) }
                found = found.dropFirst(Limits.cancelledPerStep)
                turn()
            }
            guard found.isEmpty else { return false }
            // The disks and the backups have enough to do, or the asker has waited for long: it goes on from here.
            let isEnough =
                node.now - begin > Limits.recallTime || node.ledgers.isCongested
            if !isSearched, isStopped || !request.isTrial && isEnough {
                search.stop()
                isSearched = true
            }
            guard isSearched else { return false }
            told.stoppedAt = search.stoppedAt
            told.covered = covered(since: tally.terms)
            tally.done = { [told] isCommitted in
                var told = told
                told.isCommitted = isCommitted
                reply(told)
            }
            tally.finish()
            return true
        }
    }

    private func cancel(_ id: TaskID, _ tally: Tally) -> CancelDecision {
        let number = commits.newRequest()
        let decision = owner.cancel(id, request: number, timestamp: node.timestamp, into: &effects)
        if decision == .cancelled || decision == .requested {
            tally.open += 1
            whenCommitted(number) { tally.committed($0) }
        }
        return decision
    }
}

/// What a change of many tasks waits for: the commits of all its parts. Only on the loop.
private final class Tally: @unchecked Sendable {
    let began: Timestamp
    let terms: [LedgerID: Term]
    var open = 0
    var isCommitted = true
    var done: ((Bool) -> Void)?

    init(began: Timestamp, terms: [LedgerID: Term]) {
        self.began = began
        self.terms = terms
    }

    func committed(_ isCommitted: Bool) {
        open -= 1
        if !isCommitted { self.isCommitted = false }
        finish()
    }

    func finish() {
        guard open == 0, let done else { return }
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
    /// Cancelling a task takes about as long as looking at a hundred.
    fileprivate static let cancelledPerStep = 100
    /// How long one request may go on cancelling: it is waited for, and its commits come on top.
    fileprivate static let recallTime = Duration.seconds(2)
}
