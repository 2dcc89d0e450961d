public import ApusPrimitives

/// A ready task, as its owner tells of it.
public struct Offer: Hashable, Sendable {
    public var id: TaskID
    public var type: String
    public var queue: String
    /// Of fairness; empty: none.
    public var fairnessKey: String
    public var priority: Priority
    public var enqueuedAt: Instant

    public init(id: TaskID, type: String, queue: String, fairnessKey: String, priority: Priority, enqueuedAt: Instant) {
        self.id = id
        self.type = type
        self.queue = queue
        self.fairnessKey = fairnessKey
        self.priority = priority
        self.enqueuedAt = enqueuedAt
    }
}

/// What an owner would give next, in its order. It promises nothing.
public struct Offers: Hashable, Sendable {
    public var tasks: [Offer]
    /// There are more behind them.
    public var isTruncated: Bool

    public init(tasks: [Offer] = [], isTruncated: Bool = false) {
        self.tasks = tasks
        self.isTruncated = isTruncated
    }
}

/// What all owners offer to workers that take the same types and queues, in one order: that of `ReadyQueue`, as if one node owned all.
///
/// | an owner | |
/// | --- | --- |
/// | has told what it would give | is visited for what is chosen here |
/// | has told of all that was chosen, and has more | is asked again before anybody else's are taken |
/// | has called, and nobody has anything else | is visited at once |
/// | does not answer in time | is not waited for, and what it has told before is not chosen |
/// | has answered, and told of no tasks | is of a version that knows no offers: it is visited last |
public struct OfferBook: Sendable {
    /// Whom to visit for what.
    public struct Selection: Hashable, Sendable {
        public var owner: NodeName
        public var preferredTasks: [TaskID]
        public var wanted: Int
        /// What comes after this may not replace them: others have something better.
        public var sortKeyLimit: Instant?
        /// Of how many more it is to tell.
        public var offerLimit: Int

        public init(
            owner: NodeName, preferredTasks: [TaskID] = [], wanted: Int, sortKeyLimit: Instant? = nil,
            offerLimit: Int = 0
        ) {
            self.owner = owner
            self.preferredTasks = preferredTasks
            self.wanted = wanted
            self.sortKeyLimit = sortKeyLimit
            self.offerLimit = offerLimit
        }
    }

    private struct Owner: Sendable {
        /// In place of a ledger in the order.
        let number: LedgerID
        var items: [TaskID: ReadyQueue.Item] = [:]  // Bound: `Limits.offers`.
        var isTruncated = false
        /// Chosen, and not answered yet: an answer that is under way may still have them.
        var requestedTasks: Set<TaskID> = []  // Bound: leases of workers.
        var updatedAt: Instant?
        var polledAt: Instant?
        var hasNewTasks = false
        var lacksOfferSupport = false

        var needsRefill: Bool { isTruncated && items.isEmpty }
    }

    private var ready = ReadyQueue()
    private var owners: [NodeName: Owner] = [:]  // Bound: members.
    private var names: [LedgerID: NodeName] = [:]  // Bound: `owners`.
    private var lastOwnerNumber: UInt32 = 0
    /// Whose of equals comes first.
    private var ranks: [NodeName: Int64] = [:]  // Bound: `owners`.
    private var shares: [String: UInt16] = [:]  // Bound: settings.
    /// How many tasks an owner is to tell of.
    private var offersPerOwner = Limits.offers.lowerBound
    private let me: NodeName

    public init(at me: NodeName) { self.me = me }

    /// How old what an owner has told may be: questions take little of a node's time, however many owners there are.
    private var refreshInterval: Duration { max(Limits.offerAge, Limits.offerPollSpacing * owners.count) }

    // MARK: Owners

    /// - Parameter shares: of queues that have another one than 1.
    public mutating func setOwners(_ new: Set<NodeName>, shares newShares: [String: UInt16]) {
        for queue in Set(shares.keys).union(newShares.keys).sorted() { ready.setShare(newShares[queue], of: queue) }
        shares = newShares
        guard new != Set(owners.keys) else { return }
        for name in owners.keys.sorted() where !new.contains(name) { removeOwner(name) }
        for name in new.sorted() where owners[name] == nil {
            lastOwnerNumber += 1
            owners[name] = Owner(number: LedgerID(lastOwnerNumber))
            names[LedgerID(lastOwnerNumber)] = name
        }
        // Each node begins with itself, and then with another one than its neighbours do.
        let all = new.sorted()
        let start = all.firstIndex { $0 >= me } ?? 0
        for (rank, name) in (all[start...] + all[..<start]).enumerated() { ranks[name] = Int64(rank) }
    }

    private mutating func removeOwner(_ name: NodeName) {
        guard let owner = owners.removeValue(forKey: name) else { return }
        ready.removeAll(of: owner.number)
        names[owner.number] = nil
        ranks[name] = nil
    }

    /// It has something that it did not have.
    public mutating func handleNewTasksNotice(from name: NodeName) { owners[name]?.hasNewTasks = true }

    /// The only one that may have something.
    private var soleNotifyingOwner: NodeName? {
        guard ready.count == 0 else { return nil }
        let notifyingOwners = owners.filter { $0.value.hasNewTasks || $0.value.needsRefill }
        return notifyingOwners.count == 1 && notifyingOwners.first?.value.needsRefill == false
            ? notifyingOwners.first?.key : nil
    }

    /// Owners that are to be asked now; and those of them, or of those who were asked before, that are worth waiting for.
    ///
    /// - Parameters:
    ///   - isExpecting: workers have waited here, so who had nothing would have called.
    ///   - patience: how long an owner is waited for.
    public mutating func ownersToPoll(
        for wanted: Int, at now: Instant, expectsNotices: Bool, timeout: (NodeName) -> Duration
    ) -> (polled: [NodeName], offers: Int, awaited: Set<NodeName>) {
        let enough = min(2 * wanted, Limits.offers.upperBound)
        if enough > offersPerOwner {
            offersPerOwner = enough
            for name in owners.keys where owners[name]?.isTruncated == true { owners[name]?.updatedAt = nil }
        }
        let soleNotifyingOwner = soleNotifyingOwner
        var (due, old): (Set<NodeName>, [NodeName]) = ([], [])
        for (name, owner) in owners where !owner.lacksOfferSupport && name != soleNotifyingOwner {
            let willNotify = expectsNotices && owner.items.isEmpty && !owner.isTruncated
            let limit = willNotify ? Limits.emptyOfferAge : refreshInterval
            let age = owner.updatedAt.map { now - $0 } ?? limit
            if age >= limit || owner.needsRefill || owner.hasNewTasks { due.insert(name) }
            if age >= limit / 2 { old.append(name) }
        }
        if let soleNotifyingOwner, !due.isEmpty { due.insert(soleNotifyingOwner) }
        var polled: [NodeName] = []
        var awaited = due
        for name in due.union(old).sorted() {
            if let polledAt = owners[name]?.polledAt {
                guard now - polledAt >= timeout(name) else { continue }
                awaited.remove(name)
                discardOffers(name)
            } else {
                owners[name]?.polledAt = now
                polled.append(name)
            }
        }
        return (polled, offersPerOwner, awaited)
    }

    /// It has been asked, and has not answered yet.
    public func isPollInFlight(_ name: NodeName) -> Bool { owners[name]?.polledAt != nil }

    /// What it has told is too old.
    private mutating func discardOffers(_ name: NodeName) {
        guard let owner = owners[name] else { return }
        if !owner.items.isEmpty { ready.removeAll(of: owner.number) }
        owners[name]?.items = [:]
        owners[name]?.isTruncated = false
        owners[name]?.hasNewTasks = false
    }

    /// The answer to a question.
    ///
    /// - Parameters:
    ///   - hasAnswered: false: there is none.
    ///   - offers: nil: it knows none.
    /// - Returns: whether it has something, and had nothing.
    @discardableResult
    public mutating func handlePollResult(_ offers: Offers?, hasResponded: Bool, from name: NodeName, at now: Instant)
        -> Bool
    {
        owners[name]?.polledAt = nil
        let wasEmpty = owners[name]?.items.isEmpty ?? true
        if let offers {
            replaceOffers(offers, of: name, at: now)
            return wasEmpty && !offers.tasks.isEmpty
        }
        discardOffers(name)
        owners[name]?.updatedAt = nil
        owners[name]?.lacksOfferSupport = hasResponded
        return false
    }

    /// Owners that tell of no tasks.
    public var ownersWithoutOfferSupport: [NodeName] {
        owners.filter(\.value.lacksOfferSupport).keys.sorted { ranks[$0] ?? 0 < ranks[$1] ?? 0 }
    }

    private mutating func replaceOffers(_ offers: Offers, of name: NodeName, at now: Instant) {
        guard var owner = owners[name] else { return }
        let old = owner.items
        owner.items = [:]
        for offer in offers.tasks where !owner.requestedTasks.contains(offer.id) {
            var item = makeItem(offer, from: name, owner.number)
            if let known = old[offer.id] {
                if known.isEquivalent(item) { item = known } else { ready.remove(known) }
            }
            if old[offer.id] != item { ready.insert(item) }
            owner.items[offer.id] = item
        }
        for (id, item) in old where owner.items[id] == nil { ready.remove(item) }
        owner.isTruncated = offers.isTruncated
        owner.hasNewTasks = false
        owner.lacksOfferSupport = false
        owner.updatedAt = now
        owners[name] = owner
    }

    /// Ages that differ by less than what is known of them are equal. Of these, this node's own come first, and then one owner's after
    /// the other's: so a worker that takes several has few owners to visit.
    private func makeItem(_ offer: Offer, from name: NodeName, _ number: LedgerID) -> ReadyQueue.Item {
        let grain = Limits.offerAge.nanoseconds
        let remainder = (offer.enqueuedAt.nanoseconds % grain + grain) % grain
        return ReadyQueue.Item(
            id: offer.id, ledger: number, priority: offer.priority,
            enqueuedAt: offer.enqueuedAt - .nanoseconds(remainder - (ranks[name] ?? 0)),
            ticket: .init(run: 0, attempts: 0, changes: 0),
            queue: offer.queue, fairnessKey: offer.fairnessKey, type: offer.type)
    }

    // MARK: Choosing

    /// The best for a worker: whom to visit for it. Nobody else gets these meanwhile.
    ///
    /// - Parameter owner: the choice ends before the first task of another one; nil: it does not.
    /// - Returns: fewer than are wanted if somebody has to be asked first (`hasQuestions`), or if there are no more.
    public mutating func selectTasks(_ wanted: Int, of owner: NodeName? = nil, at now: Instant) -> [Selection] {
        var chosen: [NodeName: [TaskID]] = [:]
        var count = 0
        if let soleNotifyingOwner {
            if owner ?? soleNotifyingOwner == soleNotifyingOwner { chosen[soleNotifyingOwner] = [] }
        } else if !needsPoll {
            while count < wanted, owner == nil || ready.head.flatMap({ names[$0.ledger] }) == owner,
                let item = ready.popHead(), let name = names[item.ledger]
            {
                owners[name]?.items[item.id] = nil
                owners[name]?.requestedTasks.insert(item.id)
                chosen[name, default: []].append(item.id)
                count += 1
                if owners[name]?.needsRefill == true { break }
            }
        }
        let bound = ready.headSortKey
        return chosen.sorted { $0.key < $1.key }.map { name, tasks in
            let isOld = owners[name]?.updatedAt.map { now - $0 >= refreshInterval / 2 } ?? true
            let isLow = owners[name].map { $0.isTruncated && $0.items.count < offersPerOwner / 4 } ?? false
            owners[name]?.hasNewTasks = false
            return Selection(
                owner: name, preferredTasks: tasks, wanted: tasks.isEmpty ? wanted : tasks.count, sortKeyLimit: bound,
                offerLimit: isOld || isLow || tasks.isEmpty ? offersPerOwner : 0)
        }
    }

    /// Tasks that come before another one, by their owners.
    public struct TasksAhead: Sendable {
        public var counts: [NodeName: Int]  // Bound: members.
        /// There are more.
        public var isMore: Bool
    }

    /// - Parameter owner: that of the task. It may have so many before it that it has not told of it.
    public func tasksAhead(of id: TaskID, from owner: NodeName) -> TasksAhead {
        var ahead = TasksAhead(counts: [:], isMore: true)
        var left = owners.mapValues(\.items.count)
        for item in ready.peek(ready.count) {
            if item.id == id {
                ahead.isMore = false
                break
            }
            guard let name = names[item.ledger] else { continue }
            ahead.counts[name, default: 0] += 1
            left[name, default: 0] -= 1
            // What comes behind its last one is not known.
            if left[name] == 0, owners[name]?.isTruncated == true { break }
        }
        if owners[owner]?.items[id] == nil, owners[owner]?.isTruncated != true { ahead.isMore = false }
        return ahead
    }

    /// Somebody is to be asked before any more is chosen.
    public var needsPoll: Bool {
        soleNotifyingOwner == nil && owners.contains { $0.value.needsRefill || $0.value.hasNewTasks }
    }

    /// An owner was visited.
    ///
    /// - Parameter given: how many tasks it gave; nil: there is no answer.
    public mutating func handleLeaseResponse(
        _ selection: Selection, leasedCount: Int?, _ offers: Offers?, at now: Instant
    ) {
        owners[selection.owner]?.requestedTasks.subtract(selection.preferredTasks)
        if let offers {
            replaceOffers(offers, of: selection.owner, at: now)
        } else if leasedCount == nil {
            discardOffers(selection.owner)
            owners[selection.owner]?.updatedAt = nil
        } else if let leasedCount, leasedCount < selection.wanted {
            owners[selection.owner]?.updatedAt = nil
        }
    }
}

extension ReadyQueue.Item {
    /// The same task as before, told anew.
    fileprivate func isEquivalent(_ other: Self) -> Bool {
        priority == other.priority && queue == other.queue && fairnessKey == other.fairnessKey
            && (enqueuedAt - other.enqueuedAt).nanoseconds.magnitude <= 2 * Limits.offerAge.nanoseconds.magnitude
    }
}

extension Limits {
    /// Tasks that an owner tells of at a time.
    public static let offers = 64...1000
    /// How old it may be what a node knows of the tasks of others while workers ask.
    public static let offerAge = Duration.milliseconds(100)
    /// With many owners it may be older: there is one question in so long.
    static let offerPollSpacing = Duration.milliseconds(5)
    /// Who had nothing, and hears each second that workers wait, calls. Now and then it is asked all the same.
    static let emptyOfferAge = Duration.seconds(10)
}
