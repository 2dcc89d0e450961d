import ApusPrimitives
import ApusTaskLedger

/// Judges the tasks of `ErrandClients` when all is over: what was committed, by what clients and handlers were told.
///
/// It needs every entry. So it judges no run in which a copy was harmed or given up, or a history is not whole.
///
/// - What was acknowledged is committed.
/// - An attempt gets the payload, the checkpoint and the ends that were committed before its lease.
/// - A task that has paused goes on when all that it waits for has ended, or any if it said so; else not before its time.
/// - A pause uses no retry.
/// - A task is told of another one an end that this one has had, with its value.
///
/// The files beside this one add what holds of unique keys, of answers, and of workflows.
struct ErrandChecker {
    /// What is committed of one task, up to some entry.
    struct Course {
        let spec: TaskSpec
        let ledger: LedgerID
        /// The numbers of its errands now.
        var payload: [Int]
        /// Those of all errands that it ever had.
        var taken: [Int]
        var wasLeased = false
        /// Of the present run: how it has ended, and by which entry.
        var end: (kind: String, position: Int)?
        /// Of all runs.
        var ends: [(kind: String, event: LedgerEvent)] = []
        var retries = 0
        var isReleased = false
        var pause: (token: Token, suspension: Suspension)?
        /// What has ended since the pause began.
        var learned: [TaskID: ParentOutcome] = [:]
    }

    let world: World
    let plan: SimulationPlan
    let stage: Stage
    let inspector: Inspector
    let answers: AnswerChecker
    let sent: SubmittedErrands
    /// Iterated only in the order of `ids`.
    private(set) var courses: [TaskID: Course] = [:]
    private(set) var ids: [TaskID] = []
    /// Never iterated.
    var workflows: [TaskID: Workflow] = [:]
    private var toldOfParents: [(child: TaskID, parent: TaskID, outcome: ParentOutcome)] = []

    /// Nil: the run cannot be judged.
    init?(_ clients: ErrandClients, _ inspector: Inspector, _ answers: AnswerChecker) {
        stage = clients.clients.stage
        guard !clients.plan.isBeyond, stage.excused.isEmpty, stage.harmed.isEmpty,
            inspector.histories.values.allSatisfy(\.isWhole)
        else { return nil }
        world = clients.world
        plan = clients.plan
        sent = clients.sent
        self.inspector = inspector
        self.answers = answers
    }

    mutating func violation() -> Violation? {
        do throws(Violation) {
            for (ledger, history) in inspector.histories.sorted(by: { $0.key < $1.key }) {
                for (position, entry) in history.errands.enumerated() { try take(entry, position, in: ledger) }
            }
            for id in sent.accepted where courses[id] == nil && isAllSeen(of: id) {
                throw wrong(.lost, "\(id) was accepted, and no ledger has committed it")
            }
            for told in toldOfParents { try check(told.outcome, of: told.parent, toldTo: told.child) }
            try checkRequests()
            try checkAnswers()
            try checkMends()
            try checkNestedWorkflows()
            return nil
        } catch {
            return error
        }
    }

    func wrong(_ property: Property, _ detail: String) -> Violation { Violation(property, detail, at: world.now) }

    /// A ledger may be deleted before anybody has looked at its last entries.
    func isAllSeen(of id: TaskID) -> Bool { inspector.ledger(of: id).flatMap { stage.view?.ledger($0) } != nil }

    /// Whether less than so many milliseconds can have passed by any clock. One that is set may say anything.
    func isShorter(_ time: Duration, than milliseconds: UInt64) -> Bool {
        !plan.faults.contains { $0.kind == .clockJump }
            && time + stage.clockError * 2 < .milliseconds(Int64(milliseconds) * 97 / 100 - 50)
    }

    // MARK: Entries

    private mutating func take(_ entry: LedgerHistory.ErrandEntry, _ position: Int, in ledger: LedgerID)
        throws(Violation)
    {
        guard let id = entry.event.task else { return }
        if case .accepted(let acceptance) = entry.event {
            try checkKey(of: acceptance, in: ledger)
            let numbers = Errand.all(in: acceptance.spec.payload).map(\.number)
            courses[id] = Course(spec: acceptance.spec, ledger: ledger, payload: numbers, taken: numbers)
            ids.append(id)
        }
        guard var course = courses[id] else { return }
        switch entry.event {
        case .amended(_, let change):
            guard let payload = change.payload else { break }
            let numbers = Errand.all(in: payload.bytes).map(\.number)
            guard course.spec.unique == nil || !course.wasLeased else {
                throw wrong(.payloadLost, "\(id) takes the request \(numbers) in after it was leased")
            }
            if case .replaced = payload { course.payload = [] }
            course.payload += numbers
            course.taken += numbers
        case .leased(_, let lease):
            try checkStart(of: id, course, lease.token)
            course.wasLeased = true
        case .suspended(_, let token, let suspension, _, _):
            course.pause = (token, suspension)
            course.learned = [:]
        case .dependencyEnded(_, let parent, let outcome, _):
            course.learned[parent] = outcome
            toldOfParents.append((id, parent, outcome))
        case .released: course.isReleased = true
        case .forgotten where course.spec.storesValue && course.end?.kind == "completed":
            guard plan.faults.contains(where: { $0.kind == .clockJump }) else {
                throw wrong(.lost, "the signal or file \(id) is forgotten before its lifetime is over")
            }
        case .rescheduled: course.retries += 1
        case .failed(_, _, let failure, _, _) where failure.type == Errand.End.stumbles.rawValue:
            guard course.retries < course.spec.retry.maxRetries else { break }
            throw wrong(.retryUsed, "\(id) fails after \(course.retries) of \(course.spec.retry.maxRetries) retries")
        case .retried:
            course.retries = 0
            course.pause = nil
            course.isReleased = false
        default: break
        }
        if let kind = entry.end, course.end == nil {
            course.end = (kind, position)
            course.ends.append((kind, entry.event))
        }
        if entry.end == nil { course.end = nil }
        if course.spec.workflow != nil { try take(ofWorkflow: entry.event, position, id, course) }
        if case .suspended = entry.event { course.isReleased = false }
        courses[id] = course
    }

    private func checkStart(of id: TaskID, _ course: Course, _ token: Token) throws(Violation) {
        guard !course.spec.isWait else { throw wrong(.falseSignal, "\(id) waits for a client, and is leased") }
        let runs = world.observations.runs(of: id)
        let input = world.observations.input(of: id, token)
        if let numbers = input?.errands.map(\.number), numbers != course.payload {
            throw wrong(.payloadLost, "\(id) starts under \(token) with \(numbers); it has \(course.payload)")
        }
        guard let (paused, suspension) = course.pause else { return }
        let ended = suspension.awaited.count { course.learned[$0.id] != nil }
        let isMet = ended > 0 && (suspension.isAny || ended == suspension.awaited.count)
        guard isMet || course.isReleased || suspension.awaited.isEmpty else {
            throw wrong(.startedBlocked, "\(id) is leased, and \(ended) of \(suspension.awaited.count) have ended")
        }
        guard let input, let run = runs.first(where: { $0.token == token }),
            let before = runs.first(where: { $0.token == paused }), let since = before.ended
        else { return }
        if !isMet, isShorter(run.began - since, than: suspension.delay ?? Limits.horizonMilliseconds) {
            throw wrong(
                .tooEarly, "\(id) goes on under \(token) after \((run.began - since).milliseconds) ms of a pause")
        }
        guard run.checkpoint == before.checkpoint + 1 else {
            throw wrong(.checkpointLost, "\(id) has the checkpoint \(run.checkpoint) after that of \(paused)")
        }
        for awaited in suspension.awaited {
            let told = input.awaited.first { $0.id == awaited.id }
            guard let told, told.outcome == course.learned[awaited.id] else {
                throw wrong(.falseSignal, "\(id) is not told under \(token) how \(awaited.id) has ended")
            }
        }
    }

    private func check(_ outcome: ParentOutcome, of parent: TaskID, toldTo child: TaskID) throws(Violation) {
        guard let course = courses[parent],
            isAllSeen(of: parent)
                || course.spec.workflow == nil
                    && course.end != nil
        else { return }
        if outcome.end == .lost, !plan.hasRedis || answers.isRegistryEmptied(), answers.isHandedOver(parent) { return }
        let fits = course.ends.contains { kind, event in
            guard course.spec.isWait, case .completed(_, _, let result, _, _) = event, outcome.end == .completed
            else { return kind == outcome.end.name }
            let value = SubmittedErrands.value(of: result.byteCount)
            return outcome.resultBytes == value.count && outcome.result ?? value == value
        }
        guard !fits else { return }
        throw wrong(
            course.spec.isWait ? .falseSignal : .falseParent,
            "\(child) is told that \(parent) is \(outcome.end.name), with \(outcome.resultBytes) bytes; it was "
                + "\(course.ends.map(\.kind))")
    }
}
