import ApusPrimitives

extension ReadyQueue {
    /// The state of a queue that affects the scheduling of its tasks.
    struct QueueState {
        var isBlocked: Bool
        /// Whether the task being scheduled must not start yet, because its ledger has just failed over and the old
        /// primary may still be starting tasks (the fencing delay).
        var isFenced = false
        /// The virtual time that the fair scheduler charges the queue for each task start. A higher queue weight means
        /// a lower cost.
        var cost: Int64
    }

    /// The stored form of one ready task. To save memory, it omits the fields that the enclosing collections already
    /// determine, such as the queue, type and ledger.
    struct Entry: Ordered {
        let key: FairScheduler.Age
        let ticket: Ticket
    }

    /// The tasks of one fairness key, in one queue and at one priority.
    ///
    /// The tasks are partitioned by type, so that a filter finds them quickly, and by ledger, so that a whole ledger
    /// can be removed.
    struct Flow: Sendable {
        private struct Part: Sendable {
            let kind: Kind
            let ledger: LedgerID
            /// Whether the ledger is in a fencing delay (the wait after a failover). If so, these tasks cannot start
            /// and do not affect the scheduling order.
            var isFenced: Bool
            /// The tasks, oldest first. Never empty.
            var entries = SortedChunks<Entry>()  // Bound: one entry per ready task.
        }

        let key: String
        private var parts: [Part] = []

        init(key: String) { self.key = key }

        var isEmpty: Bool { parts.isEmpty }
        var kinds: [Kind] { parts.map(\.kind) }

        private func indexOfPartWithOldestTask(forKinds kinds: [Kind]) -> Int? {
            var best: (index: Int, key: FairScheduler.Age)?
            for index in parts.indices
            where !parts[index].isFenced && kinds.containsUsingBinarySearch(parts[index].kind) {
                guard let key = parts[index].entries.first?.key else { continue }
                if best.map({ key < $0.key }) ?? true { best = (index, key) }
            }
            return best?.index
        }

        func oldestTaskAge(forKind kind: Kind) -> FairScheduler.Age? {
            indexOfPartWithOldestTask(forKinds: [kind]).flatMap { parts[$0].entries.first?.key }
        }

        func oldestEntry(forKinds kinds: [Kind]) -> (kind: Kind, ledger: LedgerID, entry: Entry)? {
            guard let first = indexOfPartWithOldestTask(forKinds: kinds), let entry = parts[first].entries.first else {
                return nil
            }
            return (parts[first].kind, parts[first].ledger, entry)
        }

        private func partIndex(kind: Kind, ledger: LedgerID) -> Int? {
            parts.firstIndex { $0.kind == kind && $0.ledger == ledger }
        }

        mutating func insert(_ item: Item, kind: Kind, isFenced: Bool) {
            let entry = Entry(key: FairScheduler.Age(item), ticket: item.ticket)
            if let index = partIndex(kind: kind, ledger: item.ledger) {
                parts[index].entries.insert(entry)
            } else {
                var part = Part(kind: kind, ledger: item.ledger, isFenced: isFenced)
                part.entries.insert(entry)
                parts.append(part)
            }
        }

        mutating func popOldestEntry(forKinds kinds: [Kind]) -> (kind: Kind, ledger: LedgerID, entry: Entry)? {
            guard let first = indexOfPartWithOldestTask(forKinds: kinds), let entry = parts[first].entries.popFirst()
            else {
                return nil
            }
            let (kind, ledger) = (parts[first].kind, parts[first].ledger)
            if parts[first].entries.isEmpty { parts.remove(at: first) }
            return (kind, ledger, entry)
        }

        /// Removes a task, and returns whether it was present.
        mutating func removeIfPresent(_ item: Item, kind: Kind) -> Bool {
            guard let index = partIndex(kind: kind, ledger: item.ledger),
                let position = parts[index].entries.position(of: FairScheduler.Age(item)),
                parts[index].entries[position].ticket == item.ticket
            else { return false }
            parts[index].entries.remove(at: position)
            if parts[index].entries.isEmpty { parts.remove(at: index) }
            return true
        }

        mutating func setFenced(_ isFenced: Bool, ledger: LedgerID) {
            for index in parts.indices where parts[index].ledger == ledger { parts[index].isFenced = isFenced }
        }

        /// Removes all tasks of a ledger, and returns the number of removed tasks of each type.
        mutating func removeAll(of ledger: LedgerID) -> [(kind: Kind, count: Int)] {
            let removed = parts.filter { $0.ledger == ledger }.map { ($0.kind, $0.entries.count) }
            if !removed.isEmpty { parts.removeAll { $0.ledger == ledger } }
            return removed
        }
    }

    /// The tasks of one queue at one priority, scheduled fairly across fairness keys.
    struct Lane: Sendable {
        let queue: String
        let priority: Priority
        var cost: Int64
        private var flows = Slab<Flow>()
        private var cells: [String: Int] = [:]  // Bound: one entry per fairness key with ready tasks.
        private(set) var scheduler = FairScheduler()
        /// The number of tasks of each type.
        private(set) var counts: [Kind: Int] = [:]  // Bound: one entry per type with ready tasks.

        init(queue: String, priority: Priority, cost: Int64) {
            self.queue = queue
            self.priority = priority
            self.cost = cost
        }

        var isEmpty: Bool { cells.isEmpty }

        func nextItem(forKinds kinds: [Kind]) -> (item: Item, kind: Kind)? {
            guard let flow = scheduler.nextParticipantToServe(forKinds: kinds).flatMap({ flows[$0] }),
                let head = flow.oldestEntry(forKinds: kinds)
            else {
                return nil
            }
            return (makeItem(ledger: head.ledger, entry: head.entry, fairnessKey: flow.key), head.kind)
        }

        func firstItem(withFairnessKey key: String, kind: Kind) -> (item: Item, kind: Kind)? {
            cells[key].flatMap { flows[$0]?.oldestEntry(forKinds: [kind]) }.map {
                (makeItem(ledger: $0.ledger, entry: $0.entry, fairnessKey: key), kind)
            }
        }

        private func makeItem(ledger: LedgerID, entry: Entry, fairnessKey key: String) -> Item {
            Item(
                id: entry.key.id, ledger: ledger, priority: priority, enqueuedAt: entry.key.enqueuedAt,
                ticket: entry.ticket, queue: queue, fairnessKey: key)
        }

        @discardableResult
        mutating func insertReturningFlowIndex(_ item: Item, kind: Kind, isFenced: Bool) -> Int {
            let cell = cells[item.fairnessKey] ?? flows.insert(Flow(key: item.fairnessKey))
            cells[item.fairnessKey] = cell
            flows.mutateValue(at: cell) { $0.insert(item, kind: kind, isFenced: isFenced) }
            adjustTaskCount(by: 1, of: kind)
            refreshScheduler(forFlowAt: cell, changedKinds: [kind])
            return cell
        }

        mutating func putBack(_ item: Item, kind: Kind) {
            scheduler.refundTurn(
                toParticipant: insertReturningFlowIndex(item, kind: kind, isFenced: false),
                cost: FairScheduler.unitCost, kind: kind)
        }

        mutating func popNextItem(forKinds kinds: [Kind]) -> (item: Item, kind: Kind)? {
            guard let cell = scheduler.nextParticipantToServe(forKinds: kinds) else { return nil }
            let head =
                flows.mutateValue(at: cell) { flow in flow.popOldestEntry(forKinds: kinds).map { ($0, flow.key) } }
                ?? nil
            guard let (head, key) = head else { return nil }
            scheduler.chargeTurn(toParticipant: cell, cost: FairScheduler.unitCost, among: kinds)
            adjustTaskCount(by: -1, of: head.kind)
            refreshScheduler(forFlowAt: cell, changedKinds: [head.kind])
            return (makeItem(ledger: head.ledger, entry: head.entry, fairnessKey: key), head.kind)
        }

        /// Removes a task, and returns whether it was present.
        ///
        /// - Parameter consumerKinds: If a consumer takes the task out of order, the task types that the consumer
        ///   accepts. The removal then counts against the fair share of the task's fairness key. Pass nil if the
        ///   removal should not count.
        mutating func removeIfPresent(_ item: Item, kind: Kind, chargingTurnAmong consumerKinds: [Kind]?) -> Bool {
            guard let cell = cells[item.fairnessKey] else { return false }
            let wasPresent = flows.mutateValue(at: cell) { $0.removeIfPresent(item, kind: kind) } ?? false
            if wasPresent { adjustTaskCount(by: -1, of: kind) }
            if wasPresent, let consumerKinds {
                scheduler.chargeTurn(toParticipant: cell, cost: FairScheduler.unitCost, among: consumerKinds)
            }
            refreshScheduler(forFlowAt: cell, changedKinds: [kind])
            return wasPresent
        }

        private mutating func adjustTaskCount(by change: Int, of kind: Kind) {
            let count = counts[kind, default: 0] + change
            counts[kind] = count == 0 ? nil : count
        }

        private mutating func refreshScheduler(forFlowAt cell: Int, changedKinds kinds: [Kind]) {
            for kind in kinds {
                scheduler.setOldestTask(
                    ofParticipant: cell, to: flows[cell]?.oldestTaskAge(forKind: kind), kind: kind,
                    turnCost: FairScheduler.unitCost)
            }
            guard let (key, isEmpty) = flows[cell].map({ ($0.key, $0.isEmpty) }), isEmpty else { return }
            cells[key] = nil
            flows.removeValue(at: cell)
        }

        mutating func setFenced(_ isFenced: Bool, ledger: LedgerID) {
            for cell in cells.values.sorted() {
                let kinds = flows.mutateValue(at: cell) { flow in
                    flow.setFenced(isFenced, ledger: ledger)
                    return flow.kinds
                }
                refreshScheduler(forFlowAt: cell, changedKinds: kinds ?? [])
            }
        }

        /// Removes all tasks of a ledger, and adds the number of removed tasks of each type to `counts`.
        mutating func removeAll(of ledger: LedgerID, addingRemovedCountsTo counts: inout [Kind: Int]) {
            for cell in cells.values.sorted() {
                let removed = flows.mutateValue(at: cell) { $0.removeAll(of: ledger) } ?? []
                for (kind, number) in removed {
                    counts[kind, default: 0] += number
                    adjustTaskCount(by: -number, of: kind)
                }
                refreshScheduler(forFlowAt: cell, changedKinds: removed.map(\.kind))
            }
        }
    }

    /// The tasks of one priority, scheduled across queues by weight.
    struct PriorityLevel: Sendable {
        let priority: Priority
        private var lanes = Slab<Lane>()
        private var cells: [String: Int] = [:]  // Bound: one entry per queue with ready tasks.
        private var scheduler = FairScheduler()

        init(priority: Priority) { self.priority = priority }

        var isEmpty: Bool { cells.isEmpty }

        /// Returns the age of the oldest task that matches the filter and may start, or nil if there is no such task.
        func oldestTaskAge(matching filter: Filter) -> FairScheduler.Age? {
            guard let queues = filter.queues else { return scheduler.oldestTaskAge(forKinds: filter.kinds) }
            return queues.compactMap {
                cells[$0].flatMap { scheduler.oldestTaskAge(forKinds: filter.kinds, ofParticipant: $0) }
            }.min()
        }

        private func indexOfNextQueueToServe(matching filter: Filter) -> Int? {
            guard let queues = filter.queues else { return scheduler.nextParticipantToServe(forKinds: filter.kinds) }
            var best: (turn: FairScheduler.Turn, cell: Int)?
            for queue in queues {
                guard let cell = cells[queue],
                    let turn = scheduler.earliestTurn(ofParticipant: cell, among: filter.kinds)
                else {
                    continue
                }
                if best.map({ turn < $0.turn }) ?? true { best = (turn, cell) }
            }
            return best?.cell
        }

        func nextItem(matching filter: Filter) -> (item: Item, kind: Kind)? {
            indexOfNextQueueToServe(matching: filter).flatMap { lanes[$0]?.nextItem(forKinds: filter.kinds) }
        }

        func oldestItem(inSameFairnessFlowAs item: Item, kind: Kind) -> (item: Item, kind: Kind)? {
            cells[item.queue].flatMap { lanes[$0]?.firstItem(withFairnessKey: item.fairnessKey, kind: kind) }
        }

        func queues(containingKind kind: Kind) -> [String] {
            cells.filter { lanes[$0.value]?.scheduler.oldestTaskAge(forKinds: [kind]) != nil }.map(\.key)
        }

        func taskCountsByKind(inQueue queue: String) -> [Kind: Int] {
            cells[queue].flatMap { lanes[$0]?.counts } ?? [:]
        }

        func oldestEnqueueTime(inQueue queue: String) -> Instant? {
            cells[queue].flatMap { lanes[$0] }.flatMap {
                $0.scheduler.oldestTaskAge(forKinds: $0.scheduler.kinds)?.enqueuedAt
            }
        }

        mutating func insert(_ item: Item, kind: Kind, queueState state: QueueState) {
            let cell = findOrCreateLaneIndex(forQueue: item.queue, state: state)
            lanes.mutateValue(at: cell) { _ = $0.insertReturningFlowIndex(item, kind: kind, isFenced: state.isFenced) }
            refreshScheduler(forLaneAt: cell, changedKinds: [kind], isQueueBlocked: state.isBlocked)
        }

        mutating func putBack(_ item: Item, kind: Kind, queueState state: QueueState) {
            let cell = findOrCreateLaneIndex(forQueue: item.queue, state: state)
            lanes.mutateValue(at: cell) { $0.putBack(item, kind: kind) }
            refreshScheduler(forLaneAt: cell, changedKinds: [kind], isQueueBlocked: state.isBlocked)
            scheduler.refundTurn(toParticipant: cell, cost: state.cost, kind: kind)
        }

        private mutating func findOrCreateLaneIndex(forQueue queue: String, state: QueueState) -> Int {
            if let cell = cells[queue] { return cell }
            let cell = lanes.insert(Lane(queue: queue, priority: priority, cost: state.cost))
            cells[queue] = cell
            return cell
        }

        mutating func popNextItem(matching filter: Filter) -> (item: Item, kind: Kind)? {
            guard let cell = indexOfNextQueueToServe(matching: filter), let cost = lanes[cell]?.cost,
                let taken = lanes.mutateValue(at: cell, { $0.popNextItem(forKinds: filter.kinds) }) ?? nil
            else { return nil }
            scheduler.chargeTurn(toParticipant: cell, cost: cost, among: filter.kinds)
            refreshScheduler(forLaneAt: cell, changedKinds: [taken.kind], isQueueBlocked: false)
            return taken
        }

        mutating func removeIfPresent(
            _ item: Item, kind: Kind, isQueueBlocked isBlocked: Bool, chargingTurnAmong consumerKinds: [Kind]?
        ) -> Bool {
            guard let cell = cells[item.queue], let cost = lanes[cell]?.cost else { return false }
            let wasPresent =
                lanes.mutateValue(at: cell) { $0.removeIfPresent(item, kind: kind, chargingTurnAmong: consumerKinds) }
                ?? false
            if wasPresent, let consumerKinds {
                scheduler.chargeTurn(toParticipant: cell, cost: cost, among: consumerKinds)
            }
            refreshScheduler(forLaneAt: cell, changedKinds: [kind], isQueueBlocked: isBlocked)
            return wasPresent
        }

        mutating func setState(_ state: QueueState, ofQueue queue: String) {
            guard let cell = cells[queue] else { return }
            lanes.mutateValue(at: cell) { $0.cost = state.cost }
            refreshScheduler(forLaneAt: cell, changedKinds: nil, isQueueBlocked: state.isBlocked)
        }

        /// Updates the fair scheduler after the tasks of one queue (a `Lane`) have changed, and removes the lane if it
        /// is empty.
        ///
        /// - Parameter changedKinds: The types whose tasks have changed. Nil means all types.
        private mutating func refreshScheduler(
            forLaneAt cell: Int, changedKinds: [Kind]?, isQueueBlocked isBlocked: Bool
        ) {
            guard let (queue, cost, isEmpty) = lanes[cell].map({ ($0.queue, $0.cost, $0.isEmpty) }) else { return }
            let kinds = changedKinds ?? Set((lanes[cell]?.scheduler.kinds ?? []) + scheduler.kinds).sorted()
            for kind in kinds {
                let oldest = isBlocked ? nil : lanes[cell]?.scheduler.oldestTaskAge(forKinds: [kind])
                scheduler.setOldestTask(ofParticipant: cell, to: oldest, kind: kind, turnCost: cost)
            }
            guard isEmpty else { return }
            cells[queue] = nil
            lanes.removeValue(at: cell)
        }

        mutating func setFenced(_ isFenced: Bool, ledger: LedgerID, blockedQueues: Set<String>) {
            for (queue, cell) in cells.sorted(by: { $0.value < $1.value }) {
                lanes.mutateValue(at: cell) { $0.setFenced(isFenced, ledger: ledger) }
                refreshScheduler(forLaneAt: cell, changedKinds: nil, isQueueBlocked: blockedQueues.contains(queue))
            }
        }

        /// Removes all tasks of a ledger, and adds the number of removed tasks of each type to `counts`.
        mutating func removeAll(
            of ledger: LedgerID, blockedQueues: Set<String>, addingRemovedCountsTo counts: inout [Kind: Int]
        ) {
            for (queue, cell) in cells.sorted(by: { $0.value < $1.value }) {
                lanes.mutateValue(at: cell) { $0.removeAll(of: ledger, addingRemovedCountsTo: &counts) }
                refreshScheduler(forLaneAt: cell, changedKinds: nil, isQueueBlocked: blockedQueues.contains(queue))
            }
        }
    }
}

extension [ReadyQueue.Kind] {
    /// Returns whether the array contains `kind`, using binary search. The array must be sorted.
    fileprivate func containsUsingBinarySearch(_ kind: ReadyQueue.Kind) -> Bool {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if self[middle] < kind { low = middle + 1 } else { high = middle }
        }
        return low < count && self[low] == kind
    }
}
