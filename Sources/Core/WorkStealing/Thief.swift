public import ApusPrimitives

/// The thief's side of work stealing: decides how many tasks this node requests, and from which peers.
///
/// A request states how many tasks the node can accept now, and replaces the node's earlier requests to that victim. A
/// victim without ready tasks *parks* the request for `Limits.stealRequestTimeout`, and grants its next submission
/// immediately. An idle node keeps a request parked at every peer, up to `Limits.victims`. An idle cluster therefore
/// starts a task one commit and one network hop after its submission to any node.
///
/// When peers have ready tasks, the node requests from one victim at a time. It samples two such peers and picks the
/// one with the longer queue (the power of two choices; Mitzenmacher, 2001). It requests work before it runs out: one
/// task per free slot, plus the tasks that its slots finish in `Limits.batchTime`, minus the work that it already
/// holds.
///
/// A node with its own ready tasks steals only if a peer advertises a task at least `Limits.priorityGap` levels above
/// its own best. That task then gets the next free slot. The node's own tasks would fill a slot immediately, so it
/// sends the request before a slot is free.
public struct Thief: Sendable {
    /// This node's current load.
    public struct LocalLoad: Hashable, Sendable {
        public var freeSlots: Int
        /// The number of busy slots that should be free soon, because their task type has a measured duration and the
        /// task is not overdue.
        public var soonFreeSlots: Int
        /// The number of stolen tasks that wait for a slot on this node.
        public var held: Int
        /// The estimated total run time of the stolen tasks that wait for a slot.
        public var heldWork: Duration
        public var ready: Int
        /// The priority of this node's highest-priority ready task, or 0 if no task is ready.
        public var headPriority: UInt8
        /// Whether the node accepts no work, because it is draining or may not start tasks.
        public var isPaused: Bool

        public init(
            freeSlots: Int, soonFreeSlots: Int, held: Int, heldWork: Duration, ready: Int,
            headPriority: UInt8, isPaused: Bool
        ) {
            self.freeSlots = freeSlots
            self.soonFreeSlots = soonFreeSlots
            self.held = held
            self.heldWork = heldWork
            self.ready = ready
            self.headPriority = headPriority
            self.isPaused = isPaused
        }
    }

    /// A steal request to send to a victim.
    public struct Request: Hashable, Sendable {
        public var victim: NodeID
        public var wanted: Int
        /// The lowest priority that the thief accepts. A value of 1 accepts any task.
        public var minimumPriority: UInt8
    }

    private struct Victim: Sendable {
        var id: NodeID
        var ready: Int
        var headPriority: UInt8
        var isDraining: Bool
        /// The number of tasks last requested from the victim, minus those that it has granted since.
        var outstanding = 0
        var requestedAt = Instant(nanoseconds: .min)
    }

    private var victims: [Victim] = []
    private var meanDuration = Limits.assumedDuration
    private var generator: SeededGenerator

    public init(seed: UInt64) { generator = SeededGenerator(seed: seed) }

    /// Sets the nodes that this node may steal from. `ids` are the connected cluster members, sorted by name. Nodes
    /// that were already in the list keep their recorded state.
    public mutating func setVictims(_ ids: [NodeID]) {
        victims = ids.map { id in
            victims.first { $0.id == id } ?? Victim(id: id, ready: 0, headPriority: 0, isDraining: false)
        }
    }

    /// Updates a peer's load from gossip, or from the load summary that came with its granted tasks.
    public mutating func updateLoad(_ load: LoadDigest, of id: NodeID) {
        guard let index = victims.firstIndex(where: { $0.id == id }) else { return }
        victims[index].ready = Int(load.ready)
        victims[index].headPriority = load.headPriority
        victims[index].isDraining = load.isDraining
    }

    /// Records that a peer granted `count` tasks to this node, and updates that peer's load. A peer that still has
    /// ready tasks discards the unfilled part of a steal request, so in that case no more tasks are expected from the
    /// peer.
    public mutating func recordGrant(taskCount count: Int, from id: NodeID, load: LoadDigest) {
        updateLoad(load, of: id)
        guard let index = victims.firstIndex(where: { $0.id == id }) else { return }
        victims[index].outstanding = load.ready > 0 ? 0 : max(0, victims[index].outstanding - count)
    }

    /// Adds a task's run time to the moving average, with a weight of one eighth.
    public mutating func recordTaskDuration(_ duration: Duration) {
        meanDuration += (duration - meanDuration) / 8
        meanDuration = max(meanDuration, .microseconds(10))
    }

    /// Returns the number of tasks that the node can accept now.
    func taskCountToSteal(given localLoad: LocalLoad) -> Int {
        // Compute how much more work, measured in run time, this node can take on. Stolen tasks that are already
        // waiting count by their estimated run time, because their types may differ from those of recent tasks. Only
        // slots that are free or will be free soon count, so that no stolen task waits behind a task of unknown
        // duration.
        let spareTime = Limits.batchTime * (localLoad.freeSlots + localLoad.soonFreeSlots) - localLoad.heldWork
        guard spareTime > .zero else { return max(0, localLoad.freeSlots - localLoad.held) }
        let batch = (spareTime.secondsValue / meanDuration.secondsValue).rounded(.up)
        return localLoad.freeSlots
            + min(max(1, Int(batch)), Limits.stolenTasks - min(localLoad.held, Limits.stolenTasks))
    }

    /// Returns the steal requests to send now. Call this when a slot becomes free, a grant arrives or a peer's load
    /// changes, and periodically because requests expire.
    public mutating func makeStealRequests(for localLoad: LocalLoad, at now: Instant) -> [Request] {
        guard !localLoad.isPaused, !victims.isEmpty else { return [] }
        for index in victims.indices where now - victims[index].requestedAt >= Limits.stealRequestTimeout {
            victims[index].outstanding = 0
        }
        if localLoad.ready > 0 { return makeRequestsForHigherPriorityTasks(given: localLoad, at: now) }
        let wanted = taskCountToSteal(given: localLoad)
        var requests: [Request] = []
        let expected = victims.reduce(0) { $0 + ($1.ready > 0 ? $1.outstanding : 0) }
        if wanted > expected, let index = indexOfBusierOfTwoRandomVictims() {
            addRequest(toVictimAt: index, taskCount: wanted, minimumPriority: 1, at: now, into: &requests)
        }
        guard localLoad.freeSlots > 0 else { return requests }
        // A steal request waits at an idle peer until that peer gets new tasks. Request only as many tasks as this node
        // has free slots, so that a burst of submissions does not pile up on this node.
        for index in victims.indices.prefix(Limits.victims) where victims[index].outstanding == 0 {
            addRequest(toVictimAt: index, taskCount: localLoad.freeSlots, minimumPriority: 1, at: now, into: &requests)
        }
        return requests
    }

    private mutating func makeRequestsForHigherPriorityTasks(given localLoad: LocalLoad, at now: Instant) -> [Request] {
        let slots =
            localLoad.freeSlots > 0 ? localLoad.freeSlots : localLoad.held == 0 ? min(1, localLoad.soonFreeSlots) : 0
        guard slots > 0,
            let index = victims.indices.max(by: { victims[$0].headPriority < victims[$1].headPriority }),
            victims[index].headPriority >= localLoad.headPriority + Limits.priorityGap, victims[index].outstanding == 0,
            !victims[index].isDraining
        else { return [] }
        var requests: [Request] = []
        addRequest(
            toVictimAt: index, taskCount: slots, minimumPriority: localLoad.headPriority + Limits.priorityGap, at: now,
            into: &requests)
        return requests
    }

    /// Picks two random peers among those that have ready tasks and no outstanding steal request from this node.
    /// Returns the index of the peer with more ready tasks, or nil if no peer qualifies.
    private mutating func indexOfBusierOfTwoRandomVictims() -> Int? {
        let candidates = victims.indices.filter { victims[$0].ready > 0 && victims[$0].outstanding == 0 }
        guard let first = candidates.randomElement(using: &generator),
            let second = candidates.randomElement(using: &generator)
        else { return nil }
        return victims[first].ready >= victims[second].ready ? first : second
    }

    private mutating func addRequest(
        toVictimAt index: Int, taskCount: Int, minimumPriority minimum: UInt8, at now: Instant,
        into requests: inout [Request]
    ) {
        victims[index].outstanding = taskCount
        victims[index].requestedAt = now
        requests.append(Request(victim: victims[index].id, wanted: taskCount, minimumPriority: minimum))
    }
}

extension Limits {
    /// How long a steal request waits at a peer that has no ready tasks before it expires.
    public static let stealRequestTimeout = Duration.seconds(1)
    /// The maximum number of peers at which an idle node keeps steal requests waiting.
    public static let victims = 16
    /// The maximum number of stolen tasks that wait for a slot.
    public static let stolenTasks = 1024
    /// The minimum priority difference for stealing while this node has ready tasks of its own. A peer's
    /// highest-priority task must be at least this many levels above this node's highest-priority task.
    public static let priorityGap: UInt8 = 2
    /// The maximum size of the stolen tasks that are sent in one message, in bytes.
    public static let grantBytes = 64 << 10
}
