import ApusEventLoop
import ApusMembership
import ApusPeers
import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import ApusWorkStealing
import DequeModule

/// The tasks that this node owns: carries out what the owner's machine wants, and answers clients and peers about them.
///
/// Events are handled as they come; what follows from them is in `OwnedQueue+Turns`.
actor OwnedQueue {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    var owner: TaskOwner
    var view: View?
    var parking = ParkingLot()
    private(set) var isDraining = false
    private(set) var isStopped = false
    var isDecisionDue = false
    var isTellingDue = false
    let alarm: Alarm<Instant>
    private var upkeep: (any ScheduledAction)?
    /// Nothing was under way when the upkeep was last set, so that it comes later.
    private var isUpkeepSlow = false
    /// See `logConcerns`.
    var loggedConcerns: Set<Concern.Kind> = []  // Bound: kinds.
    var concernsDue: Instant?
    /// For the test that follows each kind to where people look: the simulator cannot bring all of them about.
    var plantedConcerns: [Concern] = []

    /// See `acceptMore`.
    var batches: Deque<Batch> = []
    /// Those that wait for their next step. See `inSteps`.
    var searches: Deque<() -> Bool> = []
    let commits = CommitWaiters()
    let ends: EndWaiters
    var takeovers = Takeovers()
    /// Nodes whose tasks wait for tasks of this one. See `OwnedQueue+Parents`.
    var watchers = Watchers()
    /// Who is to go on with which ledger of one who has gone, as the view says.
    private(set) var heirs: [LedgerID: StoreHolder] = [:]  // Bound: ledgers of the view.
    /// Replicas that cannot read what is written here, and what they said last.
    var refusals = Table<NodeName, (ledger: LedgerID, reason: String)>(
        "refusing_replicas", limit: Limits.members, age: Limits.refusalMemory, whenFull: .dropOldest)
    /// Why replicas did not take what they were sent last; and those that a view is to replace, by the view of which that was asked.
    var replicaErrors: [NodeName: PeerError] = [:]  // Bound: members.
    var released: [NodeName: UInt64] = [:]  // Bound: members of the view.
    let lender: CreditLender
    /// Nodes at which workers wait for tasks.
    var desks = WaitingDesks()
    /// The schedules whose home this node is.
    var timetable = Timetable()
    let scheduleAlarm: Alarm<Timestamp>
    /// Effects that were caused by an event and wait for the turn.
    var effects: [OwnerEffect] = []

    /// How far the ledgers had come when the journal was last asked to say that it holds them.
    var marked: [DurabilityMark] = []

    /// Who may hold copies, as of a view and a state of the membership.
    struct Candidates {
        var view: UInt64
        var version: UInt64
        var alive: [StoreHolder]
        var suspect: [StoreHolder]
    }
    private var candidates: Candidates?
    var toldLoad: LoadDigest?
    let ownTypes: Set<String>
    private var settledClock = SettledClock()
    /// The wall clock, ignoring jumps that have not lasted: the time by which data is deleted.
    var wallClock: Timestamp { settledClock.timestamp(node.timestamp, boottime: node.scheduler.boottime) }
    /// Until then, submissions wait for the first replicas of this node's ledger. Nil once it has had them.
    var startupDeadline: Instant?
    /// Ledgers that a view has just given up, and until when a copy of each is expected to turn up.
    var recentLosses: [LedgerID: Instant] = [:]  // Bound: `Limits.lostLedgers`.
    /// For leases of workers.
    var secrets: SeededGenerator

    /// - Parameter taskTypes: what this node can run.
    init(_ node: NodeContext, taskTypes: Set<String>, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        scheduleAlarm = Alarm(on: node.scheduler)
        ends = EndWaiters(on: node.scheduler)
        lender = CreditLender(node)
        var settings = TaskOwner.Settings(
            slots: node.configuration.slots, maxQueued: node.configuration.maxQueued,
            maxQueuedBytes: node.configuration.maxQueuedBytes, hasRegistry: node.registry.storesResults)
        settings.tasksPerStep = node.configuration.tasksPerStep
        settings.maxKeyBytes = node.configuration.maxKeyBytes ?? settings.maxKeyBytes
        settings.retention = node.configuration.retention
        settings.taskTypes = taskTypes
        settings.queues = node.configuration.takenQueues
        ownTypes = taskTypes
        owner = TaskOwner(me: node.identity, settings: settings, seed: seed)
        secrets = SeededGenerator(seed: seed ^ node.identity.generation.rawValue)
        owner.isPaused = true
    }

    func start() {
        startupDeadline = node.now + Limits.startupReplicationWindow
        lookAfter()
    }

    func stop() {
        writeDown()
        isStopped = true
        alarm.cancel()
        lender.stop()
        scheduleAlarm.cancel()
        upkeep?.cancel()
        commits.giveUpAll()
        for batch in batches { batch.done(.failure(.unconfirmed(batch.accepted + batch.ids))) }
        batches = []
        ends.dismiss()
    }

    // MARK: Upkeep

    /// What is done whether or not anything happens.
    private func lookAfter() {
        guard !isStopped else { return }
        if let view {
            let isLinked: (NodeName) -> Bool = { self.node.isLinked($0) }
            let replicas = possibleReplicas(view)
            owner.lookAfterReplicas(
                candidates: replicas.alive, suspects: replicas.suspect, heirs: heirs,
                // Who leaves hands over to a backup, so it needs one in any case.
                copies: max(Int(view.settings.copies), isDraining ? 2 : 1), at: node.now, isLinked: isLinked,
                distance: { self.node.distances.allowance(to: $0) }, into: &effects)
            keepDeposed()
            passOnClosed(view)
            for (holder, attempts) in owner.doubts() { askHolds(attempts, of: holder) }
        }
        logConcerns()
        commits.giveUp(at: node.now)
        endStartupIfReplicated()
        let wallClock = wallClock
        owner.boundLetters(wallClock: wallClock)
        owner.measureDrain(at: node.now)
        owner.dropExpiredOutcomes(wallClock: wallClock)
        let canHearAll =
            mayVouch
            && view?.ledgers.allSatisfy { $0.primary.name == node.name || node.isLinked($0.primary.name) } == true
        owner.expireUnwantedSignals(canHearAllOwners: canHearAll, at: node.now, timestamp: node.timestamp)
        tellLoad()
        turn()
        setUpkeep()
    }

    /// Something may be under way now.
    func hastenUpkeep() { if isUpkeepSlow, !isAtRest { setUpkeep() } }

    private func setUpkeep() {
        upkeep?.cancel()
        isUpkeepSlow = isAtRest
        upkeep = node.scheduler.schedule(after: isUpkeepSlow ? Limits.restingUpkeep : Limits.upkeepInterval) { [self] in
            onLoop { $0.lookAfter() }
        }
    }

    /// Nothing is under way on this node: whatever changes that causes a turn.
    private var isAtRest: Bool {
        commits.isEmpty && effects.isEmpty && !isDraining && owner.isAtRest { node.isLinked($0) }
            && !node.colleagues.slots.onLoop { $0.isBusy }
            && !owner.hasExpiredOutcomes(by: node.timestamp + Limits.restingUpkeep)
    }

    /// Members that may hold a copy, those with the fewest first; and those of whom that is not sure now.
    func possibleReplicas(_ view: View) -> Candidates {
        let (members, version) = node.colleagues.membership.onLoop { ($0.members, $0.version) }
        if let candidates, candidates.view == view.number, candidates.version == version { return candidates }
        var copies: [NodeName: Int] = [:]
        for ledger in view.ledgers { for replica in ledger.replicas { copies[replica.name, default: 0] += 1 } }
        func listed(_ state: MemberState) -> [StoreHolder] {
            view.members.filter { member in
                members.contains { $0.id == member.id && $0.state == state && !$0.load.isDraining }
            }.map(\.replica).sorted { (copies[$0.name, default: 0], $0.name) < (copies[$1.name, default: 0], $1.name) }
        }
        let found = Candidates(
            view: view.number, version: version, alive: listed(.alive), suspect: listed(.suspect))
        candidates = found
        return found
    }

    // MARK: Standing

    func install(_ view: View, after previous: View?) {
        self.view = view
        heirs = Dictionary(uniqueKeysWithValues: view.successions.map { ($0.ledger, $0.heir) })
        noteLosses(view, after: previous)
        rememberLosses(view, after: previous)
        owner.mayRetryWorkflows = view.settings.vocabulary >= Limits.vocabularyOfWaits
        installSettings(of: view)
        let me = StoreHolder(name: node.name, store: node.profile.store)
        let isListed = view.member(node.identity) != nil
        let remembered = view.ledgers.filter { $0.primary != $0.founder }.map(\.id).sorted()
            .suffix(Self.rememberedLedgers)
        let roles =
            !isListed
            ? []
            : view.ledgers.filter { ledger in
                ledger.primary == me && !node.replicas.isClosed(ledger.id)
            }.map {
                LedgerRole(
                    ledger: $0.id, term: $0.term, backups: $0.backups, isHome: $0.founder == me,
                    isRemembered: remembered.contains($0.id), restsUntil: restsUntil($0.id),
                    shards: view.shards(of: $0.id), moves: view.moves(from: $0.id))
            }
        let made = owner.install(
            viewNumber: view.number, roles: roles, members: Set(view.members.map(\.id)),
            leaseRests: { [node] holder in node.fence.restsUntil(leaseOf: holder) },
            formerRests: { [node] name in node.fence.restsUntil(leaseOfFormer: name) },
            at: node.now, timestamp: node.timestamp,
            copies: { id in node.replicas.take(id) }, into: &effects
        )
        keepDeposed()
        // A client that waits for a task of another node now has to ask there.
        ends.dismiss { owner.task($0) == nil }
        if let gone = watchers.keep(only: owner.ownedLedgers) { node.discard(Remains(gone)) }
        for takeover in made {
            guard let from = previous?.ledger(takeover.ledger)?.primary.name, from != node.name else { continue }
            node.logger.warning(
                "failover: took over tasks from another node",
                metadata: [
                    "ledger": "\(takeover.ledger)", "term": "\(takeover.term)", "from": "\(from)",
                    "open": "\(takeover.recovered)",
                ])
            noteTakeover(takeover, from: from)
        }
        installSchedules(of: view)
        standingChanged()
    }

    private static var rememberedLedgers: Int {
        return Limits.rememberedLedgers
    }

    /// Whether this node may start tasks: a current view lists it, a majority of the voters lets it, and it is not draining.
    func standingChanged() {
        lookAtStanding()
        turn()
    }

    func lookAtStanding() {
        let wasPaused = owner.isPaused
        defer { if wasPaused, !owner.isPaused { owner.renewWorkers(at: node.now) } }
        owner.isPaused =
            isDraining || !node.views.isConfirmed
            || !node.fence.isValid
    }

    private func restsUntil(_ ledger: LedgerID) -> Instant? {
        node.fence.restsUntil(ledger)
    }

    /// Somebody who was waited for starts nothing any more.
    func restsChanged() {
        owner.shortenRests({ restsUntil($0) }, at: node.now)
        turn()
    }

    /// Takes no more work. Its ledgers go to their backups by a view, since gossip says that it drains.
    func drain() {
        isDraining = true
        // Nothing begins here any more before anybody hears of it: who takes over does not wait then.
        node.fence.drain()
        node.colleagues.slots.onLoop { $0.drain() }
        tellLoad()
        standingChanged()
    }

    func returned(as identity: NodeID) {
        for ledger in owner.ownedLedgers { owner.stepDown(ledger, into: &effects) }
        keepDeposed()
        owner.returned(as: identity)
        candidates = nil
        toldLoad = nil
        ends.dismiss()
        standingChanged()
    }

    func term(of ledger: LedgerID) -> Term? { owner.term(of: ledger) }

    func linkDown(_ id: NodeID) {
        parking.remove(id)
        owner.linkDown(id.name, at: node.now)
        turn()
    }

    // MARK: Waiting

    /// `done` is called once what was appended under this number is committed (true), cannot be any more here, or still is not
    /// after `Limits.commitDeadline`. In the turn in which it was appended: commits are looked at when that ends.
    func whenCommitted(_ request: UInt64, _ done: @escaping (Bool) -> Void) {
        commits.wait(for: request, until: node.now + Limits.commitDeadline, done)
    }

    func wait(for id: TaskID, atMost limit: Duration, _ done: @escaping EndWaiters.Completion) {
        ends.wait(for: id, atMost: limit, done) { [self] in
            onLoop { queue in queue.owner.task(id).flatMap { queue.owner.isTellable($0) ? $0 : nil } }
        }
    }

    // MARK: News from executors and thieves

    func stealAsked(_ request: StealRequest, by thief: NodeID) {
        parking.park(thief, wanted: request.wanted, minimumPriority: request.minimumPriority.rawValue, at: node.now)
        turn()
    }

    func reported(_ reports: [AttemptReport], by executor: NodeID) {
        // What comes again could not be committed in a second.
        let noted = reports.map(\.attempt).filter { owner.isEndUncommitted($0) }
        if !noted.isEmpty { node.tell(.noted, noted, to: executor) }
        for report in reports {
            owner.receive(report, from: executor, at: node.now, timestamp: node.timestamp, into: &effects)
        }
        turn()
    }

    func began(_ attempts: [AttemptID]) {
        owner.began(attempts, at: node.now, timestamp: node.timestamp)
        if takeovers.areAwaited { takeovers.began(attempts.lazy.map(\.ledger), at: node.timestamp) }
        turn()
    }

    /// `reply` is called with true once what was adopted is committed: the copy that offers it may be the last one.
    func offered(_ request: OfferRequest, _ reply: @escaping @Sendable (Bool) -> Void) {
        guard owner.term(of: request.ledger) != nil else { return reply(false) }
        let number = commits.newRequest()
        owner.adopt(
            request.tail, into: request.ledger, from: request.bequeather.map { ($0, node.timestamp) }, request: number,
            at: node.now, effects: &effects)
        whenCommitted(number) { reply($0) }
        turn()
    }

    func archived(_ outcomes: [(id: TaskID, token: Token)]) {
        for outcome in outcomes { owner.archived(outcome.id, under: outcome.token) }
        // What a ledger forgets by that is written with the next entries, or by the upkeep.
        if hasMoreToDecide { turn() } else { hastenUpkeep() }
    }

    func rewriteOutcomes() {
        owner.rewriteOutcomes()
        turn()
    }
}

extension Limits {
    /// How often replicas, doubtful leases and the own load are looked after.
    static let upkeepInterval = Duration.milliseconds(100)
    /// The same while nothing is under way.
    static let restingUpkeep = Duration.milliseconds(500)
}
