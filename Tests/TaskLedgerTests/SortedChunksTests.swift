import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Against an array that is sorted: the same, whatever is done, in chunks so small that each step splits and joins some.
@Suite struct SortedChunksTests {
    private struct Thing: Ordered, Equatable {
        var key: Int
        var name: Int
    }

    private static func chunks(_ things: some Sequence<Thing>) -> SortedChunks<Thing> {
        var chunks = SortedChunks<Thing>(capacity: 4)
        for thing in things { chunks.insert(thing) }
        return chunks
    }

    @Test(arguments: 1...40 as ClosedRange<UInt64>) func areASortedArray(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var chunks = SortedChunks<Thing>(capacity: [4, 5, 16].randomElement(using: &random) ?? 4)
        var array: [Thing] = []
        let keys = Int.random(in: 3...200, using: &random)
        for name in 0..<500 {
            // Phases in which it grows, and others in which it shrinks.
            let isGrowing = name / 100 % 2 == 0
            if array.isEmpty || Int.random(in: 0..<10, using: &random) < (isGrowing ? 8 : 3) {
                let thing = Thing(key: .random(in: 0..<keys, using: &random), name: name)
                chunks.insert(thing)
                array.insert(thing, at: array.firstIndex { $0.key > thing.key } ?? array.endIndex)
            } else if Bool.random(using: &random) {
                #expect(chunks.popFirst() == array.removeFirst())
            } else {
                let key = Int.random(in: 0..<keys, using: &random)
                guard let place = chunks.position(after: key) else {
                    #expect(!array.contains { $0.key > key })
                    continue
                }
                #expect(chunks.remove(at: place) == array.remove(at: array.firstIndex { $0.key > key } ?? 0))
            }
            #expect(Array(chunks) == array)
            #expect(chunks.count == array.count && chunks.first == array.first && chunks.last == array.last)
        }
    }

    @Test(arguments: 1...20 as ClosedRange<UInt64>) func findWhatAnArrayFinds(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        let keys = (0..<100).map { 2 * $0 }.shuffled(using: &random).prefix(.random(in: 0...100, using: &random))
        let chunks = Self.chunks(keys.map { Thing(key: $0, name: 0) })
        for key in -1...201 {
            #expect(chunks.position(of: key).map { chunks[$0].key } == (keys.contains(key) ? key : nil))
            #expect(chunks.position(after: key).map { chunks[$0].key } == keys.filter { $0 > key }.min())
            #expect(chunks.position(before: key).map { chunks[$0].key } == keys.filter { $0 < key }.max())
        }
        var backwards: [Int] = []
        var place = chunks.position(before: nil)
        while let here = place {
            backwards.append(chunks[here].key)
            place = chunks.position(before: here)
        }
        #expect(backwards == keys.sorted(by: >))
    }

    /// What is kept for long does not keep the room of what has gone.
    @Test func aFewOfManyTakeLittle() {
        var chunks = Self.chunks((0..<4000).map { Thing(key: $0, name: 0) })
        chunks.removeAll { $0.key % 100 != 0 }
        #expect(chunks.map(\.key) == (0..<40).map { 100 * $0 })
        for key in 0..<4000 where key % 100 != 0 { chunks.insert(Thing(key: key, name: 1)) }
        #expect(chunks.elementsEqual((0..<4000).map { Thing(key: $0, name: $0 % 100 == 0 ? 0 : 1) }))
    }
}
