import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Passes each response to a client to its checker as soon as it arrives, and itself checks the reported states of tasks:
///
/// - No node reports an acknowledged task as unknown (404) or expired (410) before its retention ends.
/// - A reported outcome never changes.
///
/// `@unchecked`: used only on the simulation thread.
final class ResponseChecker: @unchecked Sendable {
    private let world: World
    private let groundTruth: GroundTruth
    private let inspector: ClusterInspector
    private let submissions: Submissions
    let exemptions: Exemptions
    private(set) var liveStatsChecker = LiveStatsChecker()
    private(set) var receiptCount = 0
    private(set) var outcomeCount = 0
    /// The number of responses that were checked for queries about a task's state at an earlier time.
    private(set) var earlierStateCount = 0
    private(set) var faultFreeEarlierStateCount = 0

    init(_ groundTruth: GroundTruth, _ inspector: ClusterInspector, _ submissions: Submissions) {
        self.groundTruth = groundTruth
        self.inspector = inspector
        self.submissions = submissions
        world = groundTruth.world
        exemptions = Exemptions(groundTruth, inspector, submissions)
    }

    func checkResponse(_ response: Clients.Response) -> Violation? {
        let submissionChecker = SubmissionChecker(exemptions: exemptions)
        if case .accepted(let tasks, _) = response, !tasks.isEmpty { receiptCount += 1 }
        return switch response {
        case .accepted(let tasks, _): submissionChecker.checkReceiptHolders(of: tasks)
        case .repeated(let first, let second, let node):
            submissionChecker.checkReusedIdempotencyKey(
                firstTask: first, secondTask: second, reuseDescription: "by the same request", node: node)
        case .wrongTaskForKey(let id, let node):
            Violation(
                .falseKey, "node \(node) responded with \(id), which has a different idempotency key", at: world.now)
        case .full(let count, let batchSize, let node):
            submissionChecker.checkCapacityRejection(taskCount: count, ofBatch: batchSize, onNode: node)
        case .keysFull(let home): submissionChecker.checkKeyCapacityRejection(byNode: home)
        case .overwritten(let bound, let id, let node):
            submissionChecker.checkReusedIdempotencyKey(
                firstTask: bound, secondTask: id, reuseDescription: "by another request", node: node)
        case .task(let id, .found(let snapshot), let node, let requestedAt):
            checkSnapshot(of: id, snapshot: snapshot, fromNode: node, requestedAt: requestedAt)
        case .task(let id, .archived(let document), let node, _):
            checkArchivedOutcome(of: id, document: document, fromNode: node)
        case .task(let id, .unknown, let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "unknown", fromNode: node, requestedAt: requestedAt)
        case .task(let id, .expired, let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "expired", fromNode: node, requestedAt: requestedAt)
        case .task(_, .unavailable, _, _): nil
        case .cancel(let id, .success(.cancelled(let snapshot)), let node, let requestedAt),
            .cancel(let id, .success(.finished(let snapshot)), let node, let requestedAt):
            checkSnapshot(of: id, snapshot: snapshot, fromNode: node, requestedAt: requestedAt)
        case .cancel(let id, .failure(.unknown), let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "unknown", fromNode: node, requestedAt: requestedAt)
        case .cancel: nil
        case .change(let change, let id, let outcome, let node, let requestedAt):
            checkChangeResponse(change, to: id, outcome: outcome, fromNode: node, requestedAt: requestedAt)
        case .diagnosis(let id, .success(let diagnosis), let node, let requestedAt):
            DiagnosisChecker(exemptions: exemptions).checkDiagnosis(
                diagnosis, of: id, fromNode: node, requestedAt: requestedAt)
        case .diagnosis(let id, .failure(.unknown), let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "unknown", fromNode: node, requestedAt: requestedAt)
        case .diagnosis(let id, .failure(.expired), let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "expired", fromNode: node, requestedAt: requestedAt)
        case .diagnosis: nil
        case .workflow(let id, let lookup, let node, let requestedAt):
            checkWorkflowLookup(lookup, of: id, fromNode: node, requestedAt: requestedAt)
        case .added(let addition): submissionChecker.checkAddedStepsAreReplicated(addition)
        case .bulkChange(let bulkChange, let outcome, _, let requestedAt):
            recordBulkPurge(bulkChange, outcome: outcome, requestedAt: requestedAt)
        case .bulkCancel(let customer, let outcome, _, let requestedAt):
            CancelAllChecker(
                customer: customer, requestedAt: requestedAt, world: world, groundTruth: groundTruth,
                submissions: submissions
            )
            .violation(after: outcome, isExempt: exemptions.isExemptFromChecks)
        case .backup(let checker): checker.firstViolation()
        case .revoked(let digest): checkRevokedTokenIsRejected(digest: digest)
        case .list(let customer, let page, let node, let requestedAt):
            ListChecker(
                customer: customer, requestedAt: requestedAt, world: world, groundTruth: groundTruth,
                submissions: submissions
            )
            .violation(in: page, fromNode: node, isExempt: exemptions.isExemptFromChecks)
        case .earlierState(let id, _, .failure(.unknown), let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "unknown", fromNode: node, requestedAt: requestedAt)
        case .earlierState(let id, _, .failure(.expired), let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "expired", fromNode: node, requestedAt: requestedAt)
        case .earlierState(let id, let at, let lookup, let node, _):
            checkEarlierState(of: id, at: at, lookup: lookup, fromNode: node)
        case .liveStats(let stats, let past, let requestedAt):
            liveStatsChecker.clusterStatsProblem(of: stats, history: past, requestedAt: requestedAt, at: world.now).map
            {
                Violation(.falseLiveStats, $0, at: world.now)
            }
        case .status(let report):
            CountChecker.countMismatch(in: report).map { Violation(.falseLiveStats, $0, at: world.now) }
        case .message(let topic, let publication, let node, let sent):
            submissions.topics.checkPublication(
                publication, topic: topic, fromNode: node, sentAt: sent, at: world.now,
                exemptUntil: groundTruth.exemptUntil
            ) { [inspector] id, since in inspector.isIdempotencyKeyExempt(of: id, sentAt: since) }
        }
    }

    // MARK: Task changes

    private func checkChangeResponse(
        _ change: TaskChange, to id: TaskID, outcome: Result<TaskChangeOutcome, TaskLookupError>, fromNode node: Int,
        requestedAt: Instant
    ) -> Violation? {
        switch outcome {
        case .success(.applied(let snapshot?)):
            if case .change(let priority, let delay) = change {
                submissions.recordConfirmedChange(
                    to: id, priority: priority, delayMilliseconds: delay, requestedAt: requestedAt, at: world.now)
            }
            // Check the snapshot like any other response, including its outcome, because the task may have finished
            // again since the change was applied.
            return checkSnapshot(
                of: id, snapshot: snapshot, fromNode: node, requestedAt: requestedAt, confirmsChange: true)
        case .success(.rejected(_, let snapshot?)):
            return checkSnapshot(of: id, snapshot: snapshot, fromNode: node, requestedAt: requestedAt)
        case .failure(.unknown):
            return checkNotFoundResponse(for: id, reportedAs: "unknown", fromNode: node, requestedAt: requestedAt)
        case .success(.applied(nil)) where change == .purge:
            submissions.recordPurge(id, at: world.now)
            return nil
        case .success(.applied(nil)), .success(.rejected(_, nil)), .failure: return nil
        }
    }

    /// Records the known dead letters that a completed bulk purge must have removed. Does nothing if the cluster view
    /// changed around the time of the request. Always returns nil.
    private func recordBulkPurge(
        _ bulkChange: DeadLetterChange, outcome: DeadLetterChangeDocument, requestedAt: Instant
    ) -> Violation? {
        guard bulkChange.isPurge, outcome.missing.isEmpty, outcome.left == 0, submissions.lastBulkRetry == nil,
            groundTruth.viewSince + .seconds(5) < requestedAt
        else { return nil }
        for id in submissions.deadLetters {
            guard let known = submissions[id], !known.isRetryRequested, !exemptions.isExemptFromChecks(id),
                bulkChange.filter.queue == nil || bulkChange.filter.queue == known.task.spec.queue,
                let (reported, at) = known.reportedOutcomes[1], at < requestedAt,
                reported.status == .failed, reported.failure == bulkChange.filter.error
            else { continue }
            submissions.recordPurge(id, at: world.now)
        }
        return nil
    }

    /// Checks that an acknowledged workflow is found, and that its final status never changes.
    private func checkWorkflowLookup(
        _ lookup: Result<WorkflowSnapshot, TaskLookupError>, of id: TaskID, fromNode node: Int, requestedAt: Instant
    )
        -> Violation?
    {
        guard let known = submissions.workflows[id], let accepted = known.acceptedAt, accepted < requestedAt,
            !inspector.isExemptFromChecks(id, sentAt: known.sentAt)
        else { return nil }
        switch lookup {
        case .failure(.unknown), .failure(.expired):
            if exemptions.mayBeLostWithRegistry(id) { return nil }
            return Violation(.denied, "node \(node) reported the workflow \(id) as unknown", at: world.now)
        case .success(let workflow):
            guard workflow.root.status.isFinal else { return nil }
            return submissions.workflows.recordAndCheckFinalStatus(
                of: id, run: workflow.root.run, status: workflow.root.status, at: world.now)
        case .failure: return nil
        }
    }

    private func checkEarlierState(
        of id: TaskID, at time: Instant, lookup: Result<HistoricalLookup, TaskLookupError>, fromNode node: Int
    )
        -> Violation?
    {
        guard let known = submissions[id], !exemptions.isExemptFromChecks(id) else { return nil }
        groundTruth.recordMaxClockError()
        let past = EarlierStateChecker(id: id, known: known, time: time, world: world, groundTruth: groundTruth)
        earlierStateCount += 1
        if past.isFaultFree { faultFreeEarlierStateCount += 1 }
        return past.lookupProblem(of: lookup, mayBeRetried: known.isRetryRequested || submissions.lastBulkRetry != nil)
            .map {
                problem in
                Violation(
                    .falseEarlierState,
                    "node \(node) reported that \(id) at \(time) (\(past.timestamp.milliseconds)) \(problem)",
                    at: world.now)
            }
    }

    /// Checks a task snapshot against the submission and against earlier responses.
    /// - Parameter confirmsChange: Whether the snapshot is the response to an applied change, and must therefore be
    ///   committed (rule R5). Other responses may show an unfinished run that is not yet committed.
    private func checkSnapshot(
        of id: TaskID, snapshot: TaskSnapshot, fromNode node: Int, requestedAt: Instant, confirmsChange: Bool = false
    ) -> Violation? {
        world.observations.recordPayload(snapshot.spec.payload, of: id, readBy: .lookup)
        if let problem = LogChecker.problem(in: snapshot),
            !groundTruth.applies(.criticalMemory, if: groundTruth.wasMemoryCritical)
        {
            return Violation(.impossibleOutcome, "node \(node) returned \(id), but \(problem)", at: world.now)
        }
        // Treat the task as possibly uncommitted. Unlike real clients, simulated clients can look up task IDs that no
        // response has returned yet.
        if let violation = submissions.checkTaskMatchesSubmission(
            id, spec: snapshot.spec, at: world.now, isCommitted: false)
        {
            return violation
        }
        // A primary that only appeared to exit responds from its own state until its permit expires.
        var mayBeOutdated: Bool {
            snapshot.owner.map { groundTruth.view?.member($0) == nil } == true && groundTruth.mayHaveFalseExitProof
        }
        if !exemptions.isExemptFromChecks(id),
            let violation = submissions.checkReportedState(
                id, run: snapshot.run, isCommitted: confirmsChange || snapshot.status.isFinal,
                priority: snapshot.spec.priority, requestedAt: requestedAt, at: world.now), !mayBeOutdated
        {
            return violation
        }
        guard let outcome = ReportedOutcome(snapshot) else {
            guard let (reported, at) = submissions[id]?.reportedOutcomes[snapshot.run], at < requestedAt,
                !exemptions.isExemptFromChecks(id), !mayBeOutdated
            else { return nil }
            return Violation(
                .twoOutcomes,
                "node \(node) reported \(id) as \(snapshot.status.name), but it was reported earlier as \(reported)",
                at: world.now)
        }
        return checkReportedOutcome(of: id, outcome: outcome, fromNode: node)
    }

    private func checkArchivedOutcome(of id: TaskID, document: [UInt8], fromNode node: Int) -> Violation? {
        guard let outcome = ReportedOutcome(document: document) else {
            return Violation(
                .impossibleOutcome, "the registry value that node \(node) read for \(id) is not an outcome",
                at: world.now)
        }
        return checkReportedOutcome(of: id, outcome: outcome, fromNode: node)
    }

    private func checkReportedOutcome(of id: TaskID, outcome: ReportedOutcome, fromNode node: Int) -> Violation? {
        outcomeCount += 1
        if exemptions.isExemptFromChecks(id) { return nil }
        let outcome = inspector.ignoringLostResult(in: outcome, of: inspector.findTaskRecord(of: id)?.record)
        if let violation = submissions.recordAndCheckOutcome(of: id, outcome: outcome, at: world.now) {
            return violation
        }
        return OutcomeChecker(exemptions: exemptions).checkOutcomeIsPossible(for: id, outcome: outcome)
    }

    private func checkNotFoundResponse(
        for id: TaskID, reportedAs wording: String, fromNode node: Int, requestedAt: Instant
    ) -> Violation? {
        guard let known = submissions[id], let accepted = known.acceptedAt, accepted < requestedAt,
            !exemptions.isExemptFromChecks(id)
        else {
            return nil
        }
        if exemptions.mayBePurged(id) { return nil }
        // An outcome that the ledger had handed over to Redis is lost when Redis loses its data.
        if exemptions.mayBeLostWithRegistry(id) { return nil }
        return Violation(
            .denied,
            "node \(node) reported \(id) as \(wording), but it was accepted \((requestedAt - accepted).milliseconds) ms earlier"
                + (known.reportedOutcomes[known.run].map { ", and reported as \($0.outcome)" } ?? ""), at: world.now)
    }
}

extension ResponseChecker {
    /// Checks that no node with up-to-date settings still accepts a revoked API token. Skipped if all replicas of a
    /// ledger were lost, because the revocation may have been lost with them.
    private func checkRevokedTokenIsRejected(digest: [UInt8]) -> Violation? {
        let acceptingNode = world.nodes.firstIndex { node in
            node.inspect {
                $0.service.security.hasLatestSettings
                    && $0.service.security.tokenRules?.token(withDigest: digest) != nil
            }
                == true
        }
        guard let acceptingNode, groundTruth.exemptUntil == nil else { return nil }
        return Violation(
            .revokedToken, "node \(acceptingNode) holds a permit and still accepts a revoked API token", at: world.now)
    }
}
