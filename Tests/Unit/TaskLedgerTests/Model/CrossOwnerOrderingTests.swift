import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Simulates workers on two nodes and many owners, with network latency and one slow owner. A task may be overtaken
/// only while the selecting node cannot yet know about it.
@Suite struct CrossOwnerOrderingTests {
    /// The simulated cluster, on one clock that counts milliseconds.
    private struct Model {
        static let normalLatency: Int64 = 2
        static let slowOwnerLatency: Int64 = 400

        var owners: [ReadyQueue]
        var books: [OfferBook]
        let names: [NodeName]
        /// Messages in flight, with their arrival times.
        var messages: [(at: Int64, run: (inout Model) -> Void)] = []
        var now: Int64 = 0
        var random: SeededGenerator
        var lastTaskNumber: UInt64 = 0
        var leasedCount = 0
        var violations: [String] = []

        init(owners count: Int, seed: UInt64) {
            names = (0..<count).map { Sample.name("n\($0 + 100)") }
            owners = Array(repeating: ReadyQueue(), count: count)
            books = [OfferBook(at: names[0]), OfferBook(at: names[1])]
            for index in books.indices { books[index].setOwners(Set(names), queueWeights: [:]) }
            random = SeededGenerator(seed: seed)
        }

        var time: Instant { Sample.instant(now) }
        private func latency(to owner: Int) -> Int64 {
            owner == names.count - 1 ? Self.slowOwnerLatency : Self.normalLatency
        }

        mutating func submit(to owner: Int, priority: Priority) {
            lastTaskNumber += 1
            owners[owner].insert(
                ReadyQueue.Item(
                    id: Sample.task(lastTaskNumber), ledger: Sample.ledger, priority: priority, enqueuedAt: time,
                    ticket: .init(run: 1, attempts: 0, changes: 0), type: "t"))
        }

        private func currentOffers(_ owner: Int, _ limit: Int) -> Offers {
            let items = owners[owner].peekItems(limit: limit)
            return Offers(
                tasks: items.map {
                    Offer(
                        id: $0.id, type: "t", queue: $0.queue, fairnessKey: $0.fairnessKey, priority: $0.priority,
                        enqueuedAt: $0.enqueuedAt)
                }, isTruncated: items.count == limit)
        }

        /// Requests one task for a worker on the node that has the given offer book.
        mutating func requestTask(_ book: Int) {
            let polls = books[book].startPollingOwners(wantedTaskCount: 1, at: time) {
                _ in .milliseconds(50)
            }
            for name in polls.polled {
                guard let owner = names.firstIndex(of: name) else { continue }
                messages.append(
                    (
                        now + latency(to: owner),
                        { model in
                            let offers = model.currentOffers(owner, polls.offers)
                            model.messages.append(
                                (
                                    model.now + Self.normalLatency,
                                    {
                                        $0.books[book].applyPollResult(
                                            offers, fromOwner: name, at: $0.time)
                                    }
                                ))
                        }
                    ))
            }
            guard polls.awaited.isEmpty else { return }
            for selection in books[book].selectTasks(count: 1, at: time) { sendLeaseRequest(selection, book) }
        }

        private mutating func sendLeaseRequest(_ selection: OfferBook.Selection, _ book: Int) {
            guard let owner = names.firstIndex(of: selection.owner) else { return }
            let chosenAt = now
            messages.append(
                (
                    now + latency(to: owner),
                    { model in
                        let item = model.takeSelectedTask(selection, owner)
                        if let item { model.checkOrder(item, chosenAt) }
                        let offers = model.currentOffers(owner, max(selection.offerLimit, 64))
                        model.messages.append(
                            (
                                model.now + Self.normalLatency,
                                {
                                    $0.books[book].applyLeaseResponse(
                                        for: selection, leasedCount: item == nil ? 0 : 1, newOffers: offers, at: $0.time
                                    )
                                }
                            ))
                    }
                ))
        }

        private mutating func takeSelectedTask(_ selection: OfferBook.Selection, _ owner: Int) -> ReadyQueue.Item? {
            let choice = owners[owner].makeFilter(ofTypes: ["t"])
            if let item = owners[owner].peekItems(limit: 64).first(where: { selection.preferredTasks.contains($0.id) }),
                owners[owner].tryRemoveOutOfOrder(item, for: choice)
            {
                return item
            }
            guard let next = owners[owner].head,
                selection.sortKeyLimit.map({ owners[owner].sortKey(of: next) <= $0 + Limits.offerAge * 2 }) ?? true
            else { return nil }
            return owners[owner].popNextItem()
        }

        /// Records a violation if `item` overtook a better task that has been ready for longer than the refresh
        /// interval. Ignores the slow owner.
        private mutating func checkOrder(_ item: ReadyQueue.Item, _ chosenAt: Int64) {
            leasedCount += 1
            let interval = max(100, 5 * Int64(names.count))
            let known = Sample.instant(chosenAt - interval - 2 * Self.normalLatency)
            for owner in owners.indices.dropLast() {
                guard let best = owners[owner].head, best.enqueuedAt < known,
                    owners[owner].sortKey(of: best) + .milliseconds(interval + 200) < owners[owner].sortKey(of: item)
                else { continue }
                violations.append("\(item.enqueuedAt) \(item.priority) before \(best.enqueuedAt) \(best.priority)")
            }
        }

        mutating func advanceOneMillisecond() {
            now += 1
            let due = messages.filter { $0.at <= now }
            messages.removeAll { $0.at <= now }
            for message in due { message.run(&self) }
        }
    }

    @Test(arguments: TestScale.sample([(3, 1), (3, 2), (50, 3)] as [(Int, UInt64)], every: 3))
    func tasksAreLeasedOutOfOrderOnlyWithinTheRefreshInterval(owners: Int, seed: UInt64) throws {
        var model = Model(owners: owners, seed: seed)
        let urgent = try #require(Priority(10))
        for _ in 0..<3000 {
            model.advanceOneMillisecond()
            if Int.random(in: 0..<100, using: &model.random) < 30 {
                let owner = Int.random(in: 0..<owners, using: &model.random)
                let isUrgent = Int.random(in: 0..<20, using: &model.random) == 0
                model.submit(to: owner, priority: isUrgent ? urgent : .normal)
            }
            if model.now % 8 == 0 { model.requestTask(Int(model.now / 8 % 2)) }
        }
        #expect(
            model.violations.isEmpty,
            "\(model.violations.count) of \(model.leasedCount): \(model.violations.first ?? "")")
        #expect(model.leasedCount > 100)
    }
}
