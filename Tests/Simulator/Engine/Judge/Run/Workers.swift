import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Programs beside the cluster that ask any node for tasks, run them, and say how they ended. They are killed and stopped, answers
/// to them are lost, and half of them do not say what they have.
///
/// `@unchecked`: only touched by the world's thread.
final class Workers: @unchecked Sendable {
    static let taskType = "outside"
    /// A request that takes longer than it was to is given up.
    private static let patience = Duration.seconds(10)
    private static let longestTask = Duration.seconds(60)

    private struct Held {
        let run: Int
        let script: HandlerScript
        /// It has ended, and its owner may not know it yet.
        var isOver = false
    }

    private struct Worker {
        var life = 0
        var node: Int
        let slots: Int
        var silence: Duration
        /// Whether it says what it has. One that does not has to be given enough time for a task: nothing else keeps its leases.
        var saysAll = true
        /// Of the request that it waits for; others are given up.
        var request = 0
        var isDown = false
        var held: [WorkerLease: Held] = [:]
    }

    private let world: World
    private let chronicle: Chronicle
    private let faultTime: Duration
    private var random: SeededGenerator
    private var workers: [Worker] = []
    private var isHealed = false
    private(set) var finished = 0

    init(_ plan: SimulationPlan, world: World, chronicle: Chronicle) {
        self.world = world
        self.chronicle = chronicle
        faultTime = .milliseconds(Int64(plan.faultTime))
        random = SeededGenerator(seed: plan.seed, for: "workers")
        for number in 0..<plan.options["workers"] {
            workers.append(
                Worker(
                    node: Int.random(in: 0..<plan.nodes, using: &random), slots: Int.random(in: 1...4, using: &random),
                    silence: .seconds(Int64(random.logarithmic(5...30)))))
            guard random.chance(30) else { continue }
            workers[number].saysAll = false
            workers[number].silence = Self.longestTask
        }
    }

    func begin() {
        for index in workers.indices {
            world.after(.milliseconds(Int64(random.logarithmic(1...2000)))) { [self] in ask(index) }
            strikeLater(index)
        }
    }

    /// Nothing happens to them any more.
    func heal() { isHealed = true }

    private func name(_ index: Int) -> NodeName {
        guard let name = NodeName("w\(index)-\(workers[index].life)") else { preconditionFailure("w0-0 is a name") }
        return name
    }

    // MARK: Faults

    private func strikeLater(_ index: Int) {
        world.after(.milliseconds(Int64(random.logarithmic(2000...120_000)))) { [self] in
            guard !isHealed else { return }
            strike(index)
            strikeLater(index)
        }
    }

    private func strike(_ index: Int) {
        guard !workers[index].isDown else { return }
        workers[index].isDown = true
        workers[index].request += 1
        let isKilled = random.chance(60)
        chronicle.note(world.now, "worker \(self.name(index)) is \(isKilled ? "killed" : "stopped")")
        for (_, held) in leases(of: index) where !held.isOver {
            if isKilled { world.observations.ended(held.run, .cutOff) } else { world.observations.heldUp(held.run) }
        }
        if isKilled {
            workers[index].held = [:]
            workers[index].life += 1
        }
        world.after(.milliseconds(Int64(random.logarithmic(10...60_000)))) { [self] in
            workers[index].isDown = false
            ask(index)
        }
    }

    /// In an order that does not differ from process to process.
    private func leases(of index: Int) -> [(WorkerLease, Held)] {
        workers[index].held.sorted { $0.value.run < $1.value.run }.map { ($0.key, $0.value) }
    }

    // MARK: Asking

    private func ask(_ index: Int) {
        guard !workers[index].isDown else { return }
        workers[index].request += 1
        let worker = workers[index]
        let node = worker.node
        guard world.nodes[node].life == .up else { return askElsewhere(index) }
        let request = LeaseRequest(
            worker: name(index), taskTypes: [Self.taskType],
            limit: worker.slots, wait: .seconds(Int64(random.logarithmic(1...20)) - 1), silence: worker.silence,
            holding: worker.saysAll ? leases(of: index).map(\.0) : nil)
        let free = worker.slots - worker.held.count
        // One that does not say what it has asks only when it has room: its leases last as long as it has said.
        guard worker.saysAll || free > 0 else {
            world.after(.milliseconds(200)) { [self] in if workers[index].request == worker.request { ask(index) } }
            return
        }
        var wish = request
        if !worker.saysAll { wish.limit = free }
        world.nodes[node].call { [wish] in
            await $0.lease(wish)
        } _: { [self] answer in
            guard workers[index].request == worker.request, !workers[index].isDown else { return }
            take(answer, index, from: node)
        }
        world.after(request.wait + Self.patience) { [self] in
            guard workers[index].request == worker.request, !workers[index].isDown else { return }
            askElsewhere(index)
        }
    }

    private func askElsewhere(_ index: Int) {
        workers[index].request += 1
        let request = workers[index].request
        workers[index].node = (workers[index].node + 1) % world.nodes.count
        world.after(.milliseconds(100)) { [self] in if workers[index].request == request { ask(index) } }
    }

    private func take(_ answer: LeaseAnswer?, _ index: Int, from node: Int) {
        // Lost on its way: what it brought was never begun.
        if !isHealed, workers[index].saysAll, random.chance(3) { return askElsewhere(index) }
        guard case .tasks(let tasks, let stopped) = answer else { return askElsewhere(index) }
        for stopped in stopped { stop(stopped.lease, index) }
        for task in tasks { begin(task, index, from: node) }
        if tasks.isEmpty, stopped.isEmpty {
            let request = workers[index].request
            world.after(.milliseconds(20)) { [self] in if workers[index].request == request { ask(index) } }
        } else {
            ask(index)
        }
    }

    // MARK: Running

    private func begin(_ task: LeasedTask, _ index: Int, from node: Int) {
        let errands = Errand.all(in: task.spec.isErrand ? task.spec.payload : [])
        let ofErrand = errands.first.map { HandlerScript(milliseconds: $0.milliseconds) }
        guard let script = ofErrand ?? HandlerScript(task.spec.payload) else { return }
        let attempt = task.lease.attempt
        let run = world.observations.began(
            attempt.id, attempt.token, node: node, start: world.nodes[node].starts, worker: index,
            checkpoint: task.checkpoint)
        if !errands.isEmpty { world.observations.inputs[run] = Errand.Input(errands: errands, awaited: task.awaited) }
        workers[index].held[task.lease] = Held(run: run, script: script)
        let life = workers[index].life
        world.after(.milliseconds(Int64(script.milliseconds))) { [self] in
            finishSoon(task.lease, index, life: life)
        }
        guard script.savesCheckpoint else { return }
        world.after(.milliseconds(Int64(script.milliseconds / 2))) { [self] in save(task.lease, index, life: life) }
    }

    /// Once, at the node that it uses now: a worker that cannot save goes on.
    private func save(_ lease: WorkerLease, _ index: Int, life: Int) {
        let node = workers[index].node
        guard workers[index].life == life, !workers[index].isDown, world.nodes[node].life == .up,
            let held = workers[index].held[lease], !held.isOver
        else { return }
        let news = AttemptNews(attempt: lease.attempt, checkpoint: world.observations.checkpoint(of: held.run))
        world.nodes[node].call {
            await $0.note(news, of: lease)
        } _: { [self] answer in
            if answer == .noted { world.observations.saved(held.run) }
        }
    }

    /// As soon as the worker is not stopped.
    private func finishSoon(_ lease: WorkerLease, _ index: Int, life: Int) {
        guard workers[index].life == life, workers[index].held[lease]?.isOver == false else { return }
        guard workers[index].isDown else { return finish(lease, index) }
        world.after(.milliseconds(100)) { [self] in finishSoon(lease, index, life: life) }
    }

    private func stop(_ lease: WorkerLease, _ index: Int) {
        guard let held = workers[index].held[lease], !held.isOver else { return }
        world.observations.ended(held.run, .cancelled)
        workers[index].held[lease]?.isOver = true
        report(lease, .released, index, at: workers[index].node, life: workers[index].life)
    }

    private func finish(_ lease: WorkerLease, _ index: Int) {
        guard let held = workers[index].held[lease] else { return }
        workers[index].held[lease]?.isOver = true
        let isFailing = lease.attempt.token.attempt <= held.script.failures
        let outcome: LeaseOutcome
        switch (world.observations.inputs[held.run]?.errands.first, held.script.outcome) {
        case (let errand?, _): outcome = errand.finish(held.run, world.observations)
        case (nil, .completes) where !isFailing:
            outcome = .completed(held.script.result)
            world.observations.ended(held.run, .completed)
        case (nil, _):
            let isRetryable = held.script.outcome != .failsForGood || isFailing
            outcome = .failed(TaskFailure(type: "scripted", message: "the script says so", isRetryable: isRetryable))
            world.observations.ended(held.run, .failed(isRetryable: isRetryable))
        }
        let worker = workers[index]
        // That gives up the request that waits, and perhaps its answer: a fault like a lost one.
        if !isHealed, worker.saysAll, !worker.isDown, world.nodes[worker.node].life == .up, random.chance(50) {
            exchange(lease, outcome, index)
        } else {
            report(lease, outcome, index, at: worker.node, life: worker.life)
        }
    }

    /// The outcome goes with the request for more, as the libraries send it.
    private func exchange(_ lease: WorkerLease, _ outcome: LeaseOutcome, _ index: Int) {
        workers[index].request += 1
        let worker = workers[index]
        let request = LeaseRequest(
            worker: name(index), taskTypes: [Self.taskType], limit: worker.slots, silence: worker.silence,
            holding: leases(of: index).map(\.0).filter { $0 != lease })
        world.nodes[worker.node].call {
            await $0.settle([(lease, outcome)], asking: request)
        } _: { [self] answer in
            if case .settled? = answer?.verdicts.first {
                finished += 1
                if workers[index].life == worker.life { workers[index].held[lease] = nil }
            } else {
                report(lease, outcome, index, at: worker.node, life: worker.life)
            }
            guard workers[index].request == worker.request else { return }
            take(answer.map { .tasks($0.tasks, stopped: []) }, index, from: worker.node)
        }
        world.after(Self.patience) { [self] in if workers[index].request == worker.request { askElsewhere(index) } }
    }

    /// Again and again, at one node after the other, until somebody has it.
    private func report(_ lease: WorkerLease, _ outcome: LeaseOutcome, _ index: Int, at node: Int, life: Int) {
        guard workers[index].life == life else { return }
        let again: @Sendable () -> Void = { [self] in
            let next = (node + 1) % world.nodes.count
            world.after(.milliseconds(200)) { [self] in report(lease, outcome, index, at: next, life: life) }
        }
        guard world.nodes[node].life == .up, !workers[index].isDown else { return again() }
        world.nodes[node].call {
            await $0.settle([(lease, outcome)]).first
        } _: { [self] verdict in
            guard case .settled? = verdict else { return again() }
            finished += 1
            if workers[index].life == life { workers[index].held[lease] = nil }
        }
    }
}
