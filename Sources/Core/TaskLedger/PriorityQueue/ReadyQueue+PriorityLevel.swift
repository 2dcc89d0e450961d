import ApusPrimitives

extension ReadyQueue {
    /// The state of a queue that affects the scheduling of its tasks.
    struct QueueState {
        var isBlocked: Bool
        /// Whether the task's ledger is in a fencing delay.
        var isFenced = false
        /// The virtual time that one start costs the queue.
        var cost: Int64
    }

    /// The compact form of a task within its flow.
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
            /// Whether the ledger is in a fencing delay, so that these tasks neither start nor count.
            var isFenced: Bool
            /// The tasks, oldest first. Never empty.
            var entries = SortedChunks<Entry>()  // Bound: one entry per ready task.
        }

        let key: String
        private var parts: [Part] = []

        init(key: String) { self.key = key }

        var isEmpty: Bool { parts.isEmpty }
        var kinds: [Kind] { parts.map(\.kind) }

        private func indexOfOldestPart(forKinds kinds: [Kind]) -> Int? {
            var best: (index: Int, key: FairScheduler.Age)?
            for index in parts.indices where !parts[index].isFenced && kinds.sortedContains(parts[index].kind) {
                guard let key = parts[index].entries.first?.key else { continue }
                if best.map({ key < $0.key }) ?? true { best = (index, key) }
            }
            return best?.index
        }

        func oldestTaskAge(forKind kind: Kind) -> FairScheduler.Age? {
            indexOfOldestPart(forKinds: [kind]).flatMap { parts[$0].entries.first?.key }
        }

        func oldestEntry(forKinds kinds: [Kind]) -> (kind: Kind, ledger: LedgerID, entry: Entry)? {
            guard let first = indexOfOldestPart(forKinds: kinds), let entry = parts[first].entries.first else {
                return nil
            }
            return (parts[first].kind, parts[first].ledger, entry)
        }

        private func partIndex(kind: Kind, ledger: LedgerID) -> Int? {
            parts.firstIndex { $0.kind == kind && $0.ledger == ledger }
        }

        mutating func insert(_ item: Item, _ kind: Kind, isFenced: Bool) {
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
            guard let first = indexOfOldestPart(forKinds: kinds), let entry = parts[first].entries.popFirst() else {
                return nil
            }
            let (kind, ledger) = (parts[first].kind, parts[first].ledger)
            if parts[first].entries.isEmpty { parts.remove(at: first) }
            return (kind, ledger, entry)
        }

        /// Removes an item, and returns whether it was present.
        mutating func remove(_ item: Item, _ kind: Kind) -> Bool {
            guard let index = partIndex(kind: kind, ledger: item.ledger),
                let position = parts[index].entries.position(of: FairScheduler.Age(item)),
                parts[index].entries[position].ticket == item.ticket
            else { return false }
            parts[index].entries.remove(at: position)
            if parts[index].entries.isEmpty { parts.remove(at: index) }
            return true
        }

        mutating func setFenced(_ isFenced: Bool, _ ledger: LedgerID) {
            for index in parts.indices where parts[index].ledger == ledger { parts[index].isFenced = isFenced }
        }

        /// Removes all tasks of a ledger, and returns their number by type.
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
            guard let flow = scheduler.nextCellToServe(forKinds: kinds).flatMap({ flows[$0] }),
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
        mutating func insert(_ item: Item, _ kind: Kind, isFenced: Bool) -> Int {
            let cell = cells[item.fairnessKey] ?? flows.insert(Flow(key: item.fairnessKey))
            cells[item.fairnessKey] = cell
            flows.update(cell) { $0.insert(item, kind, isFenced: isFenced) }
            adjustCount(1, of: kind)
            updateScheduler(cell, [kind])
            return cell
        }

        mutating func putBack(_ item: Item, _ kind: Kind) {
            scheduler.refundTurn(insert(item, kind, isFenced: false), cost: FairScheduler.unitCost, of: kind)
        }

        mutating func popHead(of kinds: [Kind]) -> (item: Item, kind: Kind)? {
            guard let cell = scheduler.nextCellToServe(forKinds: kinds) else { return nil }
            let head = flows.update(cell) { flow in flow.popOldestEntry(forKinds: kinds).map { ($0, flow.key) } } ?? nil
            guard let (head, key) = head else { return nil }
            scheduler.chargeTurn(cell, cost: FairScheduler.unitCost, among: kinds)
            adjustCount(-1, of: head.kind)
            updateScheduler(cell, [head.kind])
            return (makeItem(ledger: head.ledger, entry: head.entry, fairnessKey: key), head.kind)
        }

        /// Removes an item, and returns whether it was present.
        ///
        /// - Parameter consumerKinds: If a consumer takes the item out of order, the types that it accepts; the item's
        ///   key is then charged a turn. Otherwise nil.
        mutating func remove(_ item: Item, _ kind: Kind, for consumerKinds: [Kind]?) -> Bool {
            guard let cell = cells[item.fairnessKey] else { return false }
            let wasPresent = flows.update(cell) { $0.remove(item, kind) } ?? false
            if wasPresent { adjustCount(-1, of: kind) }
            if wasPresent, let consumerKinds {
                scheduler.chargeTurn(cell, cost: FairScheduler.unitCost, among: consumerKinds)
            }
            updateScheduler(cell, [kind])
            return wasPresent
        }

        private mutating func adjustCount(_ change: Int, of kind: Kind) {
            let count = counts[kind, default: 0] + change
            counts[kind] = count == 0 ? nil : count
        }

        private mutating func updateScheduler(_ cell: Int, _ kinds: [Kind]) {
            for kind in kinds {
                scheduler.updateCell(
                    cell, oldest: flows[cell]?.oldestTaskAge(forKind: kind), of: kind, cost: FairScheduler.unitCost)
            }
            guard let (key, isEmpty) = flows[cell].map({ ($0.key, $0.isEmpty) }), isEmpty else { return }
            cells[key] = nil
            flows.remove(cell)
        }

        mutating func setFenced(_ isFenced: Bool, _ ledger: LedgerID) {
            for cell in cells.values.sorted() {
                let kinds = flows.update(cell) { flow in
                    flow.setFenced(isFenced, ledger)
                    return flow.kinds
                }
                updateScheduler(cell, kinds ?? [])
            }
        }

        /// Removes all tasks of a ledger, and adds their number by type to `counts`.
        mutating func removeAll(of ledger: LedgerID, _ counts: inout [Kind: Int]) {
            for cell in cells.values.sorted() {
                let removed = flows.update(cell) { $0.removeAll(of: ledger) } ?? []
                for (kind, number) in removed {
                    counts[kind, default: 0] += number
                    adjustCount(-number, of: kind)
                }
                updateScheduler(cell, removed.map(\.kind))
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

        /// Returns the age of the oldest task that matches the filter and may start.
        func oldestTaskAge(matching filter: Filter) -> FairScheduler.Age? {
            guard let queues = filter.queues else { return scheduler.oldestTaskAge(forKinds: filter.kinds) }
            return queues.compactMap {
                cells[$0].flatMap { scheduler.oldestTaskAge(forKinds: filter.kinds, inCell: $0) }
            }.min()
        }

        private func nextLaneIndex(matching filter: Filter) -> Int? {
            guard let queues = filter.queues else { return scheduler.nextCellToServe(forKinds: filter.kinds) }
            var best: (turn: FairScheduler.Turn, cell: Int)?
            for queue in queues {
                guard let cell = cells[queue], let turn = scheduler.earliestTurn(ofCell: cell, among: filter.kinds)
                else {
                    continue
                }
                if best.map({ turn < $0.turn }) ?? true { best = (turn, cell) }
            }
            return best?.cell
        }

        func nextItem(matching filter: Filter) -> (item: Item, kind: Kind)? {
            nextLaneIndex(matching: filter).flatMap { lanes[$0]?.nextItem(forKinds: filter.kinds) }
        }

        func firstItem(inSameFlowAs item: Item, kind: Kind) -> (item: Item, kind: Kind)? {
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

        mutating func insert(_ item: Item, _ kind: Kind, _ state: QueueState) {
            let cell = findOrCreateLane(forQueue: item.queue, state: state)
            lanes.update(cell) { _ = $0.insert(item, kind, isFenced: state.isFenced) }
            updateScheduler(cell, [kind], state.isBlocked)
        }

        mutating func putBack(_ item: Item, _ kind: Kind, _ state: QueueState) {
            let cell = findOrCreateLane(forQueue: item.queue, state: state)
            lanes.update(cell) { $0.putBack(item, kind) }
            updateScheduler(cell, [kind], state.isBlocked)
            scheduler.refundTurn(cell, cost: state.cost, of: kind)
        }

        private mutating func findOrCreateLane(forQueue queue: String, state: QueueState) -> Int {
            if let cell = cells[queue] { return cell }
            let cell = lanes.insert(Lane(queue: queue, priority: priority, cost: state.cost))
            cells[queue] = cell
            return cell
        }

        mutating func popHead(_ filter: Filter) -> (item: Item, kind: Kind)? {
            guard let cell = nextLaneIndex(matching: filter), let cost = lanes[cell]?.cost,
                let taken = lanes.update(cell, { $0.popHead(of: filter.kinds) }) ?? nil
            else { return nil }
            scheduler.chargeTurn(cell, cost: cost, among: filter.kinds)
            updateScheduler(cell, [taken.kind], false)
            return taken
        }

        mutating func remove(_ item: Item, _ kind: Kind, _ isBlocked: Bool, for consumerKinds: [Kind]?) -> Bool {
            guard let cell = cells[item.queue], let cost = lanes[cell]?.cost else { return false }
            let wasPresent = lanes.update(cell) { $0.remove(item, kind, for: consumerKinds) } ?? false
            if wasPresent, let consumerKinds { scheduler.chargeTurn(cell, cost: cost, among: consumerKinds) }
            updateScheduler(cell, [kind], isBlocked)
            return wasPresent
        }

        mutating func setQueueState(_ state: QueueState, _ queue: String) {
            guard let cell = cells[queue] else { return }
            lanes.update(cell) { $0.cost = state.cost }
            updateScheduler(cell, nil, state.isBlocked)
        }

        /// Updates a lane's entries in the scheduler, and removes the lane if it is empty.
        ///
        /// - Parameter changed: The types whose tasks have changed. Nil means all types.
        private mutating func updateScheduler(_ cell: Int, _ changed: [Kind]?, _ isBlocked: Bool) {
            guard let (queue, cost, isEmpty) = lanes[cell].map({ ($0.queue, $0.cost, $0.isEmpty) }) else { return }
            let kinds = changed ?? Set((lanes[cell]?.scheduler.kinds ?? []) + scheduler.kinds).sorted()
            for kind in kinds {
                let oldest = isBlocked ? nil : lanes[cell]?.scheduler.oldestTaskAge(forKinds: [kind])
                scheduler.updateCell(cell, oldest: oldest, of: kind, cost: cost)
            }
            guard isEmpty else { return }
            cells[queue] = nil
            lanes.remove(cell)
        }

        mutating func setFenced(_ isFenced: Bool, _ ledger: LedgerID, _ blocked: Set<String>) {
            for (queue, cell) in cells.sorted(by: { $0.value < $1.value }) {
                lanes.update(cell) { $0.setFenced(isFenced, ledger) }
                updateScheduler(cell, nil, blocked.contains(queue))
            }
        }

        /// Removes all tasks of a ledger, and adds their number by type to `counts`.
        mutating func removeAll(of ledger: LedgerID, _ blocked: Set<String>, _ counts: inout [Kind: Int]) {
            for (queue, cell) in cells.sorted(by: { $0.value < $1.value }) {
                lanes.update(cell) { $0.removeAll(of: ledger, &counts) }
                updateScheduler(cell, nil, blocked.contains(queue))
            }
        }
    }
}

extension [ReadyQueue.Kind] {
    /// Returns whether the array contains `kind`, using binary search. The array must be sorted.
    fileprivate func sortedContains(_ kind: ReadyQueue.Kind) -> Bool {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if self[middle] < kind { low = middle + 1 } else { high = middle }
        }
        return low < count && self[low] == kind
    }
}
