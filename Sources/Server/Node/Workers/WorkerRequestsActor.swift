import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Manages the long polls of the workers that lease tasks through this node, and the task types that workers serve.
///
/// This actor grants no leases itself. It wakes waiting polls, which then request tasks from the owners
/// (`NodeWorkerService.leaseTasks`).
actor WorkerRequests: NodeActor {
    nonisolated let node: NodeContext

    /// Identifies one lease request of a worker.
    struct Poll: Hashable, Sendable {
        let worker: NodeName
        fileprivate let number: UInt64
    }

    private struct PollState {
        var poll: Poll
        let interest: OfferInterest
        /// The poll's entry in `waiting`. Nil unless the poll is waiting and would take a task.
        var entry: WaitingWorkers.Entry?
        /// The continuation of the suspended poll. Nil unless the poll is waiting.
        var continuation: CheckedContinuation<Void, Never>?
        var timer: (any ScheduledAction)?
        /// Runs until the poll ends, whether or not it is waiting. Nil if the worker listed no leases.
        var renewalTimer: (any ScheduledAction)?
        /// Whether a wakeup arrived while the poll was not waiting.
        var hasPendingWakeup = false
        /// The leases whose outcomes the worker reported in separate requests during this poll.
        var finished: Set<WorkerLease> = []  // Bound: at most the number of leases that one worker holds.
        /// Whether the poll must contact the owners, to renew the worker's leases or to fetch changes to them.
        var needsOwnerContact = false
    }

    /// A worker's leases as this node last saw them, and when it last began to renew them at the owners.
    private struct CachedLeases {
        var held: Set<WorkerLease>  // Bound: at most the number of leases that one worker holds.
        var renewedAt: Instant
        /// The leases that had not started at the last renewal. Their owners must learn of a start at once.
        var omitted: Set<WorkerLease>  // Bound: at most the number of leases that one worker holds.
    }

    private var polls: [NodeName: PollState] = [:]  // Bound: at most `Limits.workers` entries.
    private(set) var waiting = WaitingWorkers()
    private var leaseCache = BoundedTable<NodeName, CachedLeases>(
        "worker_memories", limit: Limits.workers, age: Limits.leaseCacheTTL, whenFull: .dropOldest)
    private var lastPollNumber: UInt64 = 0
    /// The workers that disconnected without notice, each with its leases and the latest time at which those leases
    /// expire.
    private var disconnected = BoundedTable<NodeName, (held: [WorkerLease], until: Instant)>(
        "departed_workers", limit: Limits.workers, age: .seconds(Limits.leaseSecondsRange.upperBound),
        whenFull: .dropOldest)
    /// The caches of the owners' ready tasks, one for each set of task types and queues that workers serve. See
    /// `WorkerRequests+Offers.swift`.
    var offerBooks = BoundedTable<OfferInterest, OfferBook>(
        "offer_books", limit: Limits.offerBooks, age: Limits.offerBookAge, whenFull: .dropOldest)
    var offerWaits: [UInt64: OfferWait] = [:]  // Bound: at most `Limits.workers` entries.
    var lastOfferWaitNumber: UInt64 = 0
    /// The task types that workers have served. See `WorkerRequests+Types.swift`.
    var types: WorkerTypes
    /// The lists of types that `types` has recently accepted in full.
    var registeredTypeLists = BoundedTable<NameSet, Void>(
        "type_lists", limit: Limits.offerBooks, age: Limits.typeListAge, whenFull: .dropOldest)
    var rejectedTypes: [String] = []
    var isCheckingTypeUsage = false
    var demandRenewalTimer: (any ScheduledAction)?
    var maintenanceTimer: (any ScheduledAction)?
    private(set) var isStopped = false
    /// The number of responses whose leases `UndeliveredLeases` is still trying to return.
    private var pendingRevocations = 0

    init(_ node: NodeContext, types: WorkerTypes) {
        self.node = node
        self.types = types
        node.capabilities.taskTypesOfWorkers = types.served
    }

    func start() {
        if !types.served.isDisjoint(with: TaskSpec.builtinTypes) { applyReplacedBuiltinTypes() }
        runMaintenance()
    }

    func stop() {
        isStopped = true
        demandRenewalTimer?.cancel()
        maintenanceTimer?.cancel()
        for worker in polls.keys.indexSorted() { wakeWorker(worker) }
    }

    // MARK: Polls

    /// Registers a worker's new poll and wakes its previous poll, which then returns. Returns nil if the node has
    /// stopped or has too many workers.
    func beginPoll(for request: LeaseRequest) -> Poll? {
        guard let poll = beginPoll(for: request.worker, with: request.interest) else { return nil }
        if request.heldLeases?.isEmpty == false {
            // Without a recent renewal, the poll begins with one.
            let age = leaseCache.value(of: poll.worker, at: node.now).map { node.now - $0.renewedAt } ?? .zero
            let delay = request.renewalInterval - (age < Limits.leaseCacheTTL ? age : .zero)
            scheduleRenewal(for: request, during: poll, after: max(delay, .zero))
        }
        return poll
    }

    /// Renews the worker's leases for as long as the poll lasts, because the worker cannot do so before it gets a response.
    private func scheduleRenewal(for request: LeaseRequest, during poll: Poll, after delay: Duration) {
        polls[poll.worker]?.renewalTimer = node.scheduler.schedule(after: delay) { [self] in
            guard isCurrent(poll) else { return }
            // A waiting poll renews the leases when it wakes. Any other is busy with owners, possibly for seconds.
            if polls[poll.worker]?.continuation == nil { node.leaseAcquirer.sendRenewals(for: request) }
            wakeWorker(poll.worker, needsOwnerContact: true)
            scheduleRenewal(for: request, during: poll, after: request.renewalInterval)
        }
    }

    private func beginPoll(for worker: NodeName, with interest: OfferInterest) -> Poll? {
        guard !isStopped, polls.count < Limits.workers || polls[worker] != nil else { return nil }
        wakeWorker(worker)
        polls[worker]?.renewalTimer?.cancel()
        disconnected.remove(worker)
        lastPollNumber += 1
        let poll = Poll(worker: worker, number: lastPollNumber)
        polls[worker] = PollState(poll: poll, interest: interest)
        return poll
    }

    /// Registers a poll under a name of its own, so that it ends no other poll.
    func beginAnonymousPoll(with interest: OfferInterest) -> Poll? {
        NodeName("anonymous.\(lastPollNumber)").flatMap { beginPoll(for: $0, with: interest) }
    }

    /// Returns whether `poll` is still active, that is, the node is running and the worker has not started a newer
    /// poll.
    func isCurrent(_ poll: Poll) -> Bool { !isStopped && polls[poll.worker]?.poll == poll }

    func endPoll(_ poll: Poll) {
        guard polls[poll.worker]?.poll == poll, let interest = polls[poll.worker]?.interest else { return }
        wakeWorker(poll.worker)
        polls.removeValue(forKey: poll.worker)?.renewalTimer?.cancel()
        // The poll may have used up a subscription that other workers still need.
        subscribeToOwners(for: [interest])
    }

    /// Ends the poll of a stopping worker. Behind a load balancer, any node may have that poll.
    func endPollsOnAllNodes(of worker: NodeName) {
        endCurrentPoll(of: worker)
        for (_, peer) in node.links.peers.indexSorted(by: { $0.key < $1.key }) {
            node.rpc.notify(.wakeWorkers, WorkerWakeup(stopping: [worker]), to: peer)
        }
    }

    func endCurrentPoll(of worker: NodeName) { if let poll = polls[worker]?.poll { endPoll(poll) } }

    /// Returns false if too many revocations are pending. The leases then stay until they expire.
    func beginRevocation() -> Bool {
        guard pendingRevocations < Limits.workers else {
            node.ignore(
                "too many revocations are pending", at: .request, effect: "undelivered leases stay until they expire")
            return false
        }
        pendingRevocations += 1
        return true
    }

    func endRevocation() { pendingRevocations -= 1 }

    /// Suspends until there may be work for the poll, `limit` has elapsed, or the client disconnects.
    ///
    /// - Parameter entry: the tasks that the worker would take.
    /// - Parameter misses: the number of consecutive attempts in which the poll got no task.
    func waitForWakeup(_ poll: Poll, as entry: WaitingWorkers.Entry, atMost limit: Duration, misses: Int) async {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                guard isCurrent(poll), polls[poll.worker]?.hasPendingWakeup == false, !Task.isCancelled else {
                    polls[poll.worker]?.hasPendingWakeup = false
                    return continuation.resume()
                }
                polls[poll.worker]?.continuation = continuation
                polls[poll.worker]?.timer = node.scheduler.schedule(after: limit) { [self] in
                    if isCurrent(poll) { wakeWorker(poll.worker, needsOwnerContact: true) }
                }
                guard entry.wanted > 0 else { return }
                let isEager = misses <= Limits.eagerPollMisses
                var entry = entry
                entry.isIdle = entry.isIdle && isEager
                polls[poll.worker]?.entry = entry
                waiting.insert(entry)
                node.queue.onLoop { [entry] in $0.workers.notifier.watch(entry.interest) }
                scheduleSubscriptionRenewal()
                guard isEager else { return }
                // A task may have become ready on this node while the poll was contacting other owners.
                if hasLocalTask(for: poll.worker, with: entry.interest) { wakeNextWorker(for: entry.interest) }
                subscribeToOwners(for: [entry.interest])
            }
        } onCancel: { [self] in
            node.scheduler.execute { self.onLoop { if $0.isCurrent(poll) { $0.wakeWorker(poll.worker) } } }
        }
    }

    /// Records that a worker's connection closed during a poll, and notifies the owners of its leases. The worker keeps
    /// the leases if it polls any node within `Limits.workerReconnectGracePeriod`.
    func recordDisconnect(during poll: Poll, heldLeases held: [WorkerLease], leaseDuration: Duration) {
        guard isCurrent(poll) else { return }
        polls[poll.worker]?.renewalTimer?.cancel()
        recordDisconnect(of: poll.worker, heldLeases: held, leaseDuration: leaseDuration)
    }

    /// Records that the connection of a worker's last poll has closed, unless the worker has sent another poll.
    func recordDisconnect(betweenPollsOf worker: NodeName, heldLeases held: [WorkerLease], leaseDuration: Duration) {
        if polls[worker] == nil { recordDisconnect(of: worker, heldLeases: held, leaseDuration: leaseDuration) }
    }

    private func recordDisconnect(of worker: NodeName, heldLeases held: [WorkerLease], leaseDuration: Duration) {
        guard !held.isEmpty, !isStopped else { return }
        // If the worker is alive, its next request must renew the shortened leases.
        leaseCache.remove(worker)
        disconnected.set(worker, to: (held, node.now + leaseDuration), at: node.now)
        reportDisconnect(ofWorker: worker, heldLeases: held)
    }

    private func reportDisconnect(ofWorker worker: NodeName, heldLeases held: [WorkerLease]) {
        for (name, held) in LedgerRoutes(held, in: node.reportingView, ledger: \.attempt.ledger).byOwner {
            guard let owner = node.nodeID(named: name) else { continue }
            let request = WorkerLeaseRequest(
                worker: worker, leaseMilliseconds: UInt32(Limits.workerReconnectGracePeriod.milliseconds), held: held,
                isDisconnected: true)
            node.rpc.call(.acquireLeases, request, at: owner, within: Limits.ownerLeaseTimeout) { [node] result in
                _ = node.valueOrLogError(
                    result, at: .request,
                    effect: "the disconnected worker's tasks are released when their leases expire")
            }
        }
    }

    /// Contacts the owners again after a view change, because a new owner knows the leases but not which workers are
    /// connected or have disconnected.
    func handleViewInstalled() {
        applyCurrentViewToOfferBooks()
        for worker in polls.keys.indexSorted() { wakeWorker(worker, needsOwnerContact: true) }
        for (worker, entry) in disconnected.unexpiredEntries(at: node.now) where entry.until > node.now {
            reportDisconnect(ofWorker: worker, heldLeases: entry.held)
        }
    }

    func wakeWorker(_ worker: NodeName, needsOwnerContact: Bool = false) {
        if needsOwnerContact {
            polls[worker]?.needsOwnerContact = true
            // Also clear the worker's cached leases, which forces its next request to contact the task owners. This
            // covers the cases where the worker has no active poll, or its poll ends before contacting the owners.
            leaseCache.remove(worker)
        }
        guard let continuation = polls[worker]?.continuation else {
            polls[worker]?.hasPendingWakeup = true
            return
        }
        if let entry = polls[worker]?.entry.take() { waiting.remove(entry) }
        polls[worker]?.timer?.cancel()
        polls[worker]?.timer = nil
        polls[worker]?.continuation = nil
        continuation.resume()
    }

    /// The sizes of this actor's tables. `typeTableStats` reports the task types separately.
    var tableStats: [TableStats] {
        let workers = TableStats(
            "workers", entries: polls.count, limit: Limits.workers,
            remedy: "point some workers at other nodes")
        return [
            workers, leaseCache.stats(at: node.now), disconnected.stats(at: node.now), offerBooks.stats(at: node.now),
            registeredTypeLists.stats(at: node.now),
        ]
    }

    /// Wakes the waiting worker that should get the next task of this kind, if there is one.
    func wakeNextWorker(for interest: OfferInterest) {
        if let worker = waiting.next(for: interest) { wakeWorker(worker) }
    }

    func wakeIfWaitingForTasks(_ worker: NodeName) { if polls[worker]?.entry != nil { wakeWorker(worker) } }

    // MARK: Lease cache

    /// Returns whether this node can skip contacting the task owners about a worker's leases. This is true if the
    /// leases that the worker reports (`held`) equal the cached leases, and they were renewed within
    /// `Limits.leaseCacheTTL`.
    ///
    /// The reported leases can differ from the cached leases, because the worker may have leased more tasks through
    /// another node.
    func hasFreshLeaseCache(for request: LeaseRequest, matching held: [WorkerLease]) -> Bool {
        guard let cached = leaseCache.value(of: request.worker, at: node.now),
            cached.omitted.isEmpty
                || request.heldLeases?.contains(where: {
                    cached.omitted.contains($0) && !request.unstartedLeases.contains($0)
                }) != true
        else { return false }
        return node.now - cached.renewedAt < Limits.leaseCacheTTL && cached.held == Set(held)
    }

    /// Caches the worker's leases. Does nothing if the poll is no longer current, or if an owner has sent a
    /// notification that the poll has not acted on yet.
    ///
    /// - Parameter renewal: When the renewal that has just succeeded began, and the leases that it left out. An owner may have
    ///   renewed its leases long before the slowest owner responded.
    func cacheLeases(
        for poll: Poll, heldLeases: [WorkerLease], granting tasks: [LeasedTask],
        renewal: (startedAt: Instant, omitted: Set<WorkerLease>)?
    ) {
        let held = heldLeases + tasks.map(\.lease)
        if !held.isEmpty { waiting.recordActivity(of: poll.worker) }
        // The owner must learn at once that an at-most-once task has started, or a release would let it start again.
        // It must also learn at once whether a suspect is waiting, which must then not be blamed for a crash.
        guard !tasks.contains(where: { $0.spec.delivery == .atMostOnce || $0.maxRunning != nil }) else {
            leaseCache.remove(poll.worker)
            return
        }
        guard isCurrent(poll), polls[poll.worker]?.needsOwnerContact == false else { return }
        let now = node.now
        // Unless the leases were just renewed, keep the cached renewal time. If the cache entry has expired, the leases
        // have not been renewed recently, so use a time that is old enough to count as stale.
        let old = leaseCache.value(of: poll.worker, at: now)
        let renewedAt = renewal?.startedAt ?? old?.renewedAt ?? now - Limits.leaseCacheTTL
        let cached = CachedLeases(
            held: Set(held), renewedAt: renewedAt, omitted: renewal?.omitted ?? old?.omitted ?? [])
        leaseCache.set(poll.worker, to: cached, at: now)
    }

    /// Removes from the cache the leases whose outcomes have been recorded, and wakes the polls of their workers.
    func removeFinishedLeases(_ leases: [WorkerLease]) {
        // The leases of a request nearly always belong to one worker.
        var remaining = leases[...]
        while let worker = remaining.first?.holder.name {
            let finished = remaining.prefix { $0.holder.name == worker }
            remaining.removeFirst(finished.count)
            leaseCache.modifyValue(of: worker) { $0.held.subtract(finished) }
            guard polls.keys.contains(worker) else { continue }
            polls[worker]?.finished.formUnion(finished)
            wakeWorker(worker)
        }
    }

    /// Returns whether the poll is still current, and `takePollUpdates` would return no events.
    func isUnchanged(_ poll: Poll) -> Bool {
        isCurrent(poll) && polls[poll.worker].map { $0.finished.isEmpty && !$0.needsOwnerContact } == true
    }

    /// Returns and clears the events that occurred while a poll was waiting: its finished leases, and whether the
    /// owners must be contacted.
    func takePollUpdates(_ poll: Poll) -> (finished: Set<WorkerLease>, isUpdateDue: Bool) {
        guard isCurrent(poll), let waiting = polls[poll.worker] else { return ([], false) }
        polls[poll.worker]?.finished = []
        polls[poll.worker]?.needsOwnerContact = false
        return (waiting.finished, waiting.needsOwnerContact)
    }
}

extension Limits {
    /// How long this node's cache of a worker's leases can be used without contacting the owners.
    static let leaseCacheTTL = Duration.seconds(2)
    /// How long a worker whose connection closed has to poll again before its leases expire.
    static let workerReconnectGracePeriod = Duration.seconds(5)
}
