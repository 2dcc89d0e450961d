import ApusPrimitives

/// The workers whose polls are waiting for tasks at this node, grouped by what they serve.
///
/// A task goes to an idle worker that ran tasks recently. Under a light load, a few workers then do all the work and
/// receive several tasks at a time, whatever the number of workers. If no worker is idle, the task goes to the worker
/// that has waited longest, which spreads long tasks evenly.
struct WaitingWorkers {
    struct Entry {
        let worker: NodeName
        let interest: OfferInterest
        /// The number of tasks that the worker would take.
        let wanted: Int
        /// Whether the worker runs no task.
        var isIdle: Bool
    }

    private struct Group {
        /// The recently active workers come last, in the order in which they started waiting.
        var idle: [NodeName] = []
        /// In the order in which the workers started waiting.
        var busy: [NodeName] = []
        /// Orders the groups, so that simulations are reproducible.
        let number: Int
    }

    private var groups: [OfferInterest: Group] = [:]  // Bound: at most `Limits.workers` entries.
    private var lastGroupNumber = 0
    /// The workers that held leases most recently. Other workers must not overtake them merely by renewing their polls.
    private var recentlyActive: [NodeName] = []  // Bound: `Limits.recentlyActiveWorkers` entries.
    /// The total number of tasks that the workers would take.
    private(set) var wanted = 0

    var isEmpty: Bool { groups.isEmpty }
    var interests: [OfferInterest] { groups.indexSorted { $0.value.number < $1.value.number }.map(\.key) }

    func hasIdleWorker(for interest: OfferInterest) -> Bool { groups[interest]?.idle.isEmpty == false }

    /// Returns the worker that should get the next task.
    func next(for interest: OfferInterest) -> NodeName? { groups[interest].flatMap { $0.idle.last ?? $0.busy.first } }

    mutating func recordActivity(of worker: NodeName) {
        guard recentlyActive.last != worker else { return }
        recentlyActive.removeAll { $0 == worker }
        if recentlyActive.count == Limits.recentlyActiveWorkers { recentlyActive.removeFirst() }
        recentlyActive.append(worker)
    }

    mutating func insert(_ entry: Entry) {
        lastGroupNumber += 1
        var group = groups.removeValue(forKey: entry.interest) ?? Group(number: lastGroupNumber)
        if entry.isIdle {
            group.idle.insert(entry.worker, at: recentlyActive.contains(entry.worker) ? group.idle.count : 0)
        } else {
            group.busy.append(entry.worker)
        }
        wanted += entry.wanted
        groups[entry.interest] = group
    }

    mutating func remove(_ entry: Entry) {
        guard var group = groups.removeValue(forKey: entry.interest) else { return }
        if entry.isIdle {
            if let index = group.idle.lastIndex(of: entry.worker) { group.idle.remove(at: index) }
        } else if let index = group.busy.firstIndex(of: entry.worker) {
            group.busy.remove(at: index)
        }
        wanted -= entry.wanted
        if !group.idle.isEmpty || !group.busy.isEmpty { groups[entry.interest] = group }
    }
}

extension Limits {
    /// The number of workers that a node prefers because they ran tasks recently.
    fileprivate static let recentlyActiveWorkers = 16
}
