import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct RumorQueueTests {
    @Test func rumorReplacesOlderRumorsAboutSameMember() {
        var queue = RumorQueue()
        queue.enqueue(alive("b"))
        queue.enqueue(alive("c"))
        queue.enqueue(suspect("b", by: "x"))
        queue.enqueue(dead("b"))
        #expect(queue.rumors == [dead("b"), alive("c")])
    }

    @Test func suspicionsFromDifferentAccusersCoexist() {
        var queue = RumorQueue()
        queue.enqueue(suspect("b", by: "x"))
        queue.enqueue(suspect("b", by: "y"))
        queue.enqueue(suspect("b", by: "x", proof: true))
        #expect(queue.rumors == [suspect("b", by: "x", proof: true), suspect("b", by: "y")])
        queue.enqueue(suspect("b", 1, by: "y"))
        #expect(queue.rumors == [suspect("b", 1, by: "y")])
        queue.enqueue(alive("b", 2))
        #expect(queue.rumors == [alive("b", 2)])
    }

    @Test func rumorsAreOrderedByLeastSentThenNewest() {
        var queue = RumorQueue()
        for member in ["b", "c", "d"] { queue.enqueue(left(member)) }
        let size = left("b").encodedBytes
        #expect(queue.takeRumorsToSend(maxBytes: 2 * size, retransmitLimit: 9) == [left("d"), left("c")])
        #expect(queue.takeRumorsToSend(maxBytes: 2 * size, retransmitLimit: 9) == [left("b"), left("d")])
        queue.enqueue(left("e"))
        #expect(
            queue.takeRumorsToSend(maxBytes: 1000, retransmitLimit: 9) == [left("e"), left("c"), left("b"), left("d")])
    }

    @Test func rumorIsDroppedAtRetransmitLimit() {
        var queue = RumorQueue()
        queue.enqueue(left("b"))
        for _ in 0..<3 { #expect(queue.takeRumorsToSend(maxBytes: 1000, retransmitLimit: 3) == [left("b")]) }
        #expect(queue.isEmpty)
    }

    @Test func smallerRumorsFillRemainingSpace() {
        var queue = RumorQueue()
        queue.enqueue(left("b"))
        queue.enqueue(alive("c"))
        #expect(queue.takeRumorsToSend(maxBytes: alive("c").encodedBytes - 1, retransmitLimit: 9) == [left("b")])
        #expect(queue.takeRumorsToSend(maxBytes: 0, retransmitLimit: 9) == [])
        #expect(queue.takeRumorsToSend(maxBytes: -5, retransmitLimit: 9) == [])
    }

    @Test func excludedRumorsAreSkipped() {
        var queue = RumorQueue()
        queue.enqueue(left("b"))
        queue.enqueue(left("c"))
        #expect(queue.takeRumorsToSend(maxBytes: 1000, retransmitLimit: 9, excluding: [left("c")]) == [left("b")])
    }

    @Test func fullQueueDropsMostSentRumor() {
        var queue = RumorQueue(capacity: 2)
        queue.enqueue(left("b"))
        queue.enqueue(left("c"))
        _ = queue.takeRumorsToSend(maxBytes: left("c").encodedBytes, retransmitLimit: 9)
        queue.enqueue(left("d"))
        #expect(queue.rumors == [left("d"), left("b")])
    }

    @Test func countIsBounded() {
        var queue = RumorQueue()
        for number in 0..<2000 { queue.enqueue(left("n\(number)")) }
        #expect(queue.count == GossipLimits.rumors)
        #expect(queue.takeRumorsToSend(maxBytes: 1 << 20, retransmitLimit: 9).count == GossipMessage.maximumRumors)
    }
}
