import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Compares `SortedChunks` with a sorted array. The chunks are tiny, so that operations often split and merge them.
@Suite struct SortedChunksTests {
    private struct Item: Ordered, Equatable {
        var key: Int
        var name: Int
    }

    private static func makeChunks(_ items: some Sequence<Item>) -> SortedChunks<Item> {
        var chunks = SortedChunks<Item>(capacity: 4)
        for item in items { chunks.insert(item) }
        return chunks
    }

    @Test(arguments: 1...40 as ClosedRange<UInt64>) func randomInsertsAndRemovalsMatchASortedArray(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var chunks = SortedChunks<Item>(capacity: [4, 5, 16].randomElement(using: &random) ?? 4)
        var array: [Item] = []
        let keys = Int.random(in: 3...200, using: &random)
        for name in 0..<500 {
            // Alternates between phases of growth and shrinkage.
            let isGrowing = name / 100 % 2 == 0
            if array.isEmpty || Int.random(in: 0..<10, using: &random) < (isGrowing ? 8 : 3) {
                let item = Item(key: .random(in: 0..<keys, using: &random), name: name)
                chunks.insert(item)
                array.insert(item, at: array.firstIndex { $0.key > item.key } ?? array.endIndex)
            } else if Bool.random(using: &random) {
                #expect(chunks.popFirst() == array.removeFirst())
            } else {
                let key = Int.random(in: 0..<keys, using: &random)
                guard let position = chunks.position(after: key) else {
                    #expect(!array.contains { $0.key > key })
                    continue
                }
                #expect(chunks.remove(at: position) == array.remove(at: array.firstIndex { $0.key > key } ?? 0))
            }
            #expect(Array(chunks) == array)
            #expect(chunks.count == array.count && chunks.first == array.first && chunks.last == array.last)
        }
    }

    @Test(arguments: 1...20 as ClosedRange<UInt64>) func lookupsMatchASortedArray(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        let keys = (0..<100).map { 2 * $0 }.shuffled(using: &random).prefix(.random(in: 0...100, using: &random))
        let chunks = Self.makeChunks(keys.map { Item(key: $0, name: 0) })
        for key in -1...201 {
            #expect(chunks.position(of: key).map { chunks[$0].key } == (keys.contains(key) ? key : nil))
            #expect(chunks.position(after: key).map { chunks[$0].key } == keys.filter { $0 > key }.min())
            #expect(chunks.position(before: key).map { chunks[$0].key } == keys.filter { $0 < key }.max())
        }
        var backwards: [Int] = []
        var position = chunks.position(before: nil)
        while let current = position {
            backwards.append(chunks[current].key)
            position = chunks.position(before: current)
        }
        #expect(backwards == keys.sorted(by: >))
    }

    /// Covers a few long-lived elements that remain in sparse chunks after the others are removed.
    @Test func orderIsKeptAfterRemovingAndReinsertingMostElements() {
        var chunks = Self.makeChunks((0..<4000).map { Item(key: $0, name: 0) })
        for key in 0..<4000 where key % 100 != 0 { _ = chunks.remove(key) }
        #expect(chunks.map(\.key) == (0..<40).map { 100 * $0 })
        for key in 0..<4000 where key % 100 != 0 { chunks.insert(Item(key: key, name: 1)) }
        #expect(chunks.elementsEqual((0..<4000).map { Item(key: $0, name: $0 % 100 == 0 ? 0 : 1) }))
    }
}
