import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger

/// Where the workers are that ask for tasks at this node: who waits, for what, and which types of tasks workers serve.
///
/// It gives out nothing itself: it wakes those that wait, and they ask the owners (`NodeService.lease`).
actor WorkerRequests {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    /// One request of a worker.
    struct Visitor: Hashable, Sendable {
        let worker: NodeName
        fileprivate let number: UInt64
    }

    private struct Waiting {
        var visitor: Visitor
        var interest = WorkerInterest(taskTypes: [], wanted: 0)
        /// Set while it waits.
        var wake: CheckedContinuation<Void, Never>?
        var timer: (any ScheduledAction)?
        /// Something has come up while it did not wait.
        var isCalled = false
        /// Leases that have ended by requests of their own.
        var finished: Set<WorkerLease> = []  // Bound: leases of one worker.
        /// Its owners have to hear of it, or have something to say.
        var isNewsDue = false
    }

    /// What a worker has, as far as this node knows, and when its owners heard of it last.
    private struct Memory {
        var held: Set<WorkerLease>  // Bound: leases of one worker.
        var renewedAt: Instant
    }

    private var present: [NodeName: Waiting] = [:]  // Bound: `Limits.workers`.
    private var memories = Table<NodeName, Memory>(
        "worker_memories", limit: Limits.workers, age: Limits.deskMemory, whenFull: .dropOldest)
    private var last: UInt64 = 0
    /// Workers that have left without a word, what they had, and until when that may matter.
    private var departed = Table<NodeName, (held: [WorkerLease], until: Instant)>(
        "departed_workers", limit: Limits.workers, age: .seconds(Limits.leaseSecondsRange.upperBound),
        whenFull: .dropOldest)
    /// See `WorkerRequests+Offers.swift`.
    var books = Table<OfferInterest, OfferBook>(
        "offer_books", limit: Limits.offerBooks, age: Limits.offerBookAge, whenFull: .dropOldest)
    var inquiries: [UInt64: Inquiry] = [:]  // Bound: `Limits.workers`.
    var lastInquiry: UInt64 = 0
    /// See `WorkerRequests+Types.swift`.
    var types: WorkerTypes
    var refusedTypes: [String] = []
    var isLookingForUse = false
    private var renewal: (any ScheduledAction)?
    var upkeep: (any ScheduledAction)?
    private(set) var isStopped = false

    init(_ node: NodeContext, types: WorkerTypes) {
        self.node = node
        self.types = types
        node.taskTypesOfWorkers = types.served
    }

    func start() { lookAfter() }

    func stop() {
        isStopped = true
        renewal?.cancel()
        upkeep?.cancel()
        for worker in present.keys.sorted() { wake(worker) }
    }

    // MARK: Visitors

    /// A worker asks. What it has asked before is answered now.
    func enter(_ worker: NodeName) -> Visitor? {
        guard !isStopped, present.count < Limits.workers || present[worker] != nil else { return nil }
        wake(worker)
        departed.remove(worker)
        last += 1
        let visitor = Visitor(worker: worker, number: last)
        present[worker] = Waiting(visitor: visitor)
        return visitor
    }

    /// False: the worker has asked again since.
    func isPresent(_ visitor: Visitor) -> Bool { !isStopped && present[visitor.worker]?.visitor == visitor }

    func leave(_ visitor: Visitor) {
        guard present[visitor.worker]?.visitor == visitor else { return }
        wake(visitor.worker)
        present[visitor.worker] = nil
    }

    /// Returns when there may be something for the visitor, after `limit`, or when nobody waits for the answer any more.
    ///
    /// - Parameter isEager: owners hear of it now, and not only with the next renewal.
    func wait(
        _ visitor: Visitor, for interest: WorkerInterest, atMost limit: Duration, isEager: Bool
    ) async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                guard isPresent(visitor), present[visitor.worker]?.isCalled == false, !Task.isCancelled else {
                    present[visitor.worker]?.isCalled = false
                    return continuation.resume()
                }
                present[visitor.worker]?.interest = interest
                present[visitor.worker]?.wake = continuation
                present[visitor.worker]?.timer = node.scheduler.schedule(after: limit) { [self] in
                    onLoop { if $0.isPresent(visitor) { $0.wake(visitor.worker, isNewsDue: true) } }
                }
                if interest.wanted > 0, isEager { tellOwners() }
                renewLater()
            }
        } onCancel: { [self] in
            node.scheduler.execute { self.onLoop { if $0.isPresent(visitor) { $0.wake(visitor.worker) } } }
        }
    }

    /// The connection of a worker was closed while it waited. It has some seconds to ask again, at any node.
    func lost(_ visitor: Visitor, _ held: [WorkerLease], after silence: Duration) {
        guard isPresent(visitor), !held.isEmpty else { return }
        departed.set(visitor.worker, to: (held, node.now + silence), at: node.now)
        sayFarewell(visitor.worker, held)
    }

    private func sayFarewell(_ worker: NodeName, _ held: [WorkerLease]) {
        guard let view = node.view else { return }
        let owners = Dictionary(grouping: held) { view.ledger($0.attempt.ledger)?.primary.name }
        for (name, held) in owners.sorted(by: { ($0.key?.rawValue ?? "") < ($1.key?.rawValue ?? "") }) {
            guard let owner = name.flatMap({ node.process($0) }) else { continue }
            let visit = WorkerVisit(
                worker: worker, silence: UInt32(Limits.closedConnection.milliseconds), held: held, isFarewell: true)
            node.call(.visit, visit, at: owner, within: Limits.visitPatience) { [node] result in
                _ = node.value(
                    of: result, at: .question, "the disconnected worker's tasks are released when their leases expire")
            }
        }
    }

    /// A new owner knows the leases, and not which workers are there, nor who has gone.
    func viewInstalled() {
        updateBooks()
        for worker in present.keys.sorted() { wake(worker, isNewsDue: true) }
        for (worker, left) in departed.all(at: node.now) where left.until > node.now { sayFarewell(worker, left.held) }
    }

    private func wake(_ worker: NodeName, isNewsDue: Bool = false) {
        if isNewsDue {
            present[worker]?.isNewsDue = true
            // The worker may be between two requests, or its request may end first: the next one has to contact the owners.
            memories.remove(worker)
        }
        guard let continuation = present[worker]?.wake else {
            present[worker]?.isCalled = true
            return
        }
        present[worker]?.timer?.cancel()
        present[worker]?.timer = nil
        present[worker]?.wake = nil
        continuation.resume()
    }

    /// Those of types are beside them.
    var figures: [TableFigure] {
        let workers = TableFigure(
            "workers", entries: present.count, limit: Limits.workers,
            cure: "point some workers at other nodes")
        return [workers, memories.figure(at: node.now), departed.figure(at: node.now), books.figure(at: node.now)]
    }

    // MARK: Calls

    private func tellOwners() {
        let interest = interest
        for id in ([node.identity] + node.peers.values).sorted() { node.tell(.expect, interest, to: id) }
    }

    /// What an owner has heard is used up by a call, which may be lost.
    private func renewLater() {
        guard renewal == nil, !isStopped, interest.wanted > 0 else { return }
        renewal = node.scheduler.schedule(after: Limits.interestRenewal) { [self] in
            onLoop {
                $0.renewal = nil
                if $0.interest.wanted > 0 { $0.tellOwners() }
                $0.renewLater()
            }
        }
    }

    /// Of all that wait.
    private var interest: WorkerInterest {
        var interest = WorkerInterest(taskTypes: [], wanted: 0)
        var types: Set<String> = []
        for waiting in present.values where waiting.wake != nil {
            types.formUnion(waiting.interest.taskTypes)
            interest.wanted += waiting.interest.wanted
        }
        interest.taskTypes = Array(types.sorted().prefix(Limits.workerTypes))
        return interest
    }

    func called(_ call: WorkerCall, by owner: NodeID) {
        if !call.taskTypes.isEmpty { noteCall(for: Set(call.taskTypes), by: owner.name) }
        for worker in call.workers { wake(worker, isNewsDue: true) }
        guard !call.taskTypes.isEmpty else { return }
        wakeFirst(of: Set(call.taskTypes))
        // The others wait on.
        let rest = interest
        if rest.wanted > 0 { node.tell(.expect, rest, to: owner) }
    }

    /// There may be something for who has waited longest for one of these types.
    func wakeFirst(of types: Set<String>) {
        let first = present.values.filter { waiting in
            waiting.wake != nil && waiting.interest.wanted > 0
                && waiting.interest.taskTypes.contains(where: types.contains)
        }.min { $0.visitor.number < $1.visitor.number }
        if let first { wake(first.visitor.worker) }
    }

    /// Whether the worker has what this node has given it, and its owners have heard of it just now: they need not hear again.
    ///
    /// One that was at another node meanwhile may have been given something there.
    func remembers(_ worker: NodeName, _ held: [WorkerLease]) -> Bool {
        guard let memory = memories.value(of: worker, at: node.now) else { return false }
        return node.now - memory.renewedAt < Limits.deskMemory && memory.held == Set(held)
    }

    /// Caches the worker's leases, unless an owner's notification has arrived since the owners were last contacted.
    func remember(_ visitor: Visitor, _ held: [WorkerLease], isRenewed: Bool) {
        guard isPresent(visitor), present[visitor.worker]?.isNewsDue == false else { return }
        let now = node.now
        // What is too old to be known was not renewed since.
        let renewedAt =
            isRenewed ? now : memories.value(of: visitor.worker, at: now)?.renewedAt ?? now - Limits.deskMemory
        memories.set(visitor.worker, to: Memory(held: Set(held), renewedAt: renewedAt), at: now)
    }

    /// A worker need not keep them any more.
    func finished(_ leases: [WorkerLease]) {
        for lease in leases { memories.change(lease.holder.name) { $0.held.remove(lease) } }
        for lease in leases where present[lease.holder.name] != nil {
            present[lease.holder.name]?.finished.insert(lease)
            wake(lease.holder.name)
        }
    }

    /// What has come up while the visitor waited: leases that it does not have any more, and whether owners are to be asked.
    func takeNews(_ visitor: Visitor) -> (finished: Set<WorkerLease>, isNewsDue: Bool) {
        guard isPresent(visitor), let waiting = present[visitor.worker] else { return ([], false) }
        present[visitor.worker]?.finished = []
        present[visitor.worker]?.isNewsDue = false
        return (waiting.finished, waiting.isNewsDue)
    }
}

extension Limits {
    /// How long what a node knows of a worker is as good as the owners' own knowledge.
    static let deskMemory = Duration.seconds(2)
    /// A worker whose connection was closed has so long to ask again.
    static let closedConnection = Duration.seconds(5)
}
