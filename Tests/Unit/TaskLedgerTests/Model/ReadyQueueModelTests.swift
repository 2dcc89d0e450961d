import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Applies random operations to a `ReadyQueue`, and compares it with a plain list of tasks.
@Suite struct ReadyQueueModelTests {
    typealias Item = ReadyQueue.Item
    typealias Worker = FilteredReadyQueue.WorkerFilter

    private struct Run {
        static let types = (0..<24).map { "t\($0)" }
        static let queueNames = (0..<12).map { "q\($0)" }

        /// Two queues that get the same operations. Only the first one indexes queue sets.
        var queues: [ReadyQueue]
        var random: SeededGenerator
        var workers = [Worker(types: NameSet(Run.types))]
        let queueCount: Int
        let keyCount: Int
        var waiting: [Item] = []
        var blocked: Set<String> = []
        var fenced: Set<LedgerID> = []
        var lastID: UInt64 = 0

        init(seed: UInt64, bounds: ReadyQueue.Bounds) {
            var (indexed, unindexed) = (bounds, bounds)
            indexed.unindexedQueues = 1
            unindexed.queueSets = 0
            queues = [ReadyQueue(bounds: indexed), ReadyQueue(bounds: unindexed)]
            random = SeededGenerator(seed: seed)
            (queueCount, keyCount) = [(1, 1), (12, 2), (2, 30), (3, 3)][Int(seed % 4)]
            for _ in 0..<5 {
                let types = Self.types.filter { _ in number(below: 3) > 0 }
                let names = Self.queueNames.filter { _ in number(below: 3) > 0 }
                let listsQueues = number(below: 3) > 0
                workers.append(Worker(types: NameSet(types), queues: listsQueues ? NameSet(names) : []))
            }
        }

        mutating func number(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &random) }

        mutating func apply(_ change: (inout ReadyQueue) -> Void) {
            for index in queues.indices { change(&queues[index]) }
        }

        func startableTasks(for worker: Worker) -> [Item] {
            waiting.filter {
                worker.types.contains($0.type) && (worker.queues.isEmpty || worker.queues.contains($0.queue))
                    && !blocked.contains($0.type) && !blocked.contains($0.queue) && !fenced.contains($0.ledger)
            }
        }

        mutating func insert() {
            lastID += 1
            let item = Item(
                id: Sample.task(lastID), ledger: LedgerID(UInt32(1 + number(below: 3))),
                priority: Priority(4 + number(below: 2)) ?? .normal,
                enqueuedAt: Sample.instant(Int64(number(below: 200_000))),
                ticket: .init(run: 1, attempts: 0, changes: 0), queue: Self.queueNames[number(below: queueCount)],
                fairnessKey: "k\(number(below: keyCount))", type: Self.types[number(below: Self.types.count)])
            waiting.append(item)
            apply { $0.insert(item) }
        }

        mutating func pop(for worker: Worker, puttingBack: Bool) {
            let candidates = startableTasks(for: worker)
            let hasTask = queues[0].hasStartableTask(ofTypes: worker.types, inQueues: worker.queues)
            #expect(hasTask == !candidates.isEmpty)
            var popped: [Item?] = []
            apply {
                let filter = $0.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
                popped.append($0.popNextItem(matching: filter))
            }
            #expect(popped[0] == popped[1], "indexing a queue set does not change the order")
            let best = candidates.min { ReadyQueueTests.expectedSortKey($0) < ReadyQueueTests.expectedSortKey($1) }
            #expect(popped[0]?.priority == best?.priority)
            guard let item = popped[0] else { return }
            let flow = candidates.filter {
                $0.priority == item.priority && $0.queue == item.queue && $0.fairnessKey == item.fairnessKey
            }
            #expect(item == flow.min())
            if puttingBack { apply { $0.putBack([item]) } } else { waiting.removeAll { $0.id == item.id } }
        }

        mutating func remove(for worker: Worker?) {
            let candidates = worker.map { startableTasks(for: $0) } ?? waiting
            guard let item = candidates.randomElement(using: &random) else { return }
            waiting.removeAll { $0.id == item.id }
            apply { queue in
                guard let worker else { return queue.remove(item) }
                let filter = queue.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
                let wasRemoved = queue.tryRemoveOutOfOrder(item, for: filter)
                #expect(wasRemoved)
            }
        }

        mutating func step() {
            let worker = workers[number(below: workers.count)]
            let (type, name) = (Self.types[number(below: 6)], Self.queueNames[number(below: queueCount)])
            let (ledger, isOn) = (LedgerID(UInt32(1 + number(below: 3))), number(below: 3) == 0)
            switch number(below: 100) {
            case 0..<45: insert()
            case 45..<70: pop(for: worker, puttingBack: false)
            case 70..<75: pop(for: worker, puttingBack: true)
            case 75..<80: remove(for: nil)
            case 80..<85: remove(for: worker)
            case 85..<92:
                if isOn { blocked.insert(type) } else { blocked.remove(type) }
                apply { $0.setBlocked(isOn, taskType: type) }
            case 92..<95:
                if isOn { blocked.insert(name) } else { blocked.remove(name) }
                apply { $0.setBlocked(isOn, queue: name) }
            case 95..<97:
                let weight = UInt16(1 + number(below: 5))
                apply { $0.setSchedulingWeight(weight, ofQueue: name) }
            case 97..<99:
                if isOn { fenced.insert(ledger) } else { fenced.remove(ledger) }
                apply { $0.setFenced(isOn, ledger: ledger) }
            default:
                guard isOn else { return }
                fenced.remove(ledger)
                waiting.removeAll { $0.ledger == ledger }
                apply { $0.removeAll(of: ledger) }
            }
        }

        mutating func checkQueries() {
            let (type, name) = (Self.types[number(below: 8)], Self.queueNames[number(below: queueCount)])
            let (queue, unfenced) = (queues[0], waiting.filter { !fenced.contains($0.ledger) })
            #expect(queue.count == waiting.count)
            #expect(queue.queues(containingType: type) == Set(unfenced.filter { $0.type == type }.map(\.queue)))
            let oldest = unfenced.filter { $0.queue == name }.min()
            #expect(queue.oldestEnqueueTime(inQueue: name) == oldest?.enqueuedAt)
            let count = queue.taskCountsByType(inQueue: name).first { $0.type == type }?.count ?? 0
            #expect(count == waiting.count { $0.queue == name && $0.type == type })
            let ofType = startableTasks(for: Worker(types: [type], queues: [name]))
            #expect(queue.hasStartableTask(ofTypes: [type], inQueues: [name]) == !ofType.isEmpty)
            #expect(queue.headSortKey == startableTasks(for: workers[0]).map(queue.sortKey).min())
            if let oldest { #expect(queue.oldestItem(inSameFairnessFlowAs: oldest) == oldest) }

            var copy = queue
            let consumer = copy.registerConsumer(ofTypes: [type])
            let total = waiting.count { $0.type == type }
            #expect(copy.types.hasTask(for: consumer) == (total > 0))
            #expect(copy.types.unblockedTaskCount(of: consumer) == (blocked.contains(type) ? 0 : total))
        }

        mutating func checkPeeking() {
            let worker = workers[number(below: workers.count)]
            var copy = queues[number(below: 2)]
            var filter = copy.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
            let peeked = copy.peekItems(limit: 60, matching: filter)
            var popped: [Item] = []
            while popped.count < 60, let item = copy.popNextItem(matching: filter) {
                popped.append(item)
                filter = copy.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
            }
            #expect(peeked == popped)
        }
    }

    @Test(arguments: 1...8 as ClosedRange<UInt64>) func peekingGivesTheOrderOfPopping(seed: UInt64) {
        var run = Run(seed: seed, bounds: .init(movablePartsPerType: seed > 4 ? 6 : 1000))
        for _ in 0..<150 { run.insert() }
        for _ in 0..<8 {
            for _ in 0..<20 { run.step() }
            run.checkPeeking()
        }
    }

    /// The upper seeds reach every bound, so that types change groups all the time.
    @Test(arguments: 1...8 as ClosedRange<UInt64>) func queueAgreesWithAListOfTasks(seed: UInt64) {
        let small = ReadyQueue.Bounds(
            typeSets: 3, queueSets: 2, startsPerSweep: 5, idleTypes: 2, movablePartsPerType: 5, movableParts: 40)
        var run = Run(seed: seed, bounds: seed > 4 ? small : ReadyQueue.Bounds())
        for _ in 0..<(seed % 2 == 0 ? 100 : 0) { run.insert() }
        for _ in 0..<30 {
            for _ in 0..<10 { run.step() }
            run.checkQueries()
            #expect(run.queues[0].types.consumerCount <= (seed > 4 ? 3 : 6))
            #expect(seed <= 4 || run.queues[0].types.movablePartCount <= 40)
        }
    }

    /// For a consumer that accepts all types, the types have no effect on the order.
    @Test(arguments: 1...4 as ClosedRange<UInt64>) func manyTypesAreOrderedLikeOne(seed: UInt64) {
        var run = Run(seed: seed, bounds: ReadyQueue.Bounds())
        var untyped = ReadyQueue()
        for step in 0..<500 {
            guard step < 100 || run.number(below: 2) == 0 else {
                let (typed, expected) = (run.queues[0].popNextItem(), untyped.popNextItem())
                #expect(typed?.id == expected?.id)
                continue
            }
            run.insert()
            guard var item = run.waiting.last else { return }
            item.type = ""
            untyped.insert(item)
        }
    }
}
