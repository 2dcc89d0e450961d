import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Workers at two nodes, many owners, one of them slow, and ways that take time: a task is overtaken only while nobody can know better.
@Suite struct OrderBoundTests {
    /// Everything that happens, on one clock of milliseconds.
    private struct Model {
        static let way: Int64 = 2
        static let slowness: Int64 = 400

        var owners: [ReadyQueue]
        var books: [OfferBook]
        let names: [NodeName]
        /// What arrives, and when.
        var messages: [(at: Int64, run: (inout Model) -> Void)] = []
        var now: Int64 = 0
        var random: SeededGenerator
        var last: UInt64 = 0
        var given = 0
        var faults: [String] = []

        init(owners count: Int, seed: UInt64) {
            names = (0..<count).map { Sample.name("n\($0 + 100)") }
            owners = Array(repeating: ReadyQueue(), count: count)
            books = [OfferBook(at: names[0]), OfferBook(at: names[1])]
            for index in books.indices { books[index].setOwners(Set(names), shares: [:]) }
            random = SeededGenerator(seed: seed)
        }

        var time: Instant { Sample.instant(now) }
        private func way(to owner: Int) -> Int64 { owner == names.count - 1 ? Self.slowness : Self.way }

        mutating func submit(to owner: Int, priority: Priority) {
            last += 1
            owners[owner].insert(
                ReadyQueue.Item(
                    id: Sample.task(last), ledger: Sample.ledger, priority: priority, enqueuedAt: time,
                    ticket: .init(run: 1, attempts: 0, changes: 0), type: "t"))
        }

        private func offers(_ owner: Int, _ limit: Int) -> Offers {
            let items = owners[owner].peek(limit)
            return Offers(
                tasks: items.map {
                    Offer(
                        id: $0.id, type: "t", queue: $0.queue, fairnessKey: $0.fairnessKey, priority: $0.priority,
                        enqueuedAt: $0.enqueuedAt)
                }, isTruncated: items.count == limit)
        }

        /// A worker wants one task.
        mutating func ask(_ book: Int) {
            let questions = books[book].ownersToPoll(for: 1, at: time, expectsNotices: false) { _ in .milliseconds(50) }
            for name in questions.polled {
                guard let owner = names.firstIndex(of: name) else { continue }
                messages.append(
                    (
                        now + way(to: owner),
                        { model in
                            let offers = model.offers(owner, questions.offers)
                            model.messages.append(
                                (
                                    model.now + Self.way,
                                    {
                                        $0.books[book].handlePollResult(
                                            offers, hasResponded: true, from: name, at: $0.time)
                                    }
                                ))
                        }
                    ))
            }
            guard questions.awaited.isEmpty else { return }
            for portion in books[book].selectTasks(1, at: time) { visit(portion, book) }
        }

        private mutating func visit(_ portion: OfferBook.Selection, _ book: Int) {
            guard let owner = names.firstIndex(of: portion.owner) else { return }
            let chosenAt = now
            messages.append(
                (
                    now + way(to: owner),
                    { model in
                        let item = model.take(portion, owner)
                        if let item { model.judge(item, chosenAt) }
                        let offers = model.offers(owner, max(portion.offerLimit, 64))
                        model.messages.append(
                            (
                                model.now + Self.way,
                                {
                                    $0.books[book].handleLeaseResponse(
                                        portion, leasedCount: item == nil ? 0 : 1, offers, at: $0.time)
                                }
                            ))
                    }
                ))
        }

        private mutating func take(_ portion: OfferBook.Selection, _ owner: Int) -> ReadyQueue.Item? {
            let choice = owners[owner].makeFilter(of: ["t"])
            if let item = owners[owner].peek(64).first(where: { portion.preferredTasks.contains($0.id) }),
                owners[owner].take(item, choice)
            {
                return item
            }
            guard let next = owners[owner].head,
                portion.sortKeyLimit.map({ owners[owner].sortKey(of: next) <= $0 + Limits.offerAge * 2 }) ?? true
            else { return nil }
            return owners[owner].popHead()
        }

        /// Whoever owns the best that has been ready for long must not have been passed over.
        private mutating func judge(_ item: ReadyQueue.Item, _ chosenAt: Int64) {
            given += 1
            let interval = max(100, 5 * Int64(names.count))
            let known = Sample.instant(chosenAt - interval - 2 * Self.way)
            for owner in owners.indices.dropLast() {
                guard let best = owners[owner].head, best.enqueuedAt < known,
                    owners[owner].sortKey(of: best) + .milliseconds(interval + 200) < owners[owner].sortKey(of: item)
                else { continue }
                faults.append("\(item.enqueuedAt) \(item.priority) before \(best.enqueuedAt) \(best.priority)")
            }
        }

        mutating func step() {
            now += 1
            let due = messages.filter { $0.at <= now }
            messages.removeAll { $0.at <= now }
            for message in due { message.run(&self) }
        }
    }

    @Test(arguments: [(3, 1), (3, 2), (50, 3)] as [(Int, UInt64)])
    func nothingIsOvertakenForLong(owners: Int, seed: UInt64) throws {
        var model = Model(owners: owners, seed: seed)
        let urgent = try #require(Priority(10))
        for _ in 0..<3000 {
            model.step()
            if Int.random(in: 0..<100, using: &model.random) < 30 {
                let owner = Int.random(in: 0..<owners, using: &model.random)
                let isUrgent = Int.random(in: 0..<20, using: &model.random) == 0
                model.submit(to: owner, priority: isUrgent ? urgent : .normal)
            }
            if model.now % 8 == 0 { model.ask(Int(model.now / 8 % 2)) }
        }
        #expect(model.faults.isEmpty, "\(model.faults.count) of \(model.given): \(model.faults.first ?? "")")
        #expect(model.given > 100)
    }
}
