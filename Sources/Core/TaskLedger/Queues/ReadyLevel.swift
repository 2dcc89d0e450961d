import ApusPrimitives

extension ReadyQueue {
    /// What is to be known of a queue where its tasks are ordered.
    struct Standing {
        var isBlocked: Bool
        /// The ledger of the task rests.
        var isHeld = false
        /// Of one start, in virtual time.
        var cost: Int64
    }

    /// What stands for a task in its flow.
    struct Entry: Ordered {
        let key: Rota.Age
        let ticket: Ticket
    }

    /// The tasks of one fairness key, in one queue and of one priority: those of each type by themselves, so that they are found, and
    /// those of each ledger, since it may leave with all that it has.
    struct Flow: Sendable {
        private struct Part: Sendable {
            let kind: Kind
            let ledger: LedgerID
            /// These neither start nor count: the ledger rests.
            var isHeld: Bool
            /// Never empty.
            var entries = SortedChunks<Entry>()  // Bound: ready tasks.
        }

        let key: String
        private var parts: [Part] = []

        init(key: String) { self.key = key }

        var isEmpty: Bool { parts.isEmpty }
        var kinds: [Kind] { parts.map(\.kind) }

        private func first(of kinds: [Kind]) -> Int? {
            var best: (index: Int, key: Rota.Age)?
            for index in parts.indices where !parts[index].isHeld && kinds.has(parts[index].kind) {
                guard let key = parts[index].entries.first?.key else { continue }
                if best.map({ key < $0.key }) ?? true { best = (index, key) }
            }
            return best?.index
        }

        func oldest(of kind: Kind) -> Rota.Age? { first(of: [kind]).flatMap { parts[$0].entries.first?.key } }

        func head(of kinds: [Kind]) -> (kind: Kind, ledger: LedgerID, entry: Entry)? {
            guard let first = first(of: kinds), let entry = parts[first].entries.first else { return nil }
            return (parts[first].kind, parts[first].ledger, entry)
        }

        private func index(_ kind: Kind, _ ledger: LedgerID) -> Int? {
            parts.firstIndex { $0.kind == kind && $0.ledger == ledger }
        }

        mutating func insert(_ item: Item, _ kind: Kind, isHeld: Bool) {
            let entry = Entry(key: Rota.Age(item), ticket: item.ticket)
            if let index = index(kind, item.ledger) {
                parts[index].entries.insert(entry)
            } else {
                var part = Part(kind: kind, ledger: item.ledger, isHeld: isHeld)
                part.entries.insert(entry)
                parts.append(part)
            }
        }

        mutating func removeHead(of kinds: [Kind]) -> (kind: Kind, ledger: LedgerID, entry: Entry)? {
            guard let first = first(of: kinds), let entry = parts[first].entries.popFirst() else { return nil }
            let (kind, ledger) = (parts[first].kind, parts[first].ledger)
            if parts[first].entries.isEmpty { parts.remove(at: first) }
            return (kind, ledger, entry)
        }

        /// - Returns: whether it was there.
        mutating func remove(_ item: Item, _ kind: Kind) -> Bool {
            guard let index = index(kind, item.ledger), let place = parts[index].entries.place(of: Rota.Age(item)),
                parts[index].entries[place].ticket == item.ticket
            else { return false }
            parts[index].entries.remove(at: place)
            if parts[index].entries.isEmpty { parts.remove(at: index) }
            return true
        }

        mutating func setHeld(_ isHeld: Bool, _ ledger: LedgerID) {
            for index in parts.indices where parts[index].ledger == ledger { parts[index].isHeld = isHeld }
        }

        /// - Returns: how many they were, by type.
        mutating func removeAll(of ledger: LedgerID) -> [(kind: Kind, count: Int)] {
            let gone = parts.filter { $0.ledger == ledger }.map { ($0.kind, $0.entries.count) }
            if !gone.isEmpty { parts.removeAll { $0.ledger == ledger } }
            return gone
        }
    }

    /// The tasks of one queue and one priority.
    struct Lane: Sendable {
        let queue: String
        let priority: Priority
        var cost: Int64
        private var flows = Cells<Flow>()
        private var cells: [String: Int] = [:]  // Bound: keys of ready tasks.
        private(set) var rota = Rota()
        /// How many tasks there are of each type.
        private(set) var counts: [Kind: Int] = [:]  // Bound: types of ready tasks.

        init(queue: String, priority: Priority, cost: Int64) {
            self.queue = queue
            self.priority = priority
            self.cost = cost
        }

        var isEmpty: Bool { cells.isEmpty }

        func head(of kinds: [Kind]) -> (item: Item, kind: Kind)? {
            guard let flow = rota.next(of: kinds).flatMap({ flows[$0] }), let head = flow.head(of: kinds) else {
                return nil
            }
            return (item(head.ledger, head.entry, flow.key), head.kind)
        }

        func head(of key: String, _ kind: Kind) -> (item: Item, kind: Kind)? {
            cells[key].flatMap { flows[$0]?.head(of: [kind]) }.map { (item($0.ledger, $0.entry, key), kind) }
        }

        private func item(_ ledger: LedgerID, _ entry: Entry, _ key: String) -> Item {
            Item(
                id: entry.key.id, ledger: ledger, priority: priority, enqueuedAt: entry.key.enqueuedAt,
                ticket: entry.ticket, queue: queue, key: key)
        }

        @discardableResult
        mutating func insert(_ item: Item, _ kind: Kind, isHeld: Bool) -> Int {
            let cell = cells[item.key] ?? flows.insert(Flow(key: item.key))
            cells[item.key] = cell
            flows.update(cell) { $0.insert(item, kind, isHeld: isHeld) }
            count(1, of: kind)
            refresh(cell, [kind])
            return cell
        }

        mutating func putBack(_ item: Item, _ kind: Kind) {
            rota.unserved(insert(item, kind, isHeld: false), cost: Rota.unit, of: kind)
        }

        mutating func popHead(of kinds: [Kind]) -> (item: Item, kind: Kind)? {
            guard let cell = rota.next(of: kinds) else { return nil }
            let head = flows.update(cell) { flow in flow.removeHead(of: kinds).map { ($0, flow.key) } } ?? nil
            guard let (head, key) = head else { return nil }
            rota.served(cell, cost: Rota.unit, among: kinds)
            count(-1, of: head.kind)
            refresh(cell, [head.kind])
            return (item(head.ledger, head.entry, key), head.kind)
        }

        /// - Parameter takers: the types that somebody takes who takes the item, out of its turn; nil: nobody does.
        mutating func remove(_ item: Item, _ kind: Kind, for takers: [Kind]?) -> Bool {
            guard let cell = cells[item.key] else { return false }
            let wasThere = flows.update(cell) { $0.remove(item, kind) } ?? false
            if wasThere { count(-1, of: kind) }
            if wasThere, let takers { rota.served(cell, cost: Rota.unit, among: takers) }
            refresh(cell, [kind])
            return wasThere
        }

        private mutating func count(_ change: Int, of kind: Kind) {
            let count = counts[kind, default: 0] + change
            counts[kind] = count == 0 ? nil : count
        }

        private mutating func refresh(_ cell: Int, _ kinds: [Kind]) {
            for kind in kinds { rota.set(cell, oldest: flows[cell]?.oldest(of: kind), of: kind, cost: Rota.unit) }
            guard let (key, isEmpty) = flows[cell].map({ ($0.key, $0.isEmpty) }), isEmpty else { return }
            cells[key] = nil
            flows.remove(cell)
        }

        mutating func setHeld(_ isHeld: Bool, _ ledger: LedgerID) {
            for cell in cells.values.sorted() {
                let kinds = flows.update(cell) { flow in
                    flow.setHeld(isHeld, ledger)
                    return flow.kinds
                }
                refresh(cell, kinds ?? [])
            }
        }

        /// - Parameter counts: how many they were, by type.
        mutating func removeAll(of ledger: LedgerID, _ counts: inout [Kind: Int]) {
            for cell in cells.values.sorted() {
                let gone = flows.update(cell) { $0.removeAll(of: ledger) } ?? []
                for (kind, number) in gone {
                    counts[kind, default: 0] += number
                    count(-number, of: kind)
                }
                refresh(cell, gone.map(\.kind))
            }
        }
    }

    /// The tasks of one priority.
    struct Level: Sendable {
        let priority: Priority
        private var lanes = Cells<Lane>()
        private var cells: [String: Int] = [:]  // Bound: keys of ready tasks.
        private var rota = Rota()

        init(priority: Priority) { self.priority = priority }

        var isEmpty: Bool { cells.isEmpty }

        /// The oldest task of those that may start.
        func oldest(_ choice: Choice) -> Rota.Age? {
            guard let queues = choice.queues else { return rota.oldest(of: choice.kinds) }
            return queues.compactMap { cells[$0].flatMap { rota.oldest(of: choice.kinds, at: $0) } }.min()
        }

        private func next(_ choice: Choice) -> Int? {
            guard let queues = choice.queues else { return rota.next(of: choice.kinds) }
            var best: (turn: Rota.Turn, cell: Int)?
            for queue in queues {
                guard let cell = cells[queue], let turn = rota.turn(of: cell, among: choice.kinds) else { continue }
                if best.map({ turn < $0.turn }) ?? true { best = (turn, cell) }
            }
            return best?.cell
        }

        func head(_ choice: Choice) -> (item: Item, kind: Kind)? {
            next(choice).flatMap { lanes[$0]?.head(of: choice.kinds) }
        }

        func head(like item: Item, _ kind: Kind) -> (item: Item, kind: Kind)? {
            cells[item.queue].flatMap { lanes[$0]?.head(of: item.key, kind) }
        }

        func queues(of kind: Kind) -> [String] {
            cells.filter { lanes[$0.value]?.rota.oldest(of: [kind]) != nil }.map(\.key)
        }

        func counts(in queue: String) -> [Kind: Int] { cells[queue].flatMap { lanes[$0]?.counts } ?? [:] }

        func oldest(of queue: String) -> Instant? {
            cells[queue].flatMap { lanes[$0] }.flatMap { $0.rota.oldest(of: $0.rota.kinds)?.enqueuedAt }
        }

        mutating func insert(_ item: Item, _ kind: Kind, _ standing: Standing) {
            let cell = cell(of: item.queue, standing)
            lanes.update(cell) { _ = $0.insert(item, kind, isHeld: standing.isHeld) }
            refresh(cell, [kind], standing.isBlocked)
        }

        mutating func putBack(_ item: Item, _ kind: Kind, _ standing: Standing) {
            let cell = cell(of: item.queue, standing)
            lanes.update(cell) { $0.putBack(item, kind) }
            refresh(cell, [kind], standing.isBlocked)
            rota.unserved(cell, cost: standing.cost, of: kind)
        }

        private mutating func cell(of queue: String, _ standing: Standing) -> Int {
            if let cell = cells[queue] { return cell }
            let cell = lanes.insert(Lane(queue: queue, priority: priority, cost: standing.cost))
            cells[queue] = cell
            return cell
        }

        mutating func popHead(_ choice: Choice) -> (item: Item, kind: Kind)? {
            guard let cell = next(choice), let cost = lanes[cell]?.cost,
                let taken = lanes.update(cell, { $0.popHead(of: choice.kinds) }) ?? nil
            else { return nil }
            rota.served(cell, cost: cost, among: choice.kinds)
            refresh(cell, [taken.kind], false)
            return taken
        }

        mutating func remove(_ item: Item, _ kind: Kind, _ isBlocked: Bool, for takers: [Kind]?) -> Bool {
            guard let cell = cells[item.queue], let cost = lanes[cell]?.cost else { return false }
            let wasThere = lanes.update(cell) { $0.remove(item, kind, for: takers) } ?? false
            if wasThere, let takers { rota.served(cell, cost: cost, among: takers) }
            refresh(cell, [kind], isBlocked)
            return wasThere
        }

        mutating func set(_ standing: Standing, _ queue: String) {
            guard let cell = cells[queue] else { return }
            lanes.update(cell) { $0.cost = standing.cost }
            refresh(cell, nil, standing.isBlocked)
        }

        /// - Parameter changed: types; nil: any may have changed.
        private mutating func refresh(_ cell: Int, _ changed: [Kind]?, _ isBlocked: Bool) {
            guard let (queue, cost, isEmpty) = lanes[cell].map({ ($0.queue, $0.cost, $0.isEmpty) }) else { return }
            let kinds = changed ?? Set((lanes[cell]?.rota.kinds ?? []) + rota.kinds).sorted()
            for kind in kinds {
                let oldest = isBlocked ? nil : lanes[cell]?.rota.oldest(of: [kind])
                rota.set(cell, oldest: oldest, of: kind, cost: cost)
            }
            guard isEmpty else { return }
            cells[queue] = nil
            lanes.remove(cell)
        }

        mutating func setHeld(_ isHeld: Bool, _ ledger: LedgerID, _ blocked: Set<String>) {
            for (queue, cell) in cells.sorted(by: { $0.value < $1.value }) {
                lanes.update(cell) { $0.setHeld(isHeld, ledger) }
                refresh(cell, nil, blocked.contains(queue))
            }
        }

        /// - Parameter counts: how many they were, by type.
        mutating func removeAll(of ledger: LedgerID, _ blocked: Set<String>, _ counts: inout [Kind: Int]) {
            for (queue, cell) in cells.sorted(by: { $0.value < $1.value }) {
                lanes.update(cell) { $0.removeAll(of: ledger, &counts) }
                refresh(cell, nil, blocked.contains(queue))
            }
        }
    }
}

extension [ReadyQueue.Kind] {
    /// They are in ascending order.
    fileprivate func has(_ kind: ReadyQueue.Kind) -> Bool {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            if self[middle] < kind { low = middle + 1 } else { high = middle }
        }
        return low < count && self[low] == kind
    }
}
