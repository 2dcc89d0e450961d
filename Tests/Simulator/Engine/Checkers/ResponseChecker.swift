import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Checks each response to a client as soon as the response arrives.
///
/// - Every running node that a submission's receipt names as a holder has the task.
/// - No node reports an acknowledged task as unknown (404) or expired (410) before its retention ends.
/// - A reported outcome never changes, and matches what handlers and clients did.
///
/// `@unchecked`: used only on the simulation thread.
final class ResponseChecker: @unchecked Sendable {
    private let world: World
    private let groundTruth: GroundTruth
    private let inspector: ClusterInspector
    private let submissions: Submissions
    /// Returns whether Redis has lost data at any time in this run.
    var hasRedisLostData: () -> Bool = { false }
    private(set) var liveStatsChecker = LiveStatsChecker()
    private(set) var receiptCount = 0
    private(set) var outcomeCount = 0
    private(set) var diagnosisCount = 0
    /// The number of responses that were checked for queries about a task's state at an earlier time.
    private(set) var earlierStateCount = 0
    private(set) var faultFreeEarlierStateCount = 0

    init(_ groundTruth: GroundTruth, _ inspector: ClusterInspector, _ submissions: Submissions) {
        self.groundTruth = groundTruth
        self.inspector = inspector
        self.submissions = submissions
        world = groundTruth.world
    }

    func checkResponse(_ response: Clients.Response) -> Violation? {
        switch response {
        case .accepted(let tasks, _): checkReceiptHolders(of: tasks)
        case .repeated(let first, let second, let node):
            checkReusedIdempotencyKey(
                firstTask: first, secondTask: second, reuseDescription: "by the same request", node: node)
        case .wrongTaskForKey(let id, let node):
            Violation(
                .falseKey, "node \(node) responded with \(id), which has a different idempotency key", at: world.now)
        case .full(let count, let batchSize, let node):
            checkCapacityRejection(taskCount: count, ofBatch: batchSize, onNode: node)
        case .keysFull(let home): checkKeyCapacityRejection(byNode: home)
        case .overwritten(let bound, let id, let node):
            checkReusedIdempotencyKey(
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
            checkDiagnosis(diagnosis, of: id, fromNode: node, requestedAt: requestedAt)
        case .diagnosis(let id, .failure(.unknown), let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "unknown", fromNode: node, requestedAt: requestedAt)
        case .diagnosis(let id, .failure(.expired), let node, let requestedAt):
            checkNotFoundResponse(for: id, reportedAs: "expired", fromNode: node, requestedAt: requestedAt)
        case .diagnosis: nil
        case .workflow(let id, let lookup, let node, let requestedAt):
            checkWorkflowLookup(lookup, of: id, fromNode: node, requestedAt: requestedAt)
        case .added(let addition): checkAddedStepsAreReplicated(addition)
        case .bulkChange(let bulkChange, let outcome, _, let requestedAt):
            recordBulkPurge(bulkChange, outcome: outcome, requestedAt: requestedAt)
        case .bulkCancel(let customer, let outcome, _, let requestedAt):
            CancelAllChecker(
                customer: customer, requestedAt: requestedAt, world: world, groundTruth: groundTruth,
                submissions: submissions
            )
            .violation(after: outcome, isExempt: isExemptFromChecks)
        case .backup(let checker): checker.firstViolation()
        case .revoked(let digest): checkRevokedTokenIsRejected(digest: digest)
        case .list(let customer, let page, let node, let requestedAt):
            ListChecker(
                customer: customer, requestedAt: requestedAt, world: world, groundTruth: groundTruth,
                submissions: submissions
            )
            .violation(in: page, fromNode: node, isExempt: isExemptFromChecks)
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

    /// Checks that a node which rejected `count` tasks as full was really near its capacity. Only unfinished tasks use
    /// capacity; finished tasks that wait to be written to the registry do not.
    private func checkCapacityRejection(taskCount count: Int, ofBatch batchSize: Int, onNode node: Int) -> Violation? {
        // Any node may be a secondary that lacks memory, or the disk space to rewrite its payloads.
        if world.settings.diskPayloads != nil, world.nodes.contains(where: { groundTruth.mayExitOnDiskFault($0.index) })
        {
            return nil
        }
        if MemoryChecker(world).mayLackRoom(forBatchOf: batchSize) { return nil }
        let open = world.nodes[node].inspect { core in
            core.servedLedgers.reduce(0) { $0 + $1.copy.state.usage.unfinishedCount }
        }
        // A leaving node accepts nothing itself, and passes on the rejection of the peer to which it forwards.
        guard let open, world.nodes[node].state == .up, open + count < world.settings.maxQueued / 2,
            !groundTruth.wasAffectedByFault(node, since: world.now),
            !groundTruth.mayExitOnDiskFault(node), world.now - groundTruth.viewSince > .seconds(5)
        else { return nil }
        return Violation(
            .rejectedDespiteCapacity,
            "node \(node) rejected \(count) tasks as full, but has only \(open) of \(world.settings.maxQueued) unfinished tasks",
            at: world.now)
    }

    private func checkKeyCapacityRejection(byNode home: NodeName) -> Violation? {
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

    private func checkReusedIdempotencyKey(
        firstTask first: TaskID, secondTask second: TaskID, reuseDescription wording: String, node: Int
    ) -> Violation? {
        guard first != second || wording == "by another request",
            !inspector.isIdempotencyKeyExempt(of: first, sentAt: submissions.firstSendTime(of: first))
        else { return nil }
        return Violation(
            .keyTwice, "\(first) was accepted under a key, and \(second) \(wording) at node \(node)", at: world.now)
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

    /// Returns whether a client has requested a purge that may include the task, either by ID or as a dead letter.
    func mayBePurged(_ id: TaskID) -> Bool {
        guard let known = submissions[id] else { return submissions.isBulkPurgeRequested(forQueue: nil) }
        if known.isPurgeRequested { return true }
        guard submissions.isBulkPurgeRequested(forQueue: known.task.spec.queue) else { return false }
        // A bulk purge removes only dead letters, so the task must have been able to fail. A task with dependencies
        // always qualifies, because it can fail without running when a dependency fails.
        return known.task.style == .dependent
            || world.observations.runs(of: id).contains { if case .failed? = $0.end { true } else { false } }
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
            guard let known = submissions[id], !known.isRetryRequested, !isExemptFromChecks(id),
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
            if mayBeLostWithRegistry(id) { return nil }
            return Violation(.denied, "node \(node) reported the workflow \(id) as unknown", at: world.now)
        case .success(let workflow):
            guard workflow.root.status.isFinal else { return nil }
            return submissions.workflows.recordAndCheckFinalStatus(
                of: id, run: workflow.root.run, status: workflow.root.status, at: world.now)
        case .failure: return nil
        }
    }

    /// Checks that a task's history begins with the acceptance, has ascending run numbers, and lists no attempt twice.
    private func checkDiagnosis(_ diagnosis: TaskDiagnosis, of id: TaskID, fromNode node: Int, requestedAt: Instant)
        -> Violation?
    {
        diagnosisCount += 1
        if isExemptFromChecks(id) { return nil }
        var leases: Set<FencingToken?> = []
        var run: UInt32 = 1
        for (number, transition) in diagnosis.transitions.enumerated() {
            let isFirst = number == 0
            let isDuplicateLease = transition.kind == .leased && !leases.insert(transition.token).inserted
            if (transition.kind == .accepted) != isFirst || transition.run < run || isDuplicateLease {
                let kinds = diagnosis.transitions.map { "\($0.kind) \($0.run)/\($0.attempt ?? 0)" }
                return Violation(
                    .impossibleOutcome, "node \(node) returned an impossible history for \(id): \(kinds)", at: world.now
                )
            }
            run = transition.run
        }
        if let problem = problemWithReportedBlockers(in: diagnosis)
            ?? AttemptNumberChecker.problem(in: diagnosis.transitions, runs: world.observations.runs(of: id))
            ?? (groundTruth.wasMemoryCritical ? nil : LogChecker.problem(in: diagnosis))
        {
            return Violation(
                .impossibleOutcome, "node \(node) returned a wrong diagnosis for \(id): \(problem)", at: world.now)
        }
        return submissions.checkReportedState(
            id, run: diagnosis.task.run, isCommitted: diagnosis.task.status.isFinal,
            priority: diagnosis.task.spec.priority,
            requestedAt: requestedAt, at: world.now)
    }

    /// Checks the tasks that a diagnosis names as blocking a waiting task. Each blocking task must appear in both
    /// `blockers` and `detail`, and must be related to the waiting task. Returns a description of the problem, or nil
    /// if there is none.
    private func problemWithReportedBlockers(in diagnosis: TaskDiagnosis) -> String? {
        let (task, explanation) = (diagnosis.task, diagnosis.explanation)
        switch explanation.reason {
        case .order where explanation.ahead != 0:
            guard let head = explanation.blockers.first?.id, head != task.id, explanation.blockers.count == 1 else {
                return "it names no other task as the head of the ordering key"
            }
            if let known = submissions[head], let key = known.task.spec.orderingKey, key != task.spec.orderingKey {
                return "\(head) has the ordering key \(key)"
            }
        case .dependencies:
            guard !explanation.waitsFor.isEmpty else { return nil }
            if explanation.blockers.isEmpty { return "it names no dependency" }
        case .queuePaused, .rateLimit, .concurrency, .typeLimit, .breakerOpen:
            return explanation.blockers.map(\.name) == [explanation.reason.rawValue]
                ? nil : "it does not name the limit"
        default: return nil
        }
        return explanation.blockers.first.flatMap {
            explanation.detail.contains($0.text) ? nil : "the detail omits \($0.text)"
        }
    }

    private func checkEarlierState(
        of id: TaskID, at time: Instant, lookup: Result<HistoricalLookup, TaskLookupError>, fromNode node: Int
    )
        -> Violation?
    {
        guard let known = submissions[id], !isExemptFromChecks(id) else { return nil }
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

    /// Checks that a submitted task is really stored on every node that the submission response lists for it. Only the
    /// last task of a batch is checked, because a batch consists of adjacent entries in one ledger.
    private func checkReceiptHolders(of tasks: [AcceptedTask]) -> Violation? {
        guard let task = tasks.last else { return nil }
        receiptCount += 1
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
            // Tolerate a missing task after a recent view change or data loss. A new view may have removed this replica
            // between the commit and the response, or the node may have lost its disk.
            guard hasTask == false, !isLate, !isExemptFromChecks(task.id),
                world.now - groundTruth.viewSince > .seconds(1), !groundTruth.hasRecentDataLoss(onNodeNamed: name)
            else { continue }
            // A view that removes this replica may have been installed since the last inspection.
            if let violation = inspector.inspectAllNodes() { return violation }
            guard world.now - groundTruth.viewSince > .seconds(1) else { continue }
            // Tolerate a missing task that was evicted or is in the registry. A ledger that is being drained for
            // deletion evicts every task that the registry stores.
            if inspector.history(of: task.id)?.isEvicted == true || world.redis?.results[task.id] != nil { continue }
            return Violation(
                .falseReceipt, "the receipt of \(task.id) lists node \(node.index), which does not have the task",
                at: world.now)
        }
        return nil
    }

    /// Checks that steps added to a workflow are on every replica that the newest view lists for the workflow's ledger.
    /// Only the last step is checked, because the steps are replicated in order.
    private func checkAddedStepsAreReplicated(_ addition: Observations.Addition) -> Violation? {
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
            // A view that removes this replica may have been installed since the last inspection.
            if let violation = inspector.inspectAllNodes() { return violation }
            guard world.now - groundTruth.viewSince > .seconds(1) else { return nil }
            if world.redis?.results[id] != nil || isOnlyInRegistry(id) { continue }
            return Violation(
                .falseWorkflow,
                "\(addition.task) received an acknowledgment for adding \(id) to \(addition.workflow), but node \(index) does not have it",
                at: world.now)
        }
        return nil
    }

    /// Checks a task snapshot against the submission and against earlier responses.
    /// - Parameter confirmsChange: Whether the snapshot is the response to an applied change, and must therefore be
    ///   committed (rule R5). Other responses may show an unfinished run that is not yet committed.
    private func checkSnapshot(
        of id: TaskID, snapshot: TaskSnapshot, fromNode node: Int, requestedAt: Instant, confirmsChange: Bool = false
    ) -> Violation? {
        world.observations.recordPayload(snapshot.spec.payload, of: id, readBy: .lookup)
        if !groundTruth.wasMemoryCritical, let problem = LogChecker.problem(in: snapshot) {
            return Violation(.impossibleOutcome, "node \(node) returned \(id), but \(problem)", at: world.now)
        }
        // Treat the task as possibly uncommitted. Unlike real clients, simulated clients can look up task IDs that no
        // response has returned yet.
        if let violation = submissions.checkTaskMatchesSubmission(
            id, spec: snapshot.spec, at: world.now, isCommitted: false)
        {
            return violation
        }
        if !isExemptFromChecks(id),
            let violation = submissions.checkReportedState(
                id, run: snapshot.run, isCommitted: confirmsChange || snapshot.status.isFinal,
                priority: snapshot.spec.priority, requestedAt: requestedAt, at: world.now)
        {
            return violation
        }
        guard let outcome = ReportedOutcome(snapshot) else {
            guard let (reported, at) = submissions[id]?.reportedOutcomes[snapshot.run], at < requestedAt,
                !isExemptFromChecks(id)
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
        if isExemptFromChecks(id) { return nil }
        let outcome = inspector.ignoringLostResult(in: outcome, of: inspector.findTaskRecord(of: id)?.record)
        if let violation = submissions.recordAndCheckOutcome(of: id, outcome: outcome, at: world.now) {
            return violation
        }
        return checkOutcomeIsPossible(for: id, outcome: outcome)
    }

    private func isExemptFromChecks(_ id: TaskID) -> Bool {
        inspector.isExemptFromChecks(id, sentAt: submissions[id]?.sentAt)
    }

    /// Checks that an outcome follows from what the handlers did, or from the task's options.
    func checkOutcomeIsPossible(for id: TaskID, outcome: ReportedOutcome) -> Violation? {
        guard let known = submissions[id], !isExemptFromChecks(id) else { return nil }
        let runs = world.observations.runs(of: id).filter { $0.token.run == outcome.run }
        let isPossible: Bool
        switch outcome.status {
        case .completed:
            isPossible = runs.contains { $0.end == .completed }
        case .failed:
            switch outcome.failure {
            case "scripted":
                isPossible =
                    runs.contains { if case .failed? = $0.end { true } else { false } }
                    && (known.task.script.outcome == .failsPermanently
                        || mayHaveNoRetryLeft(known.task.spec, attemptCount: runs.count))
            case "timeout": isPossible = mayHaveNoRetryLeft(known.task.spec, attemptCount: runs.count)
            case "interrupted": isPossible = known.task.spec.delivery == .atMostOnce
            // This failure means that the result could not be stored. It occurs only while a disk rejects writes and no
            // other node is reachable.
            case "result_not_kept":
                isPossible =
                    runs.contains { $0.end == .completed }
                    && mayHaveNoRetryLeft(known.task.spec, attemptCount: runs.count)
                    && groundTruth.machines.contains { $0.activeDiskFaults > 0 || $0.lastDiskFaultEnd != nil }
            case "dependency_failed": isPossible = runs.isEmpty && known.task.spec.dependencies.onFailure == .fail
            // Require only three observed handler runs, although a task needs `Limits.poisonInterruptions`
            // interruptions to fail as poison. The cluster also counts an attempt as interrupted if the process exits
            // just as that attempt starts or ends.
            case "poison": isPossible = runs.count >= 3
            default: isPossible = false
            }
        case .cancelled:
            isPossible =
                submissions.isCancelRequested(known)
                || known.task.spec.dependencies.onFailure == .cancel && runs.isEmpty
        case .expired: isPossible = known.task.spec.expiry != nil
        case .scheduled, .blocked, .pending, .processing: isPossible = false
        }
        guard !isPossible else { return nil }
        let ends = runs.map { "\($0.token): \($0.end.map { "\($0)" } ?? "runs")" }
        return Violation(
            .impossibleOutcome,
            "\(id) (\(known.task.style.rawValue)) was reported as \(outcome), but its handler runs are \(ends)",
            at: world.now)
    }

    /// Returns whether the task may have used all its retries, given the number of attempts that started. Always true
    /// for a task for external workers, because a lease can time out although the worker never received it.
    private func mayHaveNoRetryLeft(_ spec: TaskSpec, attemptCount runs: Int) -> Bool {
        spec.type == SimulatedWorkers.taskType || runs > (spec.delivery == .atMostOnce ? 0 : Int(spec.retry.maxRetries))
    }

    private func checkNotFoundResponse(
        for id: TaskID, reportedAs wording: String, fromNode node: Int, requestedAt: Instant
    ) -> Violation? {
        guard let known = submissions[id], let accepted = known.acceptedAt, accepted < requestedAt,
            !isExemptFromChecks(id)
        else {
            return nil
        }
        if mayBePurged(id) { return nil }
        // An outcome that the ledger had handed over to Redis is lost when Redis loses its data.
        if mayBeLostWithRegistry(id) { return nil }
        return Violation(
            .denied,
            "node \(node) reported \(id) as \(wording), but it was accepted \((requestedAt - accepted).milliseconds) ms earlier"
                + (known.reportedOutcomes[known.run].map { ", and reported as \($0.outcome)" } ?? ""), at: world.now)
    }

    /// Returns whether the task may have been lost when Redis lost its data, because no ledger held the task any
    /// longer. A ledger normally keeps finished tasks, even across a failover, and evicts them only when it has too
    /// many.
    func mayBeLostWithRegistry(_ id: TaskID) -> Bool {
        // After a disk fault, a ledger may have evicted the task early, because a node with a full disk evicts the
        // outcomes that have result files.
        let hadDiskSpace = groundTruth.machines.allSatisfy { $0.activeDiskFaults == 0 && $0.lastDiskFaultEnd == nil }
        let isKept = hadDiskSpace && !world.settings.hasShortRetention
        // Under a memory limit, a ledger also evicts outcomes that a failing Redis has not stored.
        let mayBeUnwritten =
            groundTruth.wasMemoryCritical || world.settings.memoryBytes != nil && groundTruth.hadRedisFault
        return (hasRedisLostData() || mayBeUnwritten) && !isKept && isOnlyInRegistry(id)
    }

    /// Returns whether the task's ledger no longer holds the task, because the ledger has evicted the task or was
    /// deleted. The outcome then exists at most in Redis.
    func isOnlyInRegistry(_ id: TaskID) -> Bool {
        if inspector.history(of: id)?.isEvicted == true || inspector.isEvicted(id) { return true }
        return inspector.ledger(containing: id).map { groundTruth.view?.ledger($0) == nil } ?? false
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
