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
    struct Poll: Hashable, Sendable {
        let worker: NodeName
        fileprivate let number: UInt64
    }

    private struct PollState {
        var poll: Poll
        var interest = WorkerInterest(taskTypes: [], wanted: 0)
        /// Set while it waits.
        var continuation: CheckedContinuation<Void, Never>?
        var timer: (any ScheduledAction)?
        /// Something has come up while it did not wait.
        var hasPendingWakeup = false
        /// Leases that have ended by requests of their own.
        var finished: Set<WorkerLease> = []  // Bound: leases of one worker.
        /// Its owners have to hear of it, or have something to say.
        var needsOwnerContact = false
    }

    /// What a worker has, as far as this node knows, and when its owners heard of it last.
    private struct CachedLeases {
        var held: Set<WorkerLease>  // Bound: leases of one worker.
        var renewedAt: Instant
    }

    private var polls: [NodeName: PollState] = [:]  // Bound: `Limits.workers`.
    private var leaseCache = Table<NodeName, CachedLeases>(
        "worker_memories", limit: Limits.workers, age: Limits.leaseCacheTTL, whenFull: .dropOldest)
    private var lastPollNumber: UInt64 = 0
    /// Workers that have left without a word, what they had, and until when that may matter.
    private var disconnected = Table<NodeName, (held: [WorkerLease], until: Instant)>(
        "departed_workers", limit: Limits.workers, age: .seconds(Limits.leaseSecondsRange.upperBound),
        whenFull: .dropOldest)
    /// See `WorkerRequests+Offers.swift`.
    var offerBooks = Table<OfferInterest, OfferBook>(
        "offer_books", limit: Limits.offerBooks, age: Limits.offerBookAge, whenFull: .dropOldest)
    var offerWaits: [UInt64: OfferWait] = [:]  // Bound: `Limits.workers`.
    var lastOfferWaitNumber: UInt64 = 0
    /// See `WorkerRequests+Types.swift`.
    var types: WorkerTypes
    var rejectedTypes: [String] = []
    var isCheckingTypeUsage = false
    private var demandRenewalTimer: (any ScheduledAction)?
    var maintenanceTimer: (any ScheduledAction)?
    private(set) var isStopped = false

    init(_ node: NodeContext, types: WorkerTypes) {
        self.node = node
        self.types = types
        node.taskTypesOfWorkers = types.served
    }

    func start() { runMaintenance() }

    func stop() {
        isStopped = true
        demandRenewalTimer?.cancel()
        maintenanceTimer?.cancel()
        for worker in polls.keys.sorted() { wakeWorker(worker) }
    }

    // MARK: Visitors

    /// A worker asks. What it has asked before is answered now.
    func beginPoll(_ worker: NodeName) -> Poll? {
        guard !isStopped, polls.count < Limits.workers || polls[worker] != nil else { return nil }
        wakeWorker(worker)
        disconnected.remove(worker)
        lastPollNumber += 1
        let poll = Poll(worker: worker, number: lastPollNumber)
        polls[worker] = PollState(poll: poll)
        return poll
    }

    /// False: the worker has asked again since.
    func isCurrent(_ poll: Poll) -> Bool { !isStopped && polls[poll.worker]?.poll == poll }

    func endPoll(_ poll: Poll) {
        guard polls[poll.worker]?.poll == poll else { return }
        wakeWorker(poll.worker)
        polls[poll.worker] = nil
    }

    /// Returns when there may be something for the visitor, after `limit`, or when nobody waits for the answer any more.
    ///
    /// - Parameter isEager: owners hear of it now, and not only with the next renewal.
    func waitForWakeup(
        _ poll: Poll, for interest: WorkerInterest, atMost limit: Duration, isEager: Bool
    ) async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                guard isCurrent(poll), polls[poll.worker]?.hasPendingWakeup == false, !Task.isCancelled else {
                    polls[poll.worker]?.hasPendingWakeup = false
                    return continuation.resume()
                }
                polls[poll.worker]?.interest = interest
                polls[poll.worker]?.continuation = continuation
                polls[poll.worker]?.timer = node.scheduler.schedule(after: limit) { [self] in
                    onLoop { if $0.isCurrent(poll) { $0.wakeWorker(poll.worker, needsOwnerContact: true) } }
                }
                if interest.wanted > 0, isEager { announceDemand() }
                scheduleDemandRenewal()
            }
        } onCancel: { [self] in
            node.scheduler.execute { self.onLoop { if $0.isCurrent(poll) { $0.wakeWorker(poll.worker) } } }
        }
    }

    /// The connection of a worker was closed while it waited. It has some seconds to ask again, at any node.
    func handleDisconnect(_ poll: Poll, _ held: [WorkerLease], after leaseDuration: Duration) {
        guard isCurrent(poll), !held.isEmpty else { return }
        disconnected.set(poll.worker, to: (held, node.now + leaseDuration), at: node.now)
        reportDisconnect(poll.worker, held)
    }

    private func reportDisconnect(_ worker: NodeName, _ held: [WorkerLease]) {
        guard let view = node.view else { return }
        let owners = Dictionary(grouping: held) { view.ledger($0.attempt.ledger)?.primary.name }
        for (name, held) in owners.sorted(by: { ($0.key?.rawValue ?? "") < ($1.key?.rawValue ?? "") }) {
            guard let owner = name.flatMap({ node.nodeID(named: $0) }) else { continue }
            let request = WorkerLeaseRequest(
                worker: worker, leaseMilliseconds: UInt32(Limits.workerReconnectGracePeriod.milliseconds), held: held,
                isDisconnected: true)
            node.call(.acquireLeases, request, at: owner, within: Limits.ownerLeaseTimeout) { [node] result in
                _ = node.valueOrLog(
                    result, at: .request, "the disconnected worker's tasks are released when their leases expire")
            }
        }
    }

    /// A new owner knows the leases, and not which workers are there, nor who has gone.
    func handleViewInstalled() {
        updateOfferBooks()
        for worker in polls.keys.sorted() { wakeWorker(worker, needsOwnerContact: true) }
        for (worker, entry) in disconnected.unexpiredEntries(at: node.now) where entry.until > node.now {
            reportDisconnect(worker, entry.held)
        }
    }

    private func wakeWorker(_ worker: NodeName, needsOwnerContact: Bool = false) {
        if needsOwnerContact {
            polls[worker]?.needsOwnerContact = true
            // The worker may be between two requests, or its request may end first: the next one has to contact the owners.
            leaseCache.remove(worker)
        }
        guard let continuation = polls[worker]?.continuation else {
            polls[worker]?.hasPendingWakeup = true
            return
        }
        polls[worker]?.timer?.cancel()
        polls[worker]?.timer = nil
        polls[worker]?.continuation = nil
        continuation.resume()
    }

    /// Those of types are beside them.
    var tableStats: [TableStats] {
        let workers = TableStats(
            "workers", entries: polls.count, limit: Limits.workers,
            remedy: "point some workers at other nodes")
        return [
            workers, leaseCache.stats(at: node.now), disconnected.stats(at: node.now), offerBooks.stats(at: node.now),
        ]
    }

    // MARK: Calls

    private func announceDemand() {
        let interest = interest
        for id in ([node.identity] + node.peers.values).sorted() { node.notify(.workerDemand, interest, to: id) }
    }

    /// What an owner has heard is used up by a call, which may be lost.
    private func scheduleDemandRenewal() {
        guard demandRenewalTimer == nil, !isStopped, interest.wanted > 0 else { return }
        demandRenewalTimer = node.scheduler.schedule(after: Limits.demandRenewalInterval) { [self] in
            onLoop {
                $0.demandRenewalTimer = nil
                if $0.interest.wanted > 0 { $0.announceDemand() }
                $0.scheduleDemandRenewal()
            }
        }
    }

    /// Of all that wait.
    private var interest: WorkerInterest {
        var interest = WorkerInterest(taskTypes: [], wanted: 0)
        var types: Set<String> = []
        for waiting in polls.values where waiting.continuation != nil {
            types.formUnion(waiting.interest.taskTypes)
            interest.wanted += waiting.interest.wanted
        }
        interest.taskTypes = Array(types.sorted().prefix(Limits.workerTypes))
        return interest
    }

    func handleWakeup(_ wakeup: WorkerWakeup, from owner: NodeID) {
        if !wakeup.taskTypes.isEmpty { recordWakeup(for: Set(wakeup.taskTypes), from: owner.name) }
        for worker in wakeup.workers { wakeWorker(worker, needsOwnerContact: true) }
        guard !wakeup.taskTypes.isEmpty else { return }
        wakeLongestWaitingWorker(for: Set(wakeup.taskTypes))
        // The others wait on.
        let remainder = interest
        if remainder.wanted > 0 { node.notify(.workerDemand, remainder, to: owner) }
    }

    /// There may be something for who has waited longest for one of these types.
    func wakeLongestWaitingWorker(for types: Set<String>) {
        let first = polls.values.filter { waiting in
            waiting.continuation != nil && waiting.interest.wanted > 0
                && waiting.interest.taskTypes.contains(where: types.contains)
        }.min { $0.poll.number < $1.poll.number }
        if let first { wakeWorker(first.poll.worker) }
    }

    /// Whether the worker has what this node has given it, and its owners have heard of it just now: they need not hear again.
    ///
    /// One that was at another node meanwhile may have been given something there.
    func hasFreshLeaseCache(_ worker: NodeName, _ held: [WorkerLease]) -> Bool {
        guard let cached = leaseCache.value(of: worker, at: node.now) else { return false }
        return node.now - cached.renewedAt < Limits.leaseCacheTTL && cached.held == Set(held)
    }

    /// Caches the worker's leases, unless an owner's notification has arrived since the owners were last contacted.
    func cacheLeases(_ poll: Poll, _ held: [WorkerLease], isRenewed: Bool) {
        guard isCurrent(poll), polls[poll.worker]?.needsOwnerContact == false else { return }
        let now = node.now
        // What is too old to be known was not renewed since.
        let renewedAt =
            isRenewed ? now : leaseCache.value(of: poll.worker, at: now)?.renewedAt ?? now - Limits.leaseCacheTTL
        leaseCache.set(poll.worker, to: CachedLeases(held: Set(held), renewedAt: renewedAt), at: now)
    }

    /// A worker need not keep them any more.
    func handleFinishedLeases(_ leases: [WorkerLease]) {
        for lease in leases { leaseCache.update(lease.holder.name) { $0.held.remove(lease) } }
        for lease in leases where polls[lease.holder.name] != nil {
            polls[lease.holder.name]?.finished.insert(lease)
            wakeWorker(lease.holder.name)
        }
    }

    /// What has come up while the visitor waited: leases that it does not have any more, and whether owners are to be asked.
    func takeUpdates(_ poll: Poll) -> (finished: Set<WorkerLease>, isUpdateDue: Bool) {
        guard isCurrent(poll), let waiting = polls[poll.worker] else { return ([], false) }
        polls[poll.worker]?.finished = []
        polls[poll.worker]?.needsOwnerContact = false
        return (waiting.finished, waiting.needsOwnerContact)
    }
}

extension Limits {
    /// How long what a node knows of a worker is as good as the owners' own knowledge.
    static let leaseCacheTTL = Duration.seconds(2)
    /// A worker whose connection was closed has so long to ask again.
    static let workerReconnectGracePeriod = Duration.seconds(5)
}
