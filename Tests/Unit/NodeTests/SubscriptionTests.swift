import ApusPrimitives
import ApusWire
import Testing

@testable import ApusNodeCore
@testable import ApusTaskLedger

@Suite struct SubscriptionTests {
    private static func randomInterest(using random: inout SeededGenerator) -> OfferInterest {
        OfferInterest(
            types: NameSet(
                (0...Int.random(in: 0...2, using: &random)).map { _ in "t\(Int.random(in: 0...5, using: &random))" }),
            queues: NameSet(
                (0..<Int.random(in: 0...2, using: &random)).map { _ in "q\(Int.random(in: 0...5, using: &random))" }))
    }

    @Test(arguments: 1...20 as ClosedRange<UInt64>) func anArrivalSelectsExactlyTheMatchingInterests(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        let interests = (0..<30).map { _ in Self.randomInterest(using: &random) }
        var watched = WatchedInterests()
        for interest in interests { watched.watch(interest, at: .zero) }
        for (queue, type) in [("q1", "t1"), (nil, "t2"), ("q3", nil), (nil, nil), ("q9", "t1")] as [(String?, String?)]
        {
            var arrivals = ReadyArrivals()
            arrivals.record(queue: queue, type: type)
            watched.dismissAll()
            watched.record(arrivals)
            let matching = interests.filter { interest in
                type.map(interest.types.contains) ?? true
                    && (interest.queues.isEmpty || queue.map(interest.queues.contains) ?? true)
            }
            #expect(Set(watched.candidates) == Set(matching))
        }
    }

    @Test func tooManyArrivalsStandForAllTasks() {
        var arrivals = ReadyArrivals()
        for number in 1...Limits.readyArrivals { arrivals.record(queue: "q", type: "t\(number)") }
        #expect(arrivals.all.count == Limits.readyArrivals)
        for type in ["a", "b"] { arrivals.record(queue: "q", type: type) }
        #expect(arrivals.all == [.init(queue: nil, type: nil)])
    }

    @Test func theIndexIsBoundedInSizeAndAge() {
        var watched = WatchedInterests()
        for number in 1...Limits.watchedInterests { watched.watch(.init(types: ["t\(number)"], queues: []), at: .zero) }
        #expect(watched.candidates.count == Limits.watchedInterests)
        let (first, second) = (OfferInterest(types: ["a"], queues: []), OfferInterest(types: ["b"], queues: []))
        watched.watch(first, at: .zero)
        #expect(watched.candidates == [first])
        watched.watch(second, at: .zero + Limits.watchedInterestAge + .seconds(1))
        #expect(watched.candidates == [second])
    }

    @Test(arguments: 1...10 as ClosedRange<UInt64>) func messagesKeepTheirInterests(seed: UInt64) throws {
        var random = SeededGenerator(seed: seed)
        let interests = (0..<30).map { _ in Self.randomInterest(using: &random) }
        let demand = try #require(WorkerInterest.messages(for: interests, wanted: 7).first)
        #expect(demand.interests == interests)
        let codec = Codec<WorkerInterest>.workerInterest
        #expect(try codec.decode(codec.encode(.workerDemand, demand, at: .zero), at: .zero) == demand)
        let wakeup = WorkerWakeup(taskTypes: ["t1"], stopping: [try #require(NodeName("w"))], interests: interests)
        let wakeups = Codec<WorkerWakeup>.workerWakeup
        #expect(try wakeups.decode(wakeups.encode(.wakeWorkers, wakeup, at: .zero), at: .zero) == wakeup)
    }

    @Test func hugeListsAreSplitIntoSeveralMessages() {
        let interests = (0..<7).map { list in
            OfferInterest(types: NameSet((0..<999).map { "t\(list)-\($0)" }), queues: [])
        }
        let messages = WorkerInterest.messages(for: interests, wanted: 1)
        #expect(messages.map(\.interests.count) == [3, 3, 1] && messages.flatMap(\.interests) == interests)
        #expect(messages.allSatisfy { $0.taskTypes.count <= 1000 })
    }
}
