import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Relays outcomes, progress and extensions to the owners of the leases. Each has three results: the owner has committed
/// it, the lease is known to be over, or neither is known within `Limits.ownerRetryTimeout`.
extension NodeWorkerService {
    /// Repeats `attempt` until it returns true, because the tasks may be changing owners. Gives up after a timeout.
    func retryDuringOwnerChange(_ attempt: () async -> Bool) async {
        let deadline = node.now + Limits.ownerRetryTimeout
        while await !attempt(), node.now < deadline, !Task.isCancelled {
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
    }

    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict] {
        await onLoopIfQuick(toRecord: outcomes) { await reportOutcomes(outcomes, mayDelayCommit: false) }
    }

    /// - Parameter mayDelayCommit: whether outcomes of this node's own tasks may wait for a later commit (`CommitDelay`).
    func reportOutcomes(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)], mayDelayCommit: Bool) async
        -> [LeaseVerdict]
    {
        guard !outcomes.isEmpty else { return [] }
        var reports: [(position: Int, report: WorkerReport)] = []
        var verdicts = [LeaseVerdict](
            repeating: .ownerUnreachable, count: outcomes.count)
        let largeResults = await storeLargeResults(among: outcomes)
        for (position, entry) in outcomes.enumerated() {
            let outcome: AttemptOutcome
            switch entry.outcome {
            case .completed(let result) where largeResults.keys.contains(position):
                guard let detached = largeResults[position] ?? nil else {
                    verdicts[position] = .unavailable(
                        "no node has enough disk space for a result of \(result.count) bytes; see `apus status`")
                    continue
                }
                outcome = .completed(.detached(detached))
            case .completed(let result): outcome = .completed(.inline(result))
            case .failed(let failure): outcome = .failed(failure)
            case .released, .unstarted: outcome = .released
            case .interrupted: outcome = .stopped
            case .suspended(let suspension):
                guard
                    let prepared = await node.dependencyResolver.attemptOutcome(
                        for: suspension, of: entry.lease.attempt.id)
                else {
                    verdicts[position] = .unavailable(
                        "the wait cannot be recorded now, because a node is full or unreachable; resend the same request"
                    )
                    continue
                }
                outcome = prepared
            }
            var report = AttemptReport(attempt: entry.lease.attempt, outcome: outcome)
            if case .unstarted = entry.outcome { report.isUnstarted = true }
            reports.append((position, WorkerReport(holder: entry.lease.holder, report: report)))
        }
        await retryDuringOwnerChange {
            reports = await sendReportsReturningUnsettled(
                reports, mayDelayCommit: mayDelayCommit, storingVerdictsIn: &verdicts)
            return reports.isEmpty
        }
        await node.workerRequests.removeFinishedLeases(
            zip(outcomes, verdicts).compactMap { entry, verdict in
                if case .settled = verdict { entry.lease } else { nil }
            })
        return verdicts
    }

    /// Stores the results that are too large for a ledger, concurrently so that they share disk syncs.
    ///
    /// - Returns: The location of each such result by its position, or nil if no node could store it.
    private func storeLargeResults(among outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async
        -> [Int: DetachedResult?]
    {
        let limit = node.inlineResultBytes
        var large: [(position: Int, attempt: AttemptID, bytes: [UInt8])] = []
        for (position, entry) in outcomes.enumerated() {
            guard case .completed(let result) = entry.outcome, result.count > limit else { continue }
            large.append((position, entry.lease.attempt, result))
        }
        guard !large.isEmpty else { return [:] }
        // A node of the previous release accepts only eight results at a time.
        let bound = Bound.resultFile.limited(toCount: node.usesCurrentFormats ? .max : 1)
        var locations: [Int: DetachedResult?] = [:]
        for batch in large.splitIntoBatches(within: bound, byteSize: \.bytes.count) {
            let stored = await concurrentMap(Array(batch)) { [node] in
                await node.largeResults.storeLargeResult($0.bytes, of: $0.attempt)
            }
            for (result, location) in zip(batch, stored) { locations[result.position] = .some(location) }
        }
        return locations
    }

    /// Sends each report to the task's owner and stores the verdicts.
    ///
    /// - Returns: the reports for which no owner returned a verdict.
    private func sendReportsReturningUnsettled(
        _ reports: [(position: Int, report: WorkerReport)], mayDelayCommit: Bool,
        storingVerdictsIn verdicts: inout [LeaseVerdict]
    ) async -> [(position: Int, report: WorkerReport)] {
        let routes = LedgerRoutes(reports, in: node.reportingView, ledger: \.report.report.attempt.ledger)
        var remaining = routes.unknown
        for (position, _) in routes.deleted { verdicts[position] = .settled(isRecorded: false, status: nil, next: nil) }
        let parts = routes.byOwner.flatMap { owner, reports in
            reports.splitIntoBatches(within: .reports, byteSize: \.report.report.cost).map {
                (owner: owner, reports: Array($0))
            }
        }
        let responses = await concurrentMap(parts) { [self] part in
            if mayDelayCommit, part.owner == node.name {
                return await node.awaitCallbackOnLoop { [self] reply in
                    node.queue.onLoop {
                        $0.workers.recordWorkerOutcomes(
                            part.reports.map(\.report), mayDelayCommit: true, on: $0, reply: reply)
                    }
                }
            }
            let result = await node.rpc.call(
                .workerOutcomes, part.reports.map(\.report), at: part.owner, within: Limits.commitDeadline + .seconds(1)
            )
            return node.valueOrLogError(result, at: .request, effect: "the worker must resend its task results")
        }
        for (part, response) in zip(parts, responses) {
            for (index, (position, report)) in part.reports.enumerated() {
                guard let response, index < response.count, let verdict = response[index] else {
                    remaining.append((position, report))
                    continue
                }
                verdicts[position] = .settled(
                    isRecorded: verdict.isRecorded, status: verdict.status,
                    next: verdict.due.map {
                        Timestamp(milliseconds: node.timestamp.milliseconds + ($0 - node.now).milliseconds)
                    })
            }
        }
        return remaining
    }

    func reportProgress(_ update: AttemptUpdate, for lease: WorkerLease) async -> AttemptUpdate.Response? {
        await reportProgress(update, for: lease.holder)
    }

    /// Sends an attempt's progress and checkpoint to the task's owner. `holder` is a worker, or this node for one of
    /// its own slots.
    ///
    /// - Returns: the owner's response once any checkpoint is committed, or nil if the owner is unreachable.
    func reportProgress(_ update: AttemptUpdate, for holder: NodeID) async -> AttemptUpdate.Response? {
        var response: AttemptUpdate.Response?
        await retryDuringOwnerChange {
            let routes = LedgerRoutes([update], in: node.reportingView, ledger: \.attempt.ledger)
            if let owner = routes.byOwner.first?.owner {
                let result = await node.rpc.call(
                    .reportProgress, ProgressRequest(holder: holder, update: update), at: owner,
                    within: Limits.commitDeadline + .seconds(1))
                response = node.valueOrLogError(result, at: .request, effect: "the progress update is delayed")
                // An owner that has just given up the ledger says so at once, which appears as a timeout.
                if case .failure(.timedOut) = result { return false }
            } else if !routes.deleted.isEmpty {
                response = .stop(.lost)
            }
            // Otherwise only checkpoints are retried, because the next progress update soon replaces a lost one.
            return response != nil || update.checkpoint == nil
        }
        return response
    }

    func extendLeases(_ leases: [WorkerLease], by leaseDuration: Duration) async -> [StoppedLease]? {
        var remaining = leases
        var stopped: [StoppedLease] = []
        await retryDuringOwnerChange {
            let routes = LedgerRoutes(remaining, in: node.reportingView, ledger: \.attempt.ledger)
            remaining = routes.unknown
            stopped += routes.deleted.map { StoppedLease($0, .lost) }
            let grants = await concurrentMap(routes.byOwner) { [node] owner, held in
                let renewal = WorkerLeaseRequest(
                    worker: held[0].holder.name, leaseMilliseconds: UInt32(clamping: leaseDuration.milliseconds),
                    held: held)
                let response = await node.rpc.call(.acquireLeases, renewal, at: owner, within: Limits.ownerLeaseTimeout)
                return node.valueOrLogError(response, at: .request, effect: "the lease extension is delayed")
            }
            for (route, grant) in zip(routes.byOwner, grants) {
                if let grant { stopped += grant.stopped } else { remaining += route.items }
            }
            return remaining.isEmpty
        }
        return remaining.isEmpty ? stopped : nil
    }
}

extension LeaseVerdict {
    static let ownerUnreachable = LeaseVerdict.unavailable("the task's owner is unreachable; resend the same request")
}
