package import ApusMembership
import ApusPrimitives

/// Measures failure detection by running only the membership state machines, on a virtual clock and network.
///
/// - **False deaths**: live members that are declared dead. With `slowness`, some members of each cluster delay their
///   I/O in bursts, as in the experiments of the Lifeguard paper (Dadgar, Phillips, Currey 2017, section V). During a
///   burst, inbound and outbound messages wait, and are then all processed at once. Timers keep firing. The main result
///   counts *healthy* members that another healthy member considers dead.
/// - **Crashes**: the time from a member's crash until the first peer, and until all peers, detect the crash.
///
/// The network loses or delays each datagram independently, so datagrams can be reordered. A push-pull exchanges the
/// full state over TCP, which delays messages but never loses them. The host of a killed process stays up: datagrams to
/// that host return as "port unreachable", and the process's links close. TCP under packet loss is modeled on Linux: a
/// lost FIN is retransmitted after 200 ms. As in `Peers`, a connection attempt no longer proves an exit if its SYN or
/// the RST reply is lost. An unplugged host sends nothing.
///
/// The same seed and parameters produce the same run, and the same `Report.trace`, in every build.
package enum MembershipExperiment {
    /// The parameters of members whose I/O stalls in bursts.
    package struct Slowness: Hashable, Sendable {
        /// The ratio of all members to slow members: 4 means that every fourth member is slow. At least one member is
        /// always slow.
        package var oneInEvery = 4
        /// The duration of a burst, during which I/O is delayed.
        package var burst: ClosedRange<Duration> = .milliseconds(500) ... .seconds(3)
        /// The duration of normal operation between two bursts.
        package var pause: ClosedRange<Duration> = .milliseconds(500) ... .seconds(5)
        /// Whether a burst stops the whole process, including its timers, as if the process got no CPU time.
        package var stopsTimers = false

        package init() {}
    }

    package enum Crash: Hashable, Sendable, CaseIterable {
        /// `kill -9`: the peers get proof that the process has exited.
        case killed
        /// A disconnected cable or a failed machine: the member stops responding.
        case unplugged
    }

    package struct Parameters: Hashable, Sendable {
        /// The cluster sizes to test. Each size gets an equal share of the node-hours or crashes.
        package var members: ClosedRange<Int> = 5...10
        /// Virtual hours to simulate, summed over all members.
        package var nodeHours = 1.0
        /// The initial period whose traffic is not counted, because joining causes more traffic than the steady state.
        package var warmUp = Duration.zero
        package var loss = 0.0
        /// The range of the uniformly distributed one-way network delay.
        package var delay: ClosedRange<Duration> = .microseconds(50) ... .microseconds(500)
        package var slowness: Slowness?
        /// The number of consecutive crashes to measure. If positive, `nodeHours` is ignored.
        package var crashes = 0
        package var crash = Crash.killed
        package var settings = GossipProtocol.Settings()

        package init() {}
    }

    package struct Report: Hashable, Sendable {
        package var nodeHours = 0.0
        /// The number of healthy, running members that were considered dead by at least one other healthy member,
        /// regardless of which member first declared them dead.
        package var falseDeaths = 0
        /// The number of healthy, running members that only slow members considered dead.
        package var falseDeathsAtSlowMembers = 0
        /// The number of slow members that were declared dead.
        package var deathsOfSlowMembers = 0
        /// The number of times that a member began to suspect a healthy, running member.
        package var falseSuspicions = 0
        package var datagrams: UInt64 = 0
        package var datagramBytes: UInt64 = 0
        package var ticks: UInt64 = 0
        package var events: UInt64 = 0
        /// For each crash, the time until the first peer considered the member dead.
        package var firstDetectionTimes: [Duration] = []
        /// For each crash, the time until all peers considered the member dead.
        package var fullDetectionTimes: [Duration] = []
        /// For each kill, the time until all peers had proof that the process had exited.
        package var exitProofTimes: [Duration] = []
        /// The number of crashes that some peer did not detect within a minute.
        package var undetected = 0
        /// The number of kills after which packet loss prevented all peers from getting proof of the exit. These kills
        /// are left out of `firstDetectionTimes`, `fullDetectionTimes` and `exitProofTimes`.
        package var unwitnessed = 0
        /// A hash of all sent datagrams and membership changes.
        package var trace: UInt64 = 0xCBF2_9CE4_8422_2325

        package init() {}

        /// Returns the duration at the quantile `fraction` (0 to 1), or nil if `durations` is empty.
        package static func quantile(_ fraction: Double, of durations: [Duration]) -> Duration? {
            guard !durations.isEmpty else { return nil }
            return durations.sorted()[min(durations.count - 1, Int(Double(durations.count) * fraction))]
        }
    }

    package static func run(_ parameters: Parameters, seed: UInt64) -> Report {
        precondition(parameters.members.lowerBound >= 2, "a cluster needs at least two members")
        var random = SeededGenerator(seed: seed)
        var report = Report()
        let sizes = Array(parameters.members)
        for (index, size) in sizes.enumerated() {
            var cluster = DetectionCluster(size, parameters, seed: random.next(), report: report)
            if parameters.crashes > 0 {
                let count = parameters.crashes * (index + 1) / sizes.count - parameters.crashes * index / sizes.count
                cluster.crashAndRestart(times: count)
            } else {
                cluster.runSteadyState(for: .seconds(parameters.nodeHours * 3600 / Double(sizes.count * size)))
            }
            report = cluster.report
        }
        return report
    }
}

/// One simulated cluster of the experiment.
private struct DetectionCluster {
    struct Node {
        var machine: GossipProtocol
        var generation: UInt64 = 1
        /// Incremented by each crash, so that an event addressed to an earlier process does not reach a later process.
        var processNumber = 0
        var isRunning = true
        var isPlugged = true
        let isSlow: Bool
        /// The current or next burst of delayed I/O.
        var burst: Range<Instant>
    }

    struct Belief: Hashable {
        var generation: UInt64 = 0
        var state: MemberState?
        var isProven = false
    }

    struct Arrival {
        let event: GossipProtocol.Event
        let to: Int
        /// The process that the event is addressed to. Nil for a datagram, which any process on the host receives.
        var processNumber: Int?
    }

    let parameters: MembershipExperiment.Parameters
    var report: MembershipExperiment.Report
    var nodes: [Node] = []
    /// The time of each node's next tick.
    var deadlines: [Instant]
    /// A matrix of what each observer (row) believes about each member (column).
    var beliefs: [Belief]
    /// Incremented whenever a belief changes.
    var changes = 0
    /// For each node, the generations already counted as falsely dead. Each element is the generation number shifted
    /// left by one bit, with the low bit set if only slow members considered the node dead.
    var countedDeaths: [Set<UInt64>]
    var now = Instant.zero
    var random: SeededGenerator
    var arrivals = EventHeap(placeholder: Arrival(event: .tick, to: 0))
    let delay: ClosedRange<Int64>
    var effects: [GossipProtocol.Effect] = []

    init(
        _ count: Int, _ parameters: MembershipExperiment.Parameters, seed: UInt64, report: MembershipExperiment.Report
    ) {
        self.parameters = parameters
        self.report = report
        random = SeededGenerator(seed: seed)
        delay = parameters.delay.lowerBound.nanoseconds...parameters.delay.upperBound.nanoseconds
        deadlines = Array(repeating: .zero, count: count)
        beliefs = Array(repeating: Belief(), count: count * count)
        countedDeaths = Array(repeating: [], count: count)
        let slow = parameters.slowness.map { max(1, count / $0.oneInEvery) } ?? 0
        for index in 0..<count {
            nodes.append(
                Node(
                    machine: Self.makeGossipProtocol(
                        nodeIndex: index, generation: 1, parameters: parameters, using: &random), isSlow: index < slow,
                    burst: Instant.distantFuture..<Instant.distantFuture))
        }
        for index in 0..<slow { scheduleNextIOStall(onNodeAt: index) }
        startNodes(at: Array(nodes.indices))
    }

    static func nodeID(index: Int, generation: UInt64) -> NodeID {
        guard let name = NodeName("n\(index)") else { preconditionFailure("invalid node name") }
        return NodeID(name: name, generation: Generation(generation))
    }

    static func address(ofNodeAt index: Int) -> Address { Address(host: "10.0.0.1", port: UInt16(index)) }

    static func makeGossipProtocol(
        nodeIndex index: Int, generation: UInt64, parameters: MembershipExperiment.Parameters,
        using random: inout SeededGenerator
    ) -> GossipProtocol {
        let profile = MemberProfile(
            gossip: address(ofNodeAt: index), peer: address(ofNodeAt: index), http: address(ofNodeAt: index),
            disk: StoreID(UInt64(index)),
            store: StoreID(UInt64(index)), slots: 4)
        return GossipProtocol(
            myself: nodeID(index: index, generation: generation), profile: profile, settings: parameters.settings,
            seed: random.next())
    }

    // MARK: Experiments

    mutating func runSteadyState(for duration: Duration) {
        let before = report
        advanceTime(by: parameters.warmUp)
        (report.datagrams, report.datagramBytes) = (before.datagrams, before.datagramBytes)
        advanceTime(by: duration)
        report.nodeHours += duration.secondsValue / 3600 * Double(nodes.count)
    }

    mutating func crashAndRestart(times: Int) {
        for _ in 0..<times {
            // Poll instead of checking after every event, because each check visits all pairs of nodes.
            let limit = now + .seconds(60)
            while now < limit, !isConverged { advanceTime(by: .milliseconds(50)) }
            advanceTime(by: .milliseconds(Int64.random(in: 3000..<13_000, using: &random)))
            let victim = Int.random(in: nodes.indices, using: &random)
            measureCrashDetection(ofNode: victim)
            advanceTime(by: .seconds(3))
            restartNode(at: victim)
        }
    }

    private mutating func measureCrashDetection(ofNode victim: Int) {
        let start = now
        let witnesses = crashNodeAndCountWitnesses(victim)
        if parameters.crash == .killed, witnesses == 0 {
            report.unwitnessed += 1
            return advanceTime(by: .seconds(60))
        }
        let others = nodes.indices.filter { $0 != victim }
        func considersVictimDead(_ cluster: DetectionCluster, _ observer: Int) -> Bool {
            let belief = cluster.beliefs[observer * cluster.nodes.count + victim]
            return belief.state == .dead && belief.generation == cluster.nodes[victim].generation
        }
        guard
            run(for: .seconds(60), until: { cluster in others.contains { considersVictimDead(cluster, $0) } })
        else { return report.undetected += 1 }
        report.firstDetectionTimes.append(now - start)
        guard run(for: .seconds(60), until: { cluster in others.allSatisfy { considersVictimDead(cluster, $0) } })
        else {
            return report.undetected += 1
        }
        report.fullDetectionTimes.append(now - start)
        guard parameters.crash == .killed else { return }
        let isProven = run(for: .seconds(3)) { cluster in
            others.allSatisfy { cluster.beliefs[$0 * cluster.nodes.count + victim].isProven }
        }
        if isProven { report.exitProofTimes.append(now - start) }
    }

    /// Crashes a node, and returns the number of peers that will get proof of the exit.
    private mutating func crashNodeAndCountWitnesses(_ victim: Int) -> Int {
        nodes[victim].isRunning = false
        nodes[victim].isPlugged = parameters.crash == .killed
        nodes[victim].processNumber += 1
        deadlines[victim] = .distantFuture
        guard parameters.crash == .killed else { return 0 }
        var witnesses = 0
        let id = nodes[victim].machine.myself
        for witness in nodes.indices where witness != victim {
            var delay = drawDelay() + .microseconds(Int64.random(in: 500...2500, using: &random))
            while drawPacketLoss() { delay += .milliseconds(200) }
            guard !drawPacketLoss(), !drawPacketLoss() else { continue }
            delay += drawDelay() + drawDelay()
            schedule(.exitProof(id), forNodeAt: witness, after: delay)
            witnesses += 1
        }
        return witnesses
    }

    private mutating func restartNode(at index: Int) {
        nodes[index].generation += 1
        nodes[index].machine = Self.makeGossipProtocol(
            nodeIndex: index, generation: nodes[index].generation, parameters: parameters, using: &random)
        nodes[index].isRunning = true
        nodes[index].isPlugged = true
        for other in nodes.indices { beliefs[index * nodes.count + other] = Belief() }
        startNodes(at: [index])
    }

    private mutating func startNodes(at indices: [Int]) {
        let seeds = nodes.indices.map(Self.address)
        for index in indices { handleEvent(.join(seeds: seeds), onNodeAt: index) }
    }

    /// Whether every node considers the current generation of every other node alive.
    private var isConverged: Bool {
        nodes.indices.allSatisfy { observer in
            nodes.indices.allSatisfy { subject in
                let belief = beliefs[observer * nodes.count + subject]
                return observer == subject
                    || belief.state == .alive && belief.generation == nodes[subject].generation
            }
        }
    }

    // MARK: Event processing

    private mutating func advanceTime(by duration: Duration) {
        let end = now + duration
        while processNextEvent(notAfter: end) {}
        now = end
    }

    /// Runs until `condition` holds or `duration` has passed, and returns whether the condition held.
    @discardableResult
    private mutating func run(for duration: Duration, until condition: (DetectionCluster) -> Bool) -> Bool {
        let end = now + duration
        if condition(self) { return true }
        var checkedChanges = changes
        while processNextEvent(notAfter: end) {
            if changes == checkedChanges { continue }
            checkedChanges = changes
            if condition(self) { return true }
        }
        now = end
        return false
    }

    private mutating func processNextEvent(notAfter end: Instant) -> Bool {
        var next = Instant.distantFuture
        var ticking = 0
        for index in deadlines.indices where deadlines[index] < next { (next, ticking) = (deadlines[index], index) }
        let isArrival = arrivals.earliest.map { $0 <= next } ?? false
        if isArrival, let earliest = arrivals.earliest { next = earliest }
        guard next <= end else { return false }
        now = max(now, next)
        if isArrival {
            deliver(arrivals.pop())
        } else if parameters.slowness?.stopsTimers == true, isIOStalled(onNodeAt: ticking) {
            deadlines[ticking] = nodes[ticking].burst.upperBound
        } else {
            report.ticks += 1
            handleEvent(.tick, onNodeAt: ticking)
        }
        return true
    }

    private mutating func deliver(_ arrival: consuming Arrival) {
        let index = arrival.to
        if nodes[index].isRunning, isIOStalled(onNodeAt: index) {
            arrivals.push(arrival, at: nodes[index].burst.upperBound)
        } else if nodes[index].isRunning {
            if arrival.processNumber ?? nodes[index].processNumber == nodes[index].processNumber {
                handleEvent(arrival.event, onNodeAt: index)
            }
        } else if case .received(_, let sender) = arrival.event, nodes[index].isPlugged, !drawPacketLoss() {
            schedule(.portUnreachable(Self.address(ofNodeAt: index)), forNodeAt: Int(sender.port), after: drawDelay())
        }
    }

    private mutating func handleEvent(_ event: GossipProtocol.Event, onNodeAt index: Int) {
        report.events += 1
        nodes[index].machine.handle(event, at: now, into: &effects)
        deadlines[index] = nodes[index].machine.nextDeadline
        // Move each effect out of the array instead of iterating. Iteration copies the effects, which would take a
        // tenth of the experiment's run time.
        if effects.count > 1 { effects.reverse() }
        while let effect = effects.popLast() { apply(effect, ofNodeAt: index) }
    }

    private mutating func apply(_ effect: consuming GossipProtocol.Effect, ofNodeAt index: Int) {
        switch consume effect {
        case .send(let message, let address):
            let receiver = Int(address.port)
            let bytes = message.encodedBytes
            report.datagrams += 1
            report.datagramBytes += UInt64(bytes)
            mixIntoTraceHash(
                time: UInt64(bitPattern: now.nanoseconds), detail: UInt64(index << 32 | receiver << 16 | bytes))
            let delay = Int64.random(in: delay, using: &random)
            if drawPacketLoss() { return }
            // A datagram sent during a burst leaves when the burst ends.
            let departure = isIOStalled(onNodeAt: index) ? nodes[index].burst.upperBound : now
            let event = GossipProtocol.Event.received(message, from: Self.address(ofNodeAt: index))
            arrivals.push(
                Arrival(event: event, to: receiver), at: Instant(nanoseconds: departure.nanoseconds + delay))
        case .pushPull(let peer):
            guard let other = nodes.indices.first(where: { nodes[$0].machine.myself == peer }), nodes[other].isRunning
            else { return }
            let mine = GossipProtocol.Event.merge(
                nodes[index].machine.members, from: nodes[index].machine.myself)
            let theirs = GossipProtocol.Event.merge(nodes[other].machine.members, from: peer)
            schedule(mine, forNodeAt: other, after: drawDelay())
            schedule(theirs, forNodeAt: index, after: drawDelay() + drawDelay())
        case .declaredDead:
            nodes[index].generation += 1
            schedule(
                .restart(Self.nodeID(index: index, generation: nodes[index].generation)), forNodeAt: index,
                after: .milliseconds(5))
        case .memberChanged(let record, let was):
            recordObservedMemberState(record, previousState: was, observedBy: index)
        case .loadChanged, .probeAcknowledged, .nameTaken, .laterGenerationEnded, .left: break
        }
    }

    private mutating func recordObservedMemberState(
        _ record: MemberRecord, previousState: MemberState?, observedBy observer: Int
    ) {
        changes += 1
        let subject = Int(record.profile.gossip.port)
        let generation = record.id.generation.rawValue
        beliefs[observer * nodes.count + subject] = Belief(
            generation: generation, state: record.state, isProven: record.isExitProven)
        mixIntoTraceHash(
            time: UInt64(bitPattern: now.nanoseconds),
            detail: UInt64(observer << 16 | subject << 8) | UInt64(record.state.rawValue))
        guard nodes[subject].isRunning, generation == nodes[subject].machine.myself.generation.rawValue else { return }
        if record.state == .suspect, !nodes[subject].isSlow { report.falseSuspicions += 1 }
        guard record.state == .dead, previousState != .dead else { return }
        countFalseDeath(ofNode: subject, generation: generation, declaredBy: observer)
    }

    /// Updates the report after `observer` has declared a running member dead. Counts each generation once.
    private mutating func countFalseDeath(ofNode subject: Int, generation: UInt64, declaredBy observer: Int) {
        let isKnown = countedDeaths[subject].contains(generation << 1)
        if nodes[subject].isSlow {
            if !isKnown { report.deathsOfSlowMembers += 1 }
            countedDeaths[subject].insert(generation << 1)
        } else if nodes[observer].isSlow {
            if !isKnown, countedDeaths[subject].insert(generation << 1 | 1).inserted {
                report.falseDeathsAtSlowMembers += 1
            }
        } else if countedDeaths[subject].insert(generation << 1).inserted {
            report.falseDeaths += 1
            if countedDeaths[subject].remove(generation << 1 | 1) != nil { report.falseDeathsAtSlowMembers -= 1 }
        }
    }

    // MARK: Network

    /// Schedules an event for the node's current process. The event is dropped if that process crashes first.
    private mutating func schedule(_ event: GossipProtocol.Event, forNodeAt index: Int, after delay: Duration) {
        arrivals.push(Arrival(event: event, to: index, processNumber: nodes[index].processNumber), at: now + delay)
    }

    private mutating func drawPacketLoss() -> Bool {
        parameters.loss > 0 && Double.random(in: 0..<1, using: &random) < parameters.loss
    }

    private mutating func drawDelay() -> Duration { .nanoseconds(Int64.random(in: delay, using: &random)) }

    private mutating func drawDuration(in range: ClosedRange<Duration>) -> Duration {
        .nanoseconds(
            Int64.random(in: range.lowerBound.nanoseconds...range.upperBound.nanoseconds, using: &random))
    }

    private mutating func isIOStalled(onNodeAt index: Int) -> Bool {
        guard nodes[index].isSlow else { return false }
        while nodes[index].burst.upperBound <= now { scheduleNextIOStall(onNodeAt: index) }
        return nodes[index].burst.contains(now)
    }

    private mutating func scheduleNextIOStall(onNodeAt index: Int) {
        guard let slowness = parameters.slowness else { return }
        let last = nodes[index].burst.upperBound
        let start = (last == .distantFuture ? now : last) + drawDuration(in: slowness.pause)
        nodes[index].burst = start..<start + drawDuration(in: slowness.burst)
    }

    private mutating func mixIntoTraceHash(time first: UInt64, detail second: UInt64) {
        report.trace = (report.trace ^ first) &* 0x100_0000_01B3
        report.trace = (report.trace ^ second) &* 0x100_0000_01B3
    }
}
