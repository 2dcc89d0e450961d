import ApusPrimitives
import DequeModule

/// Enforces the limits of the keys whose *home* this node is, by granting credits to the ledgers that store their tasks.
/// Each credit allows one start. The home is the primary of the key's shard, and stores nothing on disk.
///
/// - **Safety.** A key's running tasks and unused credits never exceed its concurrency limit, and its unused credits
///   never exceed the tokens in its bucket. A token is spent when the start is reported, so credits need not expire.
/// - **Views.** Each view discards all usages, and a grant is valid only in its view. No credit is granted until every
///   ledger with a primary has reported its running tasks and credits in the new view. Two homes therefore never grant
///   the same slot, and a new limit counts the tasks that are already running.
/// - **Order.** Credits go to the ledgers with the best tasks that an executor could start. A ledger that no longer has
///   such tasks is asked to return its credits, which count until it reports that it has.
struct KeyLimitHome: Sendable {
    private struct Holder {
        let owner: NodeName
        var usage: KeyUsage
        /// The decision that the owner has not fetched yet.
        var grant: KeyGrant?
        /// Whether the key is in the owner's `outboxes` entry.
        var isQueued = false
    }

    /// A run of equally ranked tasks of one holder.
    private struct Candidate {
        let holder: Int
        let count: Int
        let availability: ExecutorAvailability
        var rank: Instant
    }

    var buckets = KeyBuckets()
    private var holders: [LimitedKey: [Holder]] = [:]  // Bound: one entry per unfinished task of the cluster.
    private var unreportedLedgers: Set<LedgerID> = []  // Bound: one entry per ledger in the view.
    private var obstacles: [NodeName: StartObstacles] = [:]  // Bound: one entry per member.
    /// The keys with decisions for each other node.
    private var outboxes: [NodeName: Deque<LimitedKey>] = [:]  // Bound: one entry per holder.
    /// The keys whose allocation depends on more than their usages: those with several holders, and those that were
    /// reported while `unreportedLedgers` was not empty.
    var contended = SweptSet<LimitedKey>()

    var keyCount: Int { holders.count + buckets.count }
    var ownersWithGrants: [NodeName] { outboxes.keys.indexSorted() }

    mutating func beginView(awaiting ledgers: Set<LedgerID>) {
        (holders, obstacles, outboxes, contended) = ([:], [:], [:], SweptSet())
        unreportedLedgers = ledgers
    }

    // MARK: Reports

    mutating func markComplete(_ ledger: LedgerID) {
        if unreportedLedgers.remove(ledger) != nil, unreportedLedgers.isEmpty { contended.requestSweep() }
    }

    mutating func setObstacles(_ new: StartObstacles, of owner: NodeName) {
        if obstacles.updateValue(new, forKey: owner) != new { contended.requestSweep() }
    }

    /// Records a ledger's usage, except for its starts. Must be followed by `allocate`.
    mutating func record(_ usage: KeyUsage, from owner: NodeName) {
        var all = holders.removeValue(forKey: usage.key) ?? []
        if let index = all.firstIndex(where: { $0.usage.ledger == usage.ledger }) {
            all[index].usage = usage
        } else {
            all.append(Holder(owner: owner, usage: usage))
        }
        all.removeAll { $0.usage.running == 0 && $0.usage.credits == 0 && $0.usage.backlogs.isEmpty }
        if !all.isEmpty { holders[usage.key] = all }
        // A dictionary never shrinks by itself, and would keep the memory of a past backlog.
        if holders.isEmpty, holders.capacity > Limits.creditsPerKey { holders = [:] }
    }

    // MARK: Decisions

    /// Returns why none of the key's tasks may start, or nil if one may.
    func shortage(of key: LimitedKey, limits: KeyLimits) -> CreditShortage? {
        if Self.freeSlots(among: holders[key] ?? [], limits: limits) <= 0 { return .concurrency }
        if buckets.tokens(of: key, limits: limits) <= 0 { return .rate }
        return unreportedLedgers.isEmpty ? nil : .learning
    }

    private static func freeSlots(among holders: [Holder], limits: KeyLimits) -> Int {
        limits.concurrency.map { limit in holders.reduce(Int(limit)) { $0 - $1.usage.running } } ?? .max
    }

    /// Decides the credits of all holders of a key, and replaces the decisions that have not been fetched.
    mutating func allocate(_ key: LimitedKey, limits: KeyLimits, demand: inout ExecutorDemand, on me: NodeName) {
        guard unreportedLedgers.isEmpty else { return contended.set(key, isMember: holders[key] != nil) }
        var all = holders.removeValue(forKey: key) ?? []
        contended.set(key, isMember: all.count > 1)
        let allowed = max(0, min(Self.freeSlots(among: all, limits: limits), buckets.tokens(of: key, limits: limits)))
        var unassigned = max(0, all.reduce(allowed) { $0 - $1.usage.credits })
        for (index, share) in shares(of: allowed, among: all, demand: &demand).enumerated() {
            let usage = all[index].usage
            let added = min(unassigned, max(0, share - usage.credits))
            unassigned -= added
            let isChanged = added > 0 || share < usage.credits
            all[index].grant = isChanged ? KeyGrant(key: key, ledger: usage.ledger, added: added, maximum: share) : nil
            guard isChanged, all[index].owner != me, !all[index].isQueued else { continue }
            all[index].isQueued = true
            outboxes[all[index].owner, default: []].append(key)
        }
        if !all.isEmpty { holders[key] = all }
    }

    /// Returns how many of the best `allowed` tasks each holder has.
    private func shares(of allowed: Int, among all: [Holder], demand: inout ExecutorDemand) -> [Int] {
        let wanted = all.map { min(Limits.creditsPerKey, $0.usage.backlogs.reduce(0) { $0 + $1.count }) }
        guard all.count > 1, allowed > 0, wanted.reduce(0, +) > allowed else { return wanted.map { min($0, allowed) } }
        var (shares, remaining) = (all.map { _ in 0 }, allowed)
        for candidate in rankedCandidates(among: all, demand: &demand) {
            let count = min(remaining, candidate.count, wanted[candidate.holder] - shares[candidate.holder])
            shares[candidate.holder] += count
            remaining -= count
        }
        return shares
    }

    private func rankedCandidates(among all: [Holder], demand: inout ExecutorDemand) -> [Candidate] {
        let isBetter = { (a: Candidate, b: Candidate) in
            (a.availability, a.rank, a.holder) < (b.availability, b.rank, b.holder)
        }
        let isMixed = Set(all.flatMap { $0.usage.backlogs.map(\.type) }).count > 1
        var candidates: [Candidate] = []
        for (index, holder) in all.enumerated() {
            let (usage, obstacles) = (holder.usage, obstacles[holder.owner] ?? StartObstacles())
            var own: [Candidate] = []
            for backlog in usage.backlogs {
                let isBlocked = obstacles.ledgers.contains(usage.ledger) || obstacles.types.contains(backlog.type)
                let kind = TaskKind(queue: usage.key.queue, type: backlog.type)
                let availability = isBlocked ? .absent : isMixed ? demand.availability(of: kind) : .idle
                for (position, rank) in backlog.ranks.enumerated() {
                    let count = position == backlog.ranks.count - 1 ? backlog.count - position : 1
                    own.append(Candidate(holder: index, count: count, availability: availability, rank: rank))
                }
            }
            own = own.indexSorted(by: isBetter)
            for position in own.indices.prefix(usage.credits) {
                own[position].rank = own[position].rank - Limits.creditHolderAdvantage
            }
            candidates += own
        }
        return candidates.indexSorted(by: isBetter)
    }

    /// Removes and returns the decisions about a key for one owner's ledgers, which hold the credits from now on.
    mutating func takeGrants(of key: LimitedKey, for owner: NodeName) -> [KeyGrant] {
        guard let position = holders.index(forKey: key) else { return [] }
        var grants: [KeyGrant] = []
        for index in holders.values[position].indices where holders.values[position][index].owner == owner {
            holders.values[position][index].isQueued = false
            guard let grant = holders.values[position][index].grant.take() else { continue }
            holders.values[position][index].usage.credits += grant.added
            grants.append(grant)
        }
        return grants
    }

    /// Removes and returns as many of the decisions for another node as fit in one reply.
    mutating func takeGrants(for owner: NodeName) -> [KeyGrant] {
        var grants: [KeyGrant] = []
        while grants.count < Limits.keysPerReport, let key = outboxes[owner]?.popFirst() {
            grants += takeGrants(of: key, for: owner)
        }
        if outboxes[owner]?.isEmpty == true { outboxes[owner] = nil }
        return grants
    }
}

extension Limits {
    /// How much earlier a task must rank to take another ledger's unused credit. Reported ranks vary with the network's
    /// delay, so a credit would otherwise move back and forth between tasks of the same age.
    static let creditHolderAdvantage = Duration.seconds(1)
}
