import ApusPrimitives
import ApusTaskLedger

/// Checks the tasks of `ScenarioClients` at the end of a run, by comparing the committed entries with what clients and
/// handlers observed.
///
/// The checker needs every entry, so it skips runs in which a replica was damaged or abandoned, or a ledger's history
/// is incomplete.
///
/// - Every acknowledged task is committed.
/// - An attempt receives the payload, the checkpoint and the awaited outcomes that were committed before its lease.
/// - A suspended task resumes when all awaited tasks have finished, or any of them if the task requested that.
///   Otherwise, the task does not resume before its delay ends.
/// - A suspension does not use a retry.
/// - The outcome that a task receives for another task, including the value, is an outcome that the other task really
///   had.
///
/// The extensions check unique keys, external completions and workflows.
struct ScenarioChecker {
    /// The committed state of one task, up to the entry being checked.
    struct CommittedTask {
        let spec: TaskSpec
        let ledger: LedgerID
        /// The numbers (`ScenarioTask.number`) of the client requests in the task's current payload. There can be
        /// several, because requests with the same unique key are merged into one task.
        var payload: [Int]
        /// The numbers (`ScenarioTask.number`) of all client requests that were ever part of the task's payload.
        var allRequests: [Int]
        var wasLeased = false
        /// The outcome of the current run and the position of its entry. Nil while the run is unfinished.
        var end: (kind: String, position: Int)?
        /// The outcomes of all runs.
        var ends: [(kind: String, event: LedgerEvent)] = []
        var retries = 0
        var isReleased = false
        var pause: (token: FencingToken, suspension: Suspension)?
        /// The outcomes of the awaited tasks that have finished since the task was suspended.
        var endedSincePause: [TaskID: ParentOutcome] = [:]
    }

    let world: World
    let plan: SimulationPlan
    let groundTruth: GroundTruth
    let inspector: ClusterInspector
    let exemptions: Exemptions
    let sent: SubmittedScenarios
    /// The committed state of each task, by ID. Iterated only in the order of `ids`, so that runs are deterministic.
    private(set) var committedTasks: [TaskID: CommittedTask] = [:]
    private(set) var ids: [TaskID] = []
    /// The state of each workflow, by the ID of its root task. Never iterated, because dictionary order is not
    /// deterministic.
    var workflows: [TaskID: Workflow] = [:]
    private var parentOutcomes: [(child: TaskID, parent: TaskID, outcome: ParentOutcome)] = []

    /// Creates the checker. Returns nil if the run cannot be checked, because committed entries may be missing.
    init?(_ clients: ScenarioClients, _ inspector: ClusterInspector, _ exemptions: Exemptions) {
        groundTruth = clients.clients.groundTruth
        guard !clients.plan.allowsDataLoss, groundTruth.exemptLedgers.isEmpty, inspector.hasAllEntries
        else { return nil }
        world = clients.world
        plan = clients.plan
        sent = clients.sent
        self.inspector = inspector
        self.exemptions = exemptions
    }

    mutating func firstViolation() -> Violation? {
        do throws(Violation) {
            for (ledger, history) in inspector.histories.sorted(by: { $0.key < $1.key }) {
                for (position, entry) in history.scenarioEntries.enumerated() {
                    try applyEntry(entry, atPosition: position, in: ledger)
                }
            }
            for id in sent.accepted where committedTasks[id] == nil && isLedgerFullyObserved(containing: id) {
                throw makeViolation(.lost, "\(id) was accepted, but no ledger has committed it")
            }
            for reported in parentOutcomes {
                try checkParentOutcome(reported.outcome, of: reported.parent, reportedTo: reported.child)
            }
            try checkUniqueKeyRequests()
            try checkExternalCompletions()
            try checkWorkflowRetries()
            try checkNestedWorkflows()
            return nil
        } catch {
            return error
        }
    }

    func makeViolation(_ invariant: Invariant, _ detail: String) -> Violation {
        Violation(invariant, detail, at: world.now)
    }

    /// Returns whether all entries of the task's ledger were seen. Returns false for a deleted ledger, because its last
    /// entries may never have been inspected.
    func isLedgerFullyObserved(containing id: TaskID) -> Bool {
        inspector.ledger(containing: id).flatMap { groundTruth.view?.ledger($0) } != nil
    }

    /// Returns whether `time` is shorter than `milliseconds` on every node's clock.
    func isCertainlyShorter(_ time: Duration, than milliseconds: UInt64) -> Bool {
        time + groundTruth.clockError * 2 < .milliseconds(Int64(milliseconds) * 97 / 100 - 50)
    }

    // MARK: Entries

    private mutating func applyEntry(
        _ entry: LedgerHistory.ScenarioEntry, atPosition position: Int, in ledger: LedgerID
    )
        throws(Violation)
    {
        guard let id = entry.event.task else { return }
        if case .accepted(let acceptance) = entry.event {
            try checkUniqueKey(of: acceptance, in: ledger)
            let numbers = ScenarioTask.decodeAll(from: acceptance.spec.payload).map(\.number)
            committedTasks[id] = CommittedTask(
                spec: acceptance.spec, ledger: ledger, payload: numbers, allRequests: numbers)
            ids.append(id)
        }
        guard var state = committedTasks[id] else { return }
        switch entry.event {
        case .amended(_, let change):
            guard let payload = change.payload else { break }
            let numbers = ScenarioTask.decodeAll(from: payload.bytes).map(\.number)
            guard state.spec.unique == nil || !state.wasLeased else {
                throw makeViolation(.payloadLost, "\(id) merged request \(numbers) after it was leased")
            }
            if case .replaced = payload { state.payload = [] }
            state.payload += numbers
            state.allRequests += numbers
        case .leased(_, let lease):
            try checkAttemptStart(of: id, state: state, token: lease.token)
            state.wasLeased = true
        case .suspended(_, let token, let suspension, _, _):
            state.pause = (token, suspension)
            state.endedSincePause = [:]
        case .dependencyEnded(_, let parent, let outcome, _):
            state.endedSincePause[parent] = outcome
            parentOutcomes.append((id, parent, outcome))
        case .released: state.isReleased = true
        case .evicted where state.spec.kind.storesValue && state.end?.kind == "completed":
            guard groundTruth.applies(.clockJump, if: groundTruth.clockError > .seconds(600)) else {
                throw makeViolation(.lost, "the signal or file \(id) was evicted before its lifetime ended")
            }
        case .rescheduled: state.retries += 1
        case .failed(_, _, let failure, _, _) where failure.type == ScenarioTask.End.failsRetryably.rawValue:
            guard state.retries < state.spec.retry.maxRetries else { break }
            throw makeViolation(
                .retryUsed, "\(id) failed after \(state.retries) of \(state.spec.retry.maxRetries) retries")
        case .retried:
            state.retries = 0
            state.pause = nil
            state.isReleased = false
        default: break
        }
        if let kind = entry.end, state.end == nil {
            state.end = (kind, position)
            state.ends.append((kind, entry.event))
        }
        if entry.end == nil { state.end = nil }
        if state.spec.workflow != nil {
            try applyWorkflowEvent(entry.event, atPosition: position, to: id, state: state)
        }
        if case .suspended = entry.event { state.isReleased = false }
        committedTasks[id] = state
    }

    private func checkAttemptStart(of id: TaskID, state: CommittedTask, token: FencingToken) throws(Violation) {
        guard !state.spec.kind.isCompletedExternally else {
            throw makeViolation(.falseSignal, "\(id) was leased while waiting for external completion")
        }
        let runs = world.observations.runs(of: id)
        let input = world.observations.scenarioInput(of: id, token: token)
        if let numbers = input?.scenarioTasks.map(\.number), numbers != state.payload {
            throw makeViolation(
                .payloadLost, "\(id) started under \(token) with \(numbers), but its payload is \(state.payload)")
        }
        guard let (paused, suspension) = state.pause else { return }
        let ended = suspension.awaited.count { state.endedSincePause[$0.id] != nil }
        let isMet = ended > 0 && (suspension.isAny || ended == suspension.awaited.count)
        guard isMet || state.isReleased || suspension.awaited.isEmpty else {
            throw makeViolation(
                .startedBlocked,
                "\(id) was leased, but only \(ended) of \(suspension.awaited.count) awaited tasks have finished")
        }
        guard let input, let run = runs.first(where: { $0.token == token }),
            let before = runs.first(where: { $0.token == paused }), let since = before.ended
        else { return }
        if !isMet, isCertainlyShorter(run.began - since, than: suspension.delay ?? Limits.horizonMilliseconds) {
            throw makeViolation(
                .tooEarly,
                "\(id) resumed under \(token) after only \((run.began - since).milliseconds) ms of suspension")
        }
        guard run.checkpoint == before.checkpoint + 1 else {
            throw makeViolation(
                .checkpointLost, "\(id) has checkpoint \(run.checkpoint), expected the checkpoint of \(paused)")
        }
        for awaited in suspension.awaited {
            let reported = input.awaited.first { $0.id == awaited.id }
            guard let reported, reported.outcome == state.endedSincePause[awaited.id] else {
                throw makeViolation(.falseSignal, "\(id) under \(token) did not receive the outcome of \(awaited.id)")
            }
        }
    }

    private func checkParentOutcome(_ outcome: ParentOutcome, of parent: TaskID, reportedTo child: TaskID)
        throws(Violation)
    {
        guard let state = committedTasks[parent],
            isLedgerFullyObserved(containing: parent)
                || state.spec.workflow == nil
                    && state.end != nil
        else { return }
        if outcome.end == .lost,
            plan.hasRedis ? exemptions.mayBeLostAfterEviction(parent) : exemptions.isOnlyInRegistry(parent)
        {
            return
        }
        let fits = state.ends.contains { kind, event in
            guard state.spec.kind.isCompletedExternally, case .completed(_, _, let result, _, _) = event,
                outcome.end == .completed
            else { return kind == outcome.end.name }
            let value = SubmittedScenarios.makeResultValue(byteCount: result.byteCount)
            return outcome.resultBytes == value.count && outcome.result ?? value == value
        }
        guard !fits else { return }
        throw makeViolation(
            state.spec.kind.isCompletedExternally ? .falseSignal : .falseParent,
            "\(child) recorded \(parent) as \(outcome.end.name), with \(outcome.resultBytes) bytes, but it was "
                + "\(state.ends.map(\.kind))")
    }
}
