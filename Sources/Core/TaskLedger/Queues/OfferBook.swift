public import ApusPrimitives

/// A ready task, as its owner tells of it.
public struct Offer: Hashable, Sendable {
    public var id: TaskID
    public var type: String
    public var queue: String
    /// Of fairness; empty: none.
    public var key: String
    public var priority: Priority
    public var enqueuedAt: Instant

    public init(id: TaskID, type: String, queue: String, key: String, priority: Priority, enqueuedAt: Instant) {
        self.id = id
        self.type = type
        self.queue = queue
        self.key = key
        self.priority = priority
        self.enqueuedAt = enqueuedAt
    }
}

/// What an owner would give next, in its order. It promises nothing.
public struct Offers: Hashable, Sendable {
    public var tasks: [Offer]
    /// There are more behind them.
    public var isCut: Bool

    public init(tasks: [Offer] = [], isCut: Bool = false) {
        self.tasks = tasks
        self.isCut = isCut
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
    public struct Portion: Hashable, Sendable {
        public var owner: NodeName
        public var chosen: [TaskID]
        public var wanted: Int
        /// What comes after this may not replace them: others have something better.
        public var bound: Instant?
        /// Of how many more it is to tell.
        public var offers: Int

        public init(
            owner: NodeName, chosen: [TaskID] = [], wanted: Int, bound: Instant? = nil, offers: Int = 0
        ) {
            self.owner = owner
            self.chosen = chosen
            self.wanted = wanted
            self.bound = bound
            self.offers = offers
        }
    }

    private struct Owner: Sendable {
        /// In place of a ledger in the order.
        let number: LedgerID
        var items: [TaskID: ReadyQueue.Item] = [:]  // Bound: `Limits.offers`.
        var isCut = false
        /// Chosen, and not answered yet: an answer that is under way may still have them.
        var visited: Set<TaskID> = []  // Bound: leases of workers.
        var heardAt: Instant?
        var askedAt: Instant?
        var isCalled = false
        var isMute = false

        var isUsedUp: Bool { isCut && items.isEmpty }
    }

    private var ready = ReadyQueue()
    private var owners: [NodeName: Owner] = [:]  // Bound: members.
    private var names: [LedgerID: NodeName] = [:]  // Bound: `owners`.
    private var last: UInt32 = 0
    /// Whose of equals comes first.
    private var ranks: [NodeName: Int64] = [:]  // Bound: `owners`.
    private var shares: [String: UInt16] = [:]  // Bound: settings.
    /// How many tasks an owner is to tell of.
    private var depth = Limits.offers.lowerBound
    private let me: NodeName

    public init(at me: NodeName) { self.me = me }

    /// How old what an owner has told may be: questions take little of a node's time, however many owners there are.
    private var interval: Duration { max(Limits.offerAge, Limits.offerPace * owners.count) }

    // MARK: Owners

    /// - Parameter shares: of queues that have another one than 1.
    public mutating func setOwners(_ new: Set<NodeName>, shares newShares: [String: UInt16]) {
        for queue in Set(shares.keys).union(newShares.keys).sorted() { ready.setShare(newShares[queue], of: queue) }
        shares = newShares
        guard new != Set(owners.keys) else { return }
        for name in owners.keys.sorted() where !new.contains(name) { forget(name) }
        for name in new.sorted() where owners[name] == nil {
            last += 1
            owners[name] = Owner(number: LedgerID(last))
            names[LedgerID(last)] = name
        }
        // Each node begins with itself, and then with another one than its neighbours do.
        let all = new.sorted()
        let start = all.firstIndex { $0 >= me } ?? 0
        for (place, name) in (all[start...] + all[..<start]).enumerated() { ranks[name] = Int64(place) }
    }

    private mutating func forget(_ name: NodeName) {
        guard let owner = owners.removeValue(forKey: name) else { return }
        ready.removeAll(of: owner.number)
        names[owner.number] = nil
        ranks[name] = nil
    }

    /// It has something that it did not have.
    public mutating func called(by name: NodeName) { owners[name]?.isCalled = true }

    /// The only one that may have something.
    private var caller: NodeName? {
        guard ready.count == 0 else { return nil }
        let callers = owners.filter { $0.value.isCalled || $0.value.isUsedUp }
        return callers.count == 1 && callers.first?.value.isUsedUp == false ? callers.first?.key : nil
    }

    /// Owners that are to be asked now; and those of them, or of those who were asked before, that are worth waiting for.
    ///
    /// - Parameters:
    ///   - isExpecting: workers have waited here, so who had nothing would have called.
    ///   - patience: how long an owner is waited for.
    public mutating func questions(
        for wanted: Int, at now: Instant, isExpecting: Bool, patience: (NodeName) -> Duration
    ) -> (asked: [NodeName], offers: Int, awaited: Set<NodeName>) {
        let enough = min(2 * wanted, Limits.offers.upperBound)
        if enough > depth {
            depth = enough
            for name in owners.keys where owners[name]?.isCut == true { owners[name]?.heardAt = nil }
        }
        let caller = caller
        var (due, old): (Set<NodeName>, [NodeName]) = ([], [])
        for (name, owner) in owners where !owner.isMute && name != caller {
            let isSilent = isExpecting && owner.items.isEmpty && !owner.isCut
            let limit = isSilent ? Limits.emptyOfferAge : interval
            let age = owner.heardAt.map { now - $0 } ?? limit
            if age >= limit || owner.isUsedUp || owner.isCalled { due.insert(name) }
            if age >= limit / 2 { old.append(name) }
        }
        if let caller, !due.isEmpty { due.insert(caller) }
        var asked: [NodeName] = []
        var awaited = due
        for name in due.union(old).sorted() {
            if let askedAt = owners[name]?.askedAt {
                guard now - askedAt >= patience(name) else { continue }
                awaited.remove(name)
                drop(name)
            } else {
                owners[name]?.askedAt = now
                asked.append(name)
            }
        }
        return (asked, depth, awaited)
    }

    /// It has been asked, and has not answered yet.
    public func isAsked(_ name: NodeName) -> Bool { owners[name]?.askedAt != nil }

    /// What it has told is too old.
    private mutating func drop(_ name: NodeName) {
        guard let owner = owners[name] else { return }
        if !owner.items.isEmpty { ready.removeAll(of: owner.number) }
        owners[name]?.items = [:]
        owners[name]?.isCut = false
        owners[name]?.isCalled = false
    }

    /// The answer to a question.
    ///
    /// - Parameters:
    ///   - hasAnswered: false: there is none.
    ///   - offers: nil: it knows none.
    /// - Returns: whether it has something, and had nothing.
    @discardableResult
    public mutating func heard(_ offers: Offers?, hasAnswered: Bool, from name: NodeName, at now: Instant) -> Bool {
        owners[name]?.askedAt = nil
        let wasEmpty = owners[name]?.items.isEmpty ?? true
        if let offers {
            set(offers, of: name, at: now)
            return wasEmpty && !offers.tasks.isEmpty
        }
        drop(name)
        owners[name]?.heardAt = nil
        owners[name]?.isMute = hasAnswered
        return false
    }

    /// Owners that tell of no tasks.
    public var mute: [NodeName] { owners.filter(\.value.isMute).keys.sorted { ranks[$0] ?? 0 < ranks[$1] ?? 0 } }

    private mutating func set(_ offers: Offers, of name: NodeName, at now: Instant) {
        guard var owner = owners[name] else { return }
        let old = owner.items
        owner.items = [:]
        for offer in offers.tasks where !owner.visited.contains(offer.id) {
            var item = item(offer, from: name, owner.number)
            if let known = old[offer.id] {
                if known.isLike(item) { item = known } else { ready.remove(known) }
            }
            if old[offer.id] != item { ready.insert(item) }
            owner.items[offer.id] = item
        }
        for (id, item) in old where owner.items[id] == nil { ready.remove(item) }
        owner.isCut = offers.isCut
        owner.isCalled = false
        owner.isMute = false
        owner.heardAt = now
        owners[name] = owner
    }

    /// Ages that differ by less than what is known of them are equal. Of these, this node's own come first, and then one owner's after
    /// the other's: so a worker that takes several has few owners to visit.
    private func item(_ offer: Offer, from name: NodeName, _ number: LedgerID) -> ReadyQueue.Item {
        let grain = Limits.offerAge.nanoseconds
        let rest = (offer.enqueuedAt.nanoseconds % grain + grain) % grain
        return ReadyQueue.Item(
            id: offer.id, ledger: number, priority: offer.priority,
            enqueuedAt: offer.enqueuedAt - .nanoseconds(rest - (ranks[name] ?? 0)),
            ticket: .init(run: 0, attempts: 0, changes: 0),
            queue: offer.queue, key: offer.key, type: offer.type)
    }

    // MARK: Choosing

    /// The best for a worker: whom to visit for it. Nobody else gets these meanwhile.
    ///
    /// - Parameter owner: the choice ends before the first task of another one; nil: it does not.
    /// - Returns: fewer than are wanted if somebody has to be asked first (`hasQuestions`), or if there are no more.
    public mutating func choose(_ wanted: Int, of owner: NodeName? = nil, at now: Instant) -> [Portion] {
        var chosen: [NodeName: [TaskID]] = [:]
        var count = 0
        if let caller {
            if owner ?? caller == caller { chosen[caller] = [] }
        } else if !hasQuestions {
            while count < wanted, owner == nil || ready.head.flatMap({ names[$0.ledger] }) == owner,
                let item = ready.popHead(), let name = names[item.ledger]
            {
                owners[name]?.items[item.id] = nil
                owners[name]?.visited.insert(item.id)
                chosen[name, default: []].append(item.id)
                count += 1
                if owners[name]?.isUsedUp == true { break }
            }
        }
        let bound = ready.headKey
        return chosen.sorted { $0.key < $1.key }.map { name, tasks in
            let isOld = owners[name]?.heardAt.map { now - $0 >= interval / 2 } ?? true
            let isLow = owners[name].map { $0.isCut && $0.items.count < depth / 4 } ?? false
            owners[name]?.isCalled = false
            return Portion(
                owner: name, chosen: tasks, wanted: tasks.isEmpty ? wanted : tasks.count, bound: bound,
                offers: isOld || isLow || tasks.isEmpty ? depth : 0)
        }
    }

    /// Tasks that come before another one, by their owners.
    public struct Ahead: Sendable {
        public var counts: [NodeName: Int]  // Bound: members.
        /// There are more.
        public var isMore: Bool
    }

    /// - Parameter owner: that of the task. It may have so many before it that it has not told of it.
    public func ahead(of id: TaskID, from owner: NodeName) -> Ahead {
        var ahead = Ahead(counts: [:], isMore: true)
        var left = owners.mapValues(\.items.count)
        for item in ready.next(ready.count) {
            if item.id == id {
                ahead.isMore = false
                break
            }
            guard let name = names[item.ledger] else { continue }
            ahead.counts[name, default: 0] += 1
            left[name, default: 0] -= 1
            // What comes behind its last one is not known.
            if left[name] == 0, owners[name]?.isCut == true { break }
        }
        if owners[owner]?.items[id] == nil, owners[owner]?.isCut != true { ahead.isMore = false }
        return ahead
    }

    /// Somebody is to be asked before any more is chosen.
    public var hasQuestions: Bool { caller == nil && owners.contains { $0.value.isUsedUp || $0.value.isCalled } }

    /// An owner was visited.
    ///
    /// - Parameter given: how many tasks it gave; nil: there is no answer.
    public mutating func visited(_ portion: Portion, given: Int?, _ offers: Offers?, at now: Instant) {
        owners[portion.owner]?.visited.subtract(portion.chosen)
        if let offers {
            set(offers, of: portion.owner, at: now)
        } else if given == nil {
            drop(portion.owner)
            owners[portion.owner]?.heardAt = nil
        } else if let given, given < portion.wanted {
            owners[portion.owner]?.heardAt = nil
        }
    }
}

extension ReadyQueue.Item {
    /// The same task as before, told anew.
    fileprivate func isLike(_ other: Self) -> Bool {
        priority == other.priority && queue == other.queue && key == other.key
            && (enqueuedAt - other.enqueuedAt).nanoseconds.magnitude <= 2 * Limits.offerAge.nanoseconds.magnitude
    }
}

extension Limits {
    /// Tasks that an owner tells of at a time.
    public static let offers = 64...1000
    /// How old it may be what a node knows of the tasks of others while workers ask.
    public static let offerAge = Duration.milliseconds(100)
    /// With many owners it may be older: there is one question in so long.
    static let offerPace = Duration.milliseconds(5)
    /// Who had nothing, and hears each second that workers wait, calls. Now and then it is asked all the same.
    static let emptyOfferAge = Duration.seconds(10)
}
