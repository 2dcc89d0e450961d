public import ApusPrimitives

/// Merges the ready tasks that all owners advertise (their offers), for workers that serve the same types and queues.
/// `ReadyQueue` orders the merged offers as if one node owned all tasks.
///
/// | If an owner | Then this node |
/// | --- | --- |
/// | has sent offers | sends it a lease request for the selected tasks |
/// | has more tasks, and all its offers were selected | polls it again before selecting any other task |
/// | has no tasks, and will announce its next one (this node is *subscribed*) | does not poll it |
/// | has announced new tasks or has more, and no other owner has any | sends it a lease request immediately, and needs only one offer |
/// | does not respond in time | stops waiting for it, and discards its earlier offers |
public struct OfferBook: Sendable {
    /// The tasks that a node will request from one owner on behalf of a worker.
    public struct Selection: Hashable, Sendable {
        public var owner: NodeName
        public var preferredTasks: [TaskID] = []
        /// The position of each of `preferredTasks` among the tasks that were selected from all owners.
        public var positions: [Int] = []
        public var wanted: Int
        /// The sort key of the best advertised task that was not selected, or nil if there is none. If a selected task
        /// is unavailable, the owner must not substitute a task that sorts after this key.
        public var sortKeyLimit: Instant?
        /// The number of further ready tasks that the owner should advertise in its response.
        public var offerLimit: Int
        /// The number of tasks to prefetch after the `wanted` tasks. `preferredTasks` may include them.
        public var prefetch = 0
        /// The number of notifications that the owner had sent when the tasks were selected.
        fileprivate var noticeCount = 0

        /// False for a request that only renews leases.
        public var isLeasing: Bool { wanted > 0 || prefetch > 0 }

        public init(owner: NodeName, wanted: Int, offerLimit: Int = 0) {
            self.owner = owner
            self.wanted = wanted
            self.offerLimit = offerLimit
        }

        fileprivate mutating func add(_ id: TaskID, at position: Int, isWanted: Bool) {
            preferredTasks.append(id)
            positions.append(position)
            if isWanted { wanted += 1 } else { prefetch += 1 }
        }
    }

    private struct Owner: Sendable {
        /// A synthetic ledger ID that identifies this owner's tasks in the merged `ReadyQueue`, whose items require a
        /// ledger ID.
        let number: LedgerID
        var items: [TaskID: ReadyQueue.Item] = [:]  // Bound: at most `Limits.offers.upperBound` entries.
        /// The listed tasks that the owner might refuse to prefetch.
        var unprefetchable: Set<TaskID> = []  // Bound: at most `Limits.offers.upperBound` entries.
        var isTruncated = false
        /// The tasks that this node is currently requesting to lease from the owner. If the owner advertises these
        /// tasks again before the request ends, they are not added to the ready queue again.
        var requestedTasks: Set<TaskID> = []  // Bound: one entry per worker lease.
        var updatedAt: Instant?
        var polledAt: Instant?
        /// When the first lease request since the owner's last response was sent.
        var unansweredSince: Instant?
        /// Whether that request is overdue. Further workers then poll the owner first, which has a far shorter timeout.
        var isSlow = false
        var hasNewTasks = false
        /// Until when this node can rely on the owner to announce its next task. An announcement ends the subscription.
        var subscribedUntil: Instant?
        /// The number of notifications from the owner. A notification can overtake the response to an earlier request,
        /// and that response must not undo it.
        var noticeCount = 0
        var noticeCountWhenPolled = 0

        var needsRefill: Bool { isTruncated && items.isEmpty }

        /// Marks an offered task as requested, and returns `needsRefill`.
        mutating func request(_ id: TaskID) -> Bool {
            items[id] = nil
            requestedTasks.insert(id)
            return needsRefill
        }

        func isSubscribed(at now: Instant) -> Bool { subscribedUntil.map { now < $0 } ?? false }
    }

    private var ready = ReadyQueue()
    private var owners: [NodeName: Owner] = [:]  // Bound: one entry per member.
    private var names: [LedgerID: NodeName] = [:]  // Bound: one entry per owner.
    private var lastOwnerNumber: UInt32 = 0
    /// The rank of each owner, which breaks ties between tasks of equal age.
    private var ranks: [NodeName: Int64] = [:]  // Bound: one entry per owner.
    private var shares: [String: UInt16] = [:]  // Bound: one entry per configured queue.
    /// The number of ready tasks (offers) that each owner is requested to advertise.
    private var offersPerOwner = Limits.offers.lowerBound
    private let me: NodeName

    public init(at me: NodeName) { self.me = me }

    /// The age at which an owner's list of advertised tasks is requested again. The interval grows with the number of
    /// owners, so that the total polling rate stays bounded.
    private var refreshInterval: Duration { max(Limits.offerAge, Limits.offerPollSpacing * owners.count) }

    // MARK: Owners

    /// Sets the nodes that currently own tasks, and the queue weights.
    ///
    /// - Parameter queueWeights: The weights of the queues whose weight is not 1.
    public mutating func setOwners(_ ownerNames: Set<NodeName>, queueWeights: [String: UInt16]) {
        for queue in Set(shares.keys).union(queueWeights.keys).indexSorted() {
            ready.setSchedulingWeight(queueWeights[queue], ofQueue: queue)
        }
        shares = queueWeights
        guard ownerNames != Set(owners.keys) else { return }
        for name in owners.keys.indexSorted() where !ownerNames.contains(name) { removeOwner(name) }
        for name in ownerNames.indexSorted() where owners[name] == nil {
            lastOwnerNumber += 1
            owners[name] = Owner(number: LedgerID(lastOwnerNumber))
            names[LedgerID(lastOwnerNumber)] = name
        }
        // Rank the owners in name order, starting at this node and wrapping around, so that different nodes prefer
        // different owners.
        let all = ownerNames.indexSorted()
        let start = all.firstIndex { $0 >= me } ?? 0
        for (rank, name) in (all[start...] + all[..<start]).enumerated() { ranks[name] = Int64(rank) }
    }

    private mutating func removeOwner(_ name: NodeName) {
        guard let owner = owners.removeValue(forKey: name) else { return }
        ready.removeAll(of: owner.number)
        names[owner.number] = nil
        ranks[name] = nil
    }

    // MARK: Subscriptions

    /// Records an owner's notification, which ends all of this node's subscriptions at that owner.
    ///
    /// - Parameter hasNewTasks: Whether the notification names a task type of this book.
    public mutating func recordNotice(from name: NodeName, hasNewTasks: Bool) {
        owners[name]?.noticeCount += 1
        owners[name]?.subscribedUntil = nil
        if hasNewTasks { owners[name]?.hasNewTasks = true }
    }

    /// Records that an owner has ready tasks, unless this book already lists some of them.
    public mutating func markOwnerHasTasks(_ name: NodeName) {
        if owners[name]?.items.isEmpty == true { owners[name]?.hasNewTasks = true }
    }

    /// Records whether this node is subscribed to these owners from now on.
    public mutating func setSubscribed(_ isSubscribed: Bool, toOwners names: [NodeName], at now: Instant) {
        for name in names { owners[name]?.subscribedUntil = isSubscribed ? now + Limits.subscriptionValidity : nil }
    }

    /// Returns the owners that would not announce a new task, in no particular order.
    public func unsubscribedOwners(at now: Instant) -> [NodeName] {
        owners.compactMap { $0.value.isSubscribed(at: now) ? nil : $0.key }
    }

    /// Whether some owner is known to have a task that no worker has selected.
    public var hasOffers: Bool { ready.count > 0 || needsRefill }

    /// Whether all offers of an owner were selected, and that owner has more tasks.
    public var needsRefill: Bool { owners.values.contains(where: \.needsRefill) }

    /// The only owner that has announced new tasks or has more than it has advertised, provided that no other owner is known or expected to have ready
    /// tasks. Nil otherwise.
    private var soleNotifyingOwner: NodeName? {
        guard ready.count == 0 else { return nil }
        var sole: NodeName?
        for (name, owner) in owners where owner.hasNewTasks || owner.needsRefill {
            guard sole == nil, !(owner.needsRefill && owner.isSlow) else { return nil }
            sole = name
        }
        return sole
    }

    /// Returns the number of offers to request from an owner. Offers serve to merge the orders of several owners, and
    /// listing a task costs about as much as leasing it. For a sole owner, one offer shows that tasks remain.
    private func offerLimit(forOwner name: NodeName) -> Int {
        let hasRival = owners.contains { other, owner in
            other != name
                && (!owner.items.isEmpty || owner.isTruncated || owner.hasNewTasks || !owner.requestedTasks.isEmpty)
        }
        return hasRival ? offersPerOwner : 1
    }

    // MARK: Polling

    /// Chooses the owners whose lists of advertised tasks (offers) need a refresh, and marks those owners as being
    /// polled.
    ///
    /// - Parameter responseTimeout: Returns how long to wait for an owner's response.
    /// - Returns: The owners to poll now (`polled`), the number of offers to request from each (`offers`), and the
    ///   owners whose response the caller should wait for (`awaited`). `awaited` includes owners that were polled
    ///   earlier.
    public mutating func startPollingOwners(
        wantedTaskCount wanted: Int, at now: Instant, responseTimeout: (NodeName) -> Duration
    ) -> (polled: [NodeName], offers: Int, awaited: Set<NodeName>) {
        let enough = min(2 * wanted, Limits.offers.upperBound)
        if enough > offersPerOwner {
            offersPerOwner = enough
            for name in owners.keys where owners[name]?.isTruncated == true { owners[name]?.updatedAt = nil }
        }
        for (name, owner) in owners where owner.unansweredSince.map({ now - $0 >= responseTimeout(name) }) == true {
            owners[name]?.isSlow = true
        }
        let soleNotifyingOwner = soleNotifyingOwner
        let limit = refreshInterval
        var (due, old): (Set<NodeName>, [NodeName]) = ([], [])
        for (name, owner) in owners where name != soleNotifyingOwner {
            if owner.items.isEmpty, !owner.isTruncated, !owner.hasNewTasks, owner.isSubscribed(at: now) { continue }
            let age = owner.updatedAt.map { now - $0 } ?? limit
            if age >= limit || owner.needsRefill || owner.hasNewTasks { due.insert(name) }
            if age >= limit / 2 { old.append(name) }
        }
        if let soleNotifyingOwner, !due.isEmpty { due.insert(soleNotifyingOwner) }
        var polled: [NodeName] = []
        var awaited = due
        for name in due.union(old).indexSorted() {
            if let polledAt = owners[name]?.polledAt {
                guard now - polledAt >= responseTimeout(name) else { continue }
                awaited.remove(name)
                discardOffers(ofOwner: name)
            } else {
                let noticeCount = owners[name]?.noticeCount ?? 0
                owners[name]?.polledAt = now
                owners[name]?.noticeCountWhenPolled = noticeCount
                polled.append(name)
            }
        }
        return (polled, polled.count == 1 ? offerLimit(forOwner: polled[0]) : offersPerOwner, awaited)
    }

    /// Returns whether the owner was polled and has not responded yet.
    public func isPollInFlight(toOwner name: NodeName) -> Bool { owners[name]?.polledAt != nil }

    /// Discards the tasks that an owner has advertised, because the list is outdated.
    private mutating func discardOffers(ofOwner name: NodeName) {
        guard let owner = owners[name] else { return }
        if !owner.items.isEmpty { ready.removeAll(of: owner.number) }
        owners[name]?.items = [:]
        owners[name]?.isTruncated = false
        owners[name]?.hasNewTasks = false
    }

    /// Stores the ready tasks (offers) that a polled owner has advertised.
    ///
    /// - Parameter offers: The owner's offers, or nil if it did not respond.
    /// - Returns: Whether the owner has tasks now and had none before.
    @discardableResult
    public mutating func applyPollResult(_ offers: Offers?, fromOwner name: NodeName, at now: Instant) -> Bool {
        owners[name]?.polledAt = nil
        let wasEmpty = owners[name]?.items.isEmpty ?? true
        if let offers {
            replaceOffers(offers, ofOwner: name, noticeCount: owners[name]?.noticeCountWhenPolled ?? 0, at: now)
            return wasEmpty && !offers.tasks.isEmpty
        }
        discardOffers(ofOwner: name)
        owners[name]?.updatedAt = nil
        return false
    }

    /// - Parameter noticeCount: The number of notifications from the owner before the offers were requested.
    private mutating func replaceOffers(_ offers: Offers, ofOwner name: NodeName, noticeCount: Int, at now: Instant) {
        guard var owner = owners[name] else { return }
        let old = owner.items
        owner.items = Dictionary(minimumCapacity: offers.tasks.count)
        owner.unprefetchable = Set(offers.tasks.lazy.filter { !$0.isPrefetchable }.map(\.id))
        for offer in offers.tasks where !owner.requestedTasks.contains(offer.id) {
            var item = makeReadyQueueItem(for: offer, owner: name, syntheticLedgerID: owner.number)
            if let known = old[offer.id] {
                if known.hasSameQueuePosition(as: item) { item = known } else { ready.remove(known) }
            }
            if old[offer.id] != item { ready.insert(item) }
            owner.items[offer.id] = item
        }
        for (id, item) in old where owner.items[id] == nil { ready.remove(item) }
        owner.isTruncated = offers.isTruncated
        if owner.noticeCount == noticeCount {
            owner.hasNewTasks = false
            if offers.isSubscribed { owner.subscribedUntil = now + Limits.subscriptionValidity }
        }
        (owner.unansweredSince, owner.isSlow) = (nil, false)
        owner.updatedAt = now
        owners[name] = owner
    }

    /// Converts a task that an owner has advertised to a ready queue item. Rounds the submission time down to a
    /// multiple of `Limits.offerAge`, because the advertised lists may be that old.
    ///
    /// Tasks with the same rounded time are grouped by owner, with this node first. Consecutive tasks then tend to have
    /// the same owner, so leasing several tasks takes few requests.
    private func makeReadyQueueItem(for offer: Offer, owner name: NodeName, syntheticLedgerID number: LedgerID)
        -> ReadyQueue.Item
    {
        let grain = Limits.offerAge.nanoseconds
        let remainder = (offer.enqueuedAt.nanoseconds % grain + grain) % grain
        return ReadyQueue.Item(
            id: offer.id, ledger: number, priority: offer.priority,
            enqueuedAt: offer.enqueuedAt - .nanoseconds(remainder - (ranks[name] ?? 0)),
            ticket: .init(run: 0, attempts: 0, changes: 0),
            queue: offer.queue, fairnessKey: offer.fairnessKey, type: offer.type)
    }

    // MARK: Selecting tasks

    /// Selects the highest-ranked tasks for a worker, grouped by owner. No other worker gets these tasks while their
    /// lease request is in flight.
    ///
    /// - Parameter prefetch: The number of further tasks that the worker would prefetch. They follow in the same order, up to
    ///   the first one that its owner might refuse. That owner then decides how far to go, so that no task overtakes it.
    /// - Returns: Fewer tasks than wanted if an owner must be polled first (`needsPoll`), or if there are no more
    ///   tasks.
    public mutating func selectTasks(count wanted: Int, prefetch: Int = 0, at now: Instant) -> [Selection] {
        var selections: [NodeName: Selection] = [:]
        var count = 0
        var last = soleNotifyingOwner
        guard last != nil || !needsPoll else { return [] }
        var mayChangeOwner = true
        while count < wanted + prefetch {
            if count >= wanted, let next = ready.head, let name = names[next.ledger] {
                mayChangeOwner = mayChangeOwner && owners[name]?.unprefetchable.contains(next.id) == false
                guard mayChangeOwner || name == last || count == 0 else { break }
            }
            guard let item = ready.popNextItem(), let name = names[item.ledger] else { break }
            let needsRefill = owners[name, default: Owner(number: item.ledger)].request(item.id)
            selections[name, default: Selection(owner: name, wanted: 0)].add(
                item.id, at: count, isWanted: count < wanted)
            count += 1
            last = name
            if needsRefill { break }
        }
        // No other task is known, so the last owner may add the tasks that it has not advertised.
        if let last, ready.count == 0 {
            selections[last, default: Selection(owner: last, wanted: 0)].wanted += max(0, wanted - count)
            let fromOthers = selections.values.reduce(0) { $0 + ($1.owner == last ? 0 : $1.prefetch) }
            selections[last]?.prefetch = prefetch - fromOthers
        }
        let bound = ready.headSortKey
        return selections.values.indexSorted { $0.owner < $1.owner }.map { selection in
            guard let owner = owners[selection.owner] else { return selection }
            let isOld = owner.updatedAt.map { now - $0 >= refreshInterval / 2 } ?? true
            let isLow = owner.items.isEmpty || owner.isTruncated && owner.items.count < offersPerOwner / 4
            owners[selection.owner]?.hasNewTasks = false
            owners[selection.owner]?.unansweredSince = owner.unansweredSince ?? now
            var selection = selection
            selection.sortKeyLimit = bound
            selection.offerLimit = isOld || isLow ? offerLimit(forOwner: selection.owner) : 0
            selection.noticeCount = owner.noticeCount
            return selection
        }
    }

    /// The number of tasks that are ahead of a given task, by owner.
    public struct TasksAhead: Sendable {
        public var counts: [NodeName: Int]  // Bound: one entry per member.
        /// Whether the counts are lower bounds, because some owners have not advertised all of their tasks.
        public var isMore: Bool
    }

    /// Counts, for each owner, the advertised tasks that would be leased before the task `id`.
    ///
    /// - Parameter owner: The node that owns the task. Its advertised list may be truncated before the task.
    public func tasksAhead(of id: TaskID, ownedBy owner: NodeName) -> TasksAhead {
        var ahead = TasksAhead(counts: [:], isMore: true)
        var left = owners.mapValues(\.items.count)
        for item in ready.peekItems(limit: ready.count) {
            if item.id == id {
                ahead.isMore = false
                break
            }
            guard let name = names[item.ledger] else { continue }
            ahead.counts[name, default: 0] += 1
            left[name, default: 0] -= 1
            // Stop counting after the last advertised task of an owner whose list is truncated. That owner has more
            // tasks, so the order from here on is unknown.
            if left[name] == 0, owners[name]?.isTruncated == true { break }
        }
        if owners[owner]?.items[id] == nil, owners[owner]?.isTruncated != true { ahead.isMore = false }
        return ahead
    }

    /// Whether an owner must be polled before more tasks are selected.
    public var needsPoll: Bool {
        soleNotifyingOwner == nil && owners.contains { $0.value.needsRefill || $0.value.hasNewTasks }
    }

    /// Updates an owner's advertised tasks after a lease request to that owner has ended.
    ///
    /// - Parameter leasedCount: The number of tasks that the owner leased, or nil if it did not respond.
    public mutating func applyLeaseResponse(
        for selection: Selection, leasedCount: Int?, newOffers offers: Offers?, at now: Instant
    ) {
        owners[selection.owner]?.requestedTasks.subtract(selection.preferredTasks)
        owners[selection.owner]?.unansweredSince = nil
        if let offers {
            replaceOffers(offers, ofOwner: selection.owner, noticeCount: selection.noticeCount, at: now)
        } else if leasedCount == nil {
            discardOffers(ofOwner: selection.owner)
            owners[selection.owner]?.updatedAt = nil
        } else if let leasedCount, leasedCount < max(selection.wanted, selection.preferredTasks.count) {
            owners[selection.owner]?.updatedAt = nil
        }
    }
}

extension ReadyQueue.Item {
    /// Returns whether `other`, a newer item for the same task, would have essentially the same position in the ready
    /// queue.
    fileprivate func hasSameQueuePosition(as other: Self) -> Bool {
        priority == other.priority && queue == other.queue && fairnessKey == other.fairnessKey
            && (enqueuedAt - other.enqueuedAt).nanoseconds.magnitude <= 2 * Limits.offerAge.nanoseconds.magnitude
    }
}

extension Limits {
    /// The smallest and largest number of ready tasks that an owner is requested to advertise at a time.
    public static let offers = 64...1000
    /// How old an owner's list of advertised tasks may become before it is refreshed, while workers are requesting
    /// tasks.
    public static let offerAge = Duration.milliseconds(100)
    /// The minimum average time between two polls for advertised tasks, across all owners. With many owners, the lists
    /// may therefore be older than `offerAge`.
    static let offerPollSpacing = Duration.milliseconds(5)
    /// How long a node relies on a subscription. Owners keep it a second longer, which covers the network delay.
    public static let subscriptionValidity = Duration.seconds(2)
}
