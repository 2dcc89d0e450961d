import ApusPrimitives
import ApusTaskLedger

/// Finds the interests of waiting workers for which an owner may have a ready task, without visiting all others.
///
/// An interest becomes a *candidate* when it is watched, and whenever a matching task may have become startable. It stays
/// one until the caller dismisses it. A watched interest that has a startable task is therefore always a candidate, unless
/// it was dismissed because nobody was waiting.
///
/// Indexing an interest takes time in proportion to its types and queues, so it stays indexed between a worker's polls.
struct WatchedInterests {
    /// The interests that name each type or queue.
    private struct Index {
        private var numbers: [String: Set<Int>] = [:]  // Bound: one entry per name in an indexed interest.

        subscript(name: String) -> Set<Int> { numbers[name] ?? [] }

        mutating func insert(_ number: Int, under names: NameSet) {
            for name in names { numbers[name, default: []].insert(number) }
        }

        mutating func remove(_ number: Int, under names: NameSet) {
            for name in names {
                numbers[name]?.remove(number)
                if numbers[name]?.isEmpty == true { numbers[name] = nil }
            }
        }
    }

    /// Bound: `Limits.watchedInterests` entries.
    private var entries: [OfferInterest: (number: Int, watchedAt: Instant)] = [:]
    private var interests: [Int: OfferInterest] = [:]  // Bound: one entry per element of `entries`.
    private var byType = Index()
    private var byQueue = Index()
    private var inAllQueues: Set<Int> = []  // Bound: one entry per element of `entries`.
    private var candidateNumbers: Set<Int> = []  // Bound: one entry per element of `entries`.
    private var lastNumber = 0
    private var sweptAt = Instant.zero

    /// The candidates, in the order in which they were first watched.
    var candidates: [OfferInterest] { candidateNumbers.indexSorted().compactMap { interests[$0] } }

    /// Must be repeated within `Limits.workerInterestLifetime` while workers wait.
    mutating func watch(_ interest: OfferInterest, at now: Instant) {
        if now - sweptAt > Limits.watchedInterestAge { removeUnwatched(at: now) }
        let number = entries[interest]?.number ?? index(interest)
        entries[interest] = (number, now)
        candidateNumbers.insert(number)
    }

    mutating func dismiss(_ interest: OfferInterest) {
        if let number = entries[interest]?.number { candidateNumbers.remove(number) }
    }

    mutating func dismissAll() { if !candidateNumbers.isEmpty { candidateNumbers = [] } }

    mutating func record(_ arrivals: ReadyArrivals) {
        for arrival in arrivals.all where candidateNumbers.count < interests.count {
            switch (arrival.queue, arrival.type) {
            case (nil, nil): candidateNumbers.formUnion(interests.keys)
            case (nil, let type?): candidateNumbers.formUnion(byType[type])
            case (let queue?, nil):
                candidateNumbers.formUnion(byQueue[queue])
                candidateNumbers.formUnion(inAllQueues)
            case (let queue?, let type?):
                addCandidates(inBoth: byType[type], byQueue[queue])
                addCandidates(inBoth: byType[type], inAllQueues)
            }
        }
    }

    private mutating func addCandidates(inBoth a: Set<Int>, _ b: Set<Int>) {
        let (smaller, larger) = a.count < b.count ? (a, b) : (b, a)
        for number in smaller where larger.contains(number) { candidateNumbers.insert(number) }
    }

    private mutating func index(_ interest: OfferInterest) -> Int {
        // Waiting workers renew their subscriptions within a second, which indexes their interests again.
        if entries.count == Limits.watchedInterests { self = WatchedInterests() }
        lastNumber += 1
        interests[lastNumber] = interest
        byType.insert(lastNumber, under: interest.types)
        byQueue.insert(lastNumber, under: interest.queues)
        if interest.queues.isEmpty { inAllQueues.insert(lastNumber) }
        return lastNumber
    }

    private mutating func removeUnwatched(at now: Instant) {
        sweptAt = now
        for (interest, entry) in entries where now - entry.watchedAt > Limits.watchedInterestAge {
            entries[interest] = nil
            interests[entry.number] = nil
            byType.remove(entry.number, under: interest.types)
            byQueue.remove(entry.number, under: interest.queues)
            inAllQueues.remove(entry.number)
            candidateNumbers.remove(entry.number)
        }
    }
}

extension Limits {
    /// The maximum number of distinct combinations of types and queues that an owner indexes for the cluster's workers.
    static let watchedInterests = 4 * workers
    /// How long an interest stays indexed after its last worker has stopped waiting.
    static let watchedInterestAge = Duration.seconds(30)
}
