import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// One run: makes a world from a plan, lets it go through its phases, and has it watched.
///
/// 1. Forming: nodes start one after the other, and have to become one cluster (unless faults begin at once).
/// 2. Faults: clients do what the plan says, faults strike.
/// 3. Healed: nothing is wrong any more, clients go on for a while. In the end the cluster has to be well: one complete view,
///    every copy made, every task ended, every client answered.
///
/// The first violation ends the run.
///
/// `@unchecked`: only touched by the world's thread.
package final class SimulationRun: @unchecked Sendable {
    static let formingTime = Duration.seconds(60)
    static let inspectionInterval = Duration.milliseconds(200)
    /// How long after healing a pair of voters that lacks one disk is left to itself.
    static let pairPatience = Duration.seconds(60)
    /// What heals by itself has done so after that.
    static let healingTime = Duration.seconds(180)
    /// More, and something goes in circles.
    static let eventsPerSecond: UInt64 = 400_000

    private let plan: SimulationPlan
    private let world: World
    private let stage: Stage
    private let chronicle: Chronicle
    private let submissions = Submissions()
    private let inspector: Inspector
    private let contacts: Contacts
    private let runs: RunChecker
    private let queues: QueueChecker
    private let order: OrderChecker
    private let answers: AnswerChecker
    private let schedules: ScheduleChecker
    private let injector: FaultInjector
    private var clients: Clients?
    private var workers: Workers?
    private var errands: ErrandClients?
    private var judgedErrands = 0
    private var violation: Violation?
    private var faultsAt: Instant?
    private var healedAt: Instant?
    private var wellAt: Instant?
    /// Whether the nodes were in one complete view when that was looked at last.
    private var isWhole = false
    private var gaps = Gaps()
    private var recoveries = 0
    private var surrenders = 0
    private var register: RegisterChecker?
    /// A step may do several things: each goes through so many tasks as are meant.
    private static let stepFactor = 8

    /// - Parameter isTraced: every event is written to the standard error output.
    package init(_ plan: SimulationPlan, isTraced: Bool = false) {
        self.plan = plan
        var settings = WorldSettings(seed: plan.seed, nodes: plan.nodes)
        settings.apply(plan.options)
        let chronicle = Chronicle(isTraced: isTraced)
        if isTraced {
            settings.trace = .text
            settings.logLevel = .debug
        } else {
            settings.logLevel = .warning
            settings.logSink = { node, level, text in
                chronicle.note(chronicle.clock(), "node \(node) \(level): \(text)")
            }
        }
        self.chronicle = chronicle
        world = World(settings)
        chronicle.clock = { [world] in world.now }
        stage = Stage(world, isBeyond: plan.isBeyond)
        inspector = Inspector(stage, submissions, chronicle)
        queues = QueueChecker(plan, stage, inspector, submissions)
        order = OrderChecker(stage, submissions)
        contacts = Contacts(stage, isOn: plan.checksFence)
        runs = RunChecker(plan, stage, inspector, submissions, contacts)
        answers = AnswerChecker(stage, inspector, submissions)
        schedules = ScheduleChecker(plan, stage)
        injector = FaultInjector(plan, stage: stage, chronicle: chronicle)
    }

    package func report() -> SimulationReport {
        wire()
        form()
        suffer()
        recover()
        judgeErrands()
        readThePast()
        let report = summary()
        world.end()
        return report
    }

    // MARK: Watching

    private func wire() {
        let clients = Clients(
            plan, stage: stage, submissions: submissions, chronicle: chronicle, report: { [self] in take($0) })
        self.clients = clients
        errands = ErrandClients(clients)
        workers = Workers(plan, world: world, chronicle: chronicle)
        submissions.pauses.observer = { [self] in queues.paused($0) }
        injector.beforeCrash = { [self] in found(inspector.inspect()) }
        injector.beforeChange = { [contacts] in contacts.look() }
        world.beforeChange = { [contacts] in contacts.look() }
        answers.isRegistryEmptied = { [injector] in
            [.redisFlush, .redisForgets, .redisEmpty, .redisEvicting].contains { injector.struck[$0] != nil }
        }
        world.observations.observer = { [self] index in observed(index) }
        world.observations.additionObserver = { [self] addition in
            after { [self] in take(.added(addition)) }
        }
    }

    private func found(_ new: Violation?) {
        guard violation == nil, let new else { return }
        violation = new
        chronicle.note(new.at, "VIOLATION \(new.property.rawValue): \(new.detail)")
    }

    private func take(_ answer: Clients.Answer) {
        // What it denies may have been destroyed, or handed over, since anybody looked.
        if answer.isDenial { found(inspector.inspect()) }
        found(answers.judge(answer))
        guard case .accepted(let tasks, let node) = answer else { return }
        gaps.accepted(at: world.now)
        injector.happened(.accepted, at: tasks.first.flatMap { stage.index($0.owner) } ?? node)
    }

    /// From within a process: what has to look or to strike does so when that is over.
    private func observed(_ index: Int) {
        let run = world.observations.runs[index]
        guard run.end == nil else {
            let end = run.end
            chronicle.note(
                world.now, "node \(run.node) ends \(run.task) \(run.token): \(end.map { "\($0)" } ?? "")")
            return after { [self] in
                found(runs.checkBeginning(of: run))
                injector.happened(.ended, at: run.node)
            }
        }
        chronicle.note(world.now, "node \(run.node) starts \(run.task) \(run.token)")
        runs.began(index)
        // A worker has no permit, and no settings: its owner has looked at both when it gave the task away.
        guard run.worker == nil else {
            return after { [self] in
                found(order.began(index))
                found(queues.beganAtWorker(index))
                meet(run)
            }
        }
        after { [self] in
            found(runs.checkPermission(of: index))
            found(runs.checkRest(of: index))
            found(runs.checkPause(of: index))
            found(runs.checkTypeLimit(of: index))
            found(queues.began(index))
            injector.happened(.began, at: run.node)
            meet(run)
            if runs.drawsPriorityCheck() { found(runs.checkPriority(of: index)) }
        }
    }

    private func after(_ action: @escaping @Sendable () -> Void) { world.after(.zero, action) }

    /// A task whose client was never told its id is known by what its ledger says.
    private func meet(_ run: Observations.Run) {
        if submissions[run.task] == nil, let (record, _, _) = inspector.record(of: run.task) {
            found(
                submissions.found(run.task, record.spec, at: world.now) { [inspector, submissions] other in
                    inspector.isKeyExcused(
                        other, since: submissions[other]?.sentAt ?? submissions.schedules.knownSince(other))
                })
            if let firing = record.spec.firing { runs.checkSchedule(run, firing) }
        }
        guard submissions[run.task]?.task.style == .poison else { return }
        let downs = world.observations.runs(of: run.task).count { $0.end == .cutOff }
        // What was cut off before its start was known anywhere is not counted against it.
        if downs > Int(Limits.interruptions) + 2 {
            found(Violation(.endlessPoison, "\(run.task) has taken \(downs) nodes down", at: world.now))
        }
        world.after(injector.poisonDelay(of: run.task)) { [self] in
            if world.observations.runs.contains(where: { $0.task == run.task && $0.token == run.token && $0.end == nil }
            ) {
                injector.poisoned(run.node)
            }
        }
    }

    // MARK: Phases

    private func form() {
        for node in world.nodes {
            world.after(.milliseconds(Int64(node.index) * 37)) { node.start() }
        }
        every(Self.inspectionInterval) { [self] in
            found(inspector.inspect())
            found(runs.settleDoubts())
            queues.look()
            stage.lookAtClocks()
        }
        if world.settings.isSealed {
            let locksmith = Locksmith(world, chronicle: chronicle)
            every(Self.inspectionInterval) { [self] in found(locksmith.act()) }
        }
        if plan.checksFence { every(Contacts.interval) { [self] in contacts.look() } }
        every(.milliseconds(500)) { [self] in
            found(injector.supervise())
            found(runs.found)
            found(checkSteps())
        }
        every(.seconds(2)) { [self] in found(inspector.recount()) }
        guard plan.options["early"] == 0 else { return }
        watchHealth()
        let isFormed = go(until: { isWhole }, atMost: Self.formingTime)
        if !isFormed, violation == nil {
            found(Violation(.notFormed, finalChecker.disagreement ?? "it was not noticed", at: world.now))
        }
        isWhole = true
    }

    private func checkSteps() -> Violation? {
        let longest = world.timeline.longestStep
        let limit = world.settings.tasksPerStep * Self.stepFactor
        guard longest.tasks > limit else { return nil }
        return Violation(
            .longStep,
            "node \(longest.node) has gone through \(longest.tasks) tasks in one step; \(world.settings.tasksPerStep) are meant",
            at: world.now)
    }

    /// Until it is well.
    private func watchHealth() {
        world.after(.milliseconds(200)) { [self] in
            guard violation == nil else { return }
            isWhole = stage.view?.members.count ?? 0 >= plan.nodes && finalChecker.disagreement == nil
            if !isWhole { watchHealth() }
        }
    }

    private func suffer() {
        guard violation == nil else { return }
        chronicle.note(world.now, "faults begin")
        faultsAt = world.now
        injector.begin()
        clients?.begin()
        errands?.begin()
        workers?.begin()
        // Now, since the end of a process ends its calls as well.
        every(.seconds(5)) { [self] in
            if let call = clients?.lookForForgotten() { found(Violation(.neverAnswered, call, at: world.now)) }
        }
        every(.seconds(5)) { [self] in if healedAt == nil { giveUp() } }
        gaps.begin(at: world.now)
        go(until: { false }, atMost: .milliseconds(Int64(plan.faultTime)))
    }

    private func recover() {
        guard violation == nil else { return }
        gaps.end(at: world.now)
        healedAt = world.now
        injector.heal()
        workers?.heal()
        every(.milliseconds(500)) { [self] in
            if wellAt == nil, violation == nil, finalChecker.disagreement == nil { wellAt = world.now }
        }
        every(.seconds(10)) { [self] in operate() }
        if plan.options["errands"] > 0 {
            world.after(.milliseconds(Int64(plan.healedTime) / 3)) { [self] in
                every(.seconds(3)) { [self] in errands?.tidyUp() }
            }
        }
        watchSchedules()
        go(until: { false }, atMost: .milliseconds(Int64(plan.healedTime)))
        // With fewer nodes than at the beginning the same work takes longer.
        for _ in 0..<20 where violation == nil && finalChecker.openTasks != nil {
            let before = runs.runs
            go(until: { false }, atMost: .seconds(30))
            if runs.runs == before { break }
        }
        // A view may be on its way to the last member just now.
        go(until: { finalChecker.disagreement == nil }, atMost: .seconds(2))
        found(inspector.inspect())
        // Large results get their copies one after the other, each in some round trips.
        let healingTime = Self.healingTime * (stage.isNetworkSteady ? 1 : 3)
        while violation == nil, let last = finalChecker.violation() {
            // What heals in time does so in a short run as well, but it has had less of it.
            guard last.property.healsInTime, let healedAt, world.now - healedAt < healingTime else {
                return found(last)
            }
            go(until: { false }, atMost: .seconds(5))
            found(inspector.inspect())
        }
    }

    private func judgeErrands() {
        guard violation == nil, let errands, var checker = ErrandChecker(errands, inspector, answers) else { return }
        found(checker.violation())
        judgedErrands = checker.ids.count
    }

    /// Only where all that was committed is known.
    private func readThePast() {
        guard violation == nil, !plan.isBeyond, stage.excused.isEmpty, stage.harmed.isEmpty,
            let node = world.nodes.first(where: \.isUp), let time = submissions.ids.first?.createdAt
        else { return }
        node.call {
            await RegisterChecker(asking: $0, around: time)
        } _: { [self] in
            register = $0
        }
        go(until: { register != nil }, atMost: .seconds(60))
        found(inspector.inspect())
        let ledgers = inspector.histories.sorted { $0.key < $1.key }.map(\.value)
        // A ledger may commit its last ends and be deleted between two inspections.
        func isCutShort(_ ledger: LedgerHistory) -> Bool {
            stage.view?.ledger(ledger.id) == nil && ledger.tasks.values.contains { $0.end == nil }
        }
        guard ledgers.allSatisfy(\.isWhole), !ledgers.contains(where: isCutShort) else { return }
        if let problem = register?.problem(by: ledgers) { found(Violation(.falseRegister, problem, at: world.now)) }
    }

    /// In the middle of the healed time schedules are watched for a while; then all of them end.
    private func watchSchedules() {
        guard plan.options["schedules"] > 0 else { return }
        world.after(.milliseconds(Int64(plan.healedTime) * 28 / 100)) { [self] in
            schedules.begin(isWell: wellAt != nil && finalChecker.disagreement == nil)
        }
        world.after(.milliseconds(Int64(plan.healedTime) * 49 / 100)) { [self] in
            found(inspector.inspect())
            found(schedules.end())
            clients?.endSchedules()
            // On a slow network a change that was not confirmed may be made much later.
            every(.seconds(20)) { [self] in
                if stage.view?.settings.schedules.isEmpty == false { clients?.endSchedules() }
            }
        }
    }

    /// `apus recover`: with a majority of the voters' disks lost nothing else helps.
    private func operate() {
        // Of two voters the other one may have been lost with its disk while it was being listed: no fault that is drawn can
        // know that.
        let isStuckPair =
            stage.view?.voters.count == 2 && healedAt.map { world.now - $0 > Self.pairPatience } ?? false
        guard stage.isBeyondVoting, plan.isBeyond || isStuckPair else { return }
        let newest = world.nodes.compactMap { node -> (view: View, node: SimulatedNode)? in
            guard node.life == .up, let view = node.look({ $0.view }) ?? nil, view.member(node.name) != nil else {
                return nil
            }
            return (view, node)
        }.max { $0.view.number < $1.view.number }
        guard let (view, node) = newest else { return }
        recoveries += 1
        stage.goesBack(to: view)
        node.call {
            "\(await $0.recover(givingUp: false))"
        } _: { [chronicle, world] outcome in
            chronicle.note(world.now, "apus recover at node \(node.index): \(outcome ?? "no answer")")
        }
    }

    /// `apus recover --give-up`, by an operator who does not wait for the nodes that have the only copies: they come back later.
    private func giveUp() {
        guard plan.isBeyond, let view = stage.view else { return }
        func isThere(_ replica: StoreHolder) -> Bool { stage.index(replica.name).map { world.nodes[$0].isUp } ?? false }
        guard !view.ledgers.allSatisfy({ $0.replicas.contains(where: isThere) }),
            view.voters.count(where: isThere) >= view.majority,
            let node = world.nodes.first(where: { $0.isUp && $0.look { $0.view } == view })
        else { return }
        // It may not know yet who else is there.
        stage.givesUp(view.ledgers.filter { !$0.isHeld(by: node.name) }.map(\.id))
        node.call {
            await $0.recover(givingUp: true)
        } _: { [self] outcome in
            if case .forced? = outcome { surrenders += 1 }
            chronicle.note(world.now, "apus recover --give-up at node \(node.index): \(String(describing: outcome))")
        }
    }

    private var finalChecker: FinalChecker {
        guard let clients else { preconditionFailure("a run is wired before it is judged") }
        return FinalChecker(
            world: world, stage: stage, inspector: inspector, submissions: submissions, answers: answers,
            clients: clients,
            isRegistryEmptied: answers.isRegistryEmptied(), isBeyond: plan.isBeyond)
    }

    /// Until the condition holds, or something is wrong.
    @discardableResult
    private func go(until condition: () -> Bool, atMost limit: Duration) -> Bool {
        var holds = false
        let budget = world.eventCount + Self.eventsPerSecond * UInt64(max(1, limit.milliseconds / 1000))
        world.run(
            until: {
                if violation != nil || runs.found != nil { return true }
                if world.eventCount > budget {
                    found(Violation(.hung, "\(world.eventCount) events, and no end", at: world.now))
                    return true
                }
                holds = condition()
                return holds
            }, atMost: limit)
        found(runs.found)
        return holds
    }

    private func every(_ interval: Duration, _ action: @escaping @Sendable () -> Void) {
        world.after(interval) { [self] in
            action()
            if violation == nil { every(interval, action) }
        }
    }

    // MARK: Summary

    private func summary() -> SimulationReport {
        var report = SimulationReport(seed: plan.seed)
        if let violation {
            report.failure = SimulationReport.Failure(
                property: violation.property.rawValue, meaning: violation.property.meaning, detail: violation.detail,
                seconds: Double(violation.at.nanoseconds) / 1e9)
            report.plan = plan.description
            report.lastEvents = chronicle.lines
        }
        report.traceHash = world.traceHash
        report.seconds = Double(world.now.nanoseconds) / 1e9
        report.events = world.eventCount
        report.nodes = world.nodes.count
        for (kind, count) in injector.struck { report.faults[kind.rawValue] = count }
        for (kind, count) in injector.spared { report.spared[kind.rawValue] = count }
        for (cause, count) in runs.duplicates { report.duplicates[cause.rawValue] = count }
        report.secondsToFaults = faultsAt.map { Double($0.nanoseconds) / 1e9 }
        if let healedAt, let wellAt { report.secondsToHealth = Double((wellAt - healedAt).nanoseconds) / 1e9 }
        report.worstGap = gaps.worst
        guard let counters = clients?.counters else { return report }
        report.counts = [
            "tasks": counters.accepted, "submissions refused": counters.refused, "unconfirmed": counters.unconfirmed,
            "unanswered": counters.unanswered, "lookups": counters.lookups, "lookups unavailable": counters.unavailable,
            "runs": runs.runs, "priority checks": runs.priorityChecks,
            "tasks that workers left to others": order.checks, "views": stage.viewCount,
            "takeovers": stage.takeovers,
            "starts of nodes": world.nodes.reduce(0) { $0 + $1.starts }, "lemma checks": inspector.lemmaChecks,
            "entries": inspector.entryCount, "receipts": answers.receipts, "outcomes told": answers.outcomes,
            "changes of settings": counters.settings, "of them done": counters.settingsDone,
            "starts while some queue is paused": runs.startsBesidePauses,
            "starts of limited queues": queues.limitedStarts,
            "starts of queues that were paused": queues.pausedStarts,
            "pauses that were certain": queues.pausesAnswered,
            "changes of schedules": counters.schedules, "schedules set": counters.schedulesDone,
            "callbacks": world.observations.told.count, "firings": submissions.schedules.firings,
            "firings that had to be": schedules.checks,
            "changes of subscriptions": counters.subscriptions, "messages": counters.messages,
            "tasks of messages": submissions.topics.taskCount,
            "additions to workflows": world.observations.additions.count + submissions.workflows.additions.count,
            "questions for the past": counters.pasts, "states in the past": answers.pasts,
            "states in the past of quiet times": answers.quietPasts, "pulses": answers.pulses.pulses,
            "lists of tasks": counters.wholeLists, "lines of the register": register?.lines.count ?? 0,
            "backups": counters.backups,
            "completed in the history": register?.completed ?? 0,
            "outcomes of workers": workers?.finished ?? 0, "large results": world.largeResults,
            "errands judged": judgedErrands,
            "requests with unique keys": errands?.sent.requests.values.count { $0.acceptedAt != nil } ?? 0,
            "answers recorded": errands?.sent.answers.count { $0.isRecorded == true } ?? 0,
            "attempts that waited": world.observations.runs.count { $0.end == .waited },
            "workflows mended": errands?.sent.workflows.values.reduce(0) { $0 + $1.mendsDone } ?? 0,
            "ledgers destroyed": stage.excused.count,
            "recoveries by an operator": recoveries, "copies given up by an operator": surrenders,
        ]
        return report
    }
}
