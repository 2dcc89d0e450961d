import ApusPrimitives
import Testing

struct SortingTests {
    private struct Item: Equatable {
        let key: Int
        let position: Int
    }

    /// `ContiguousArray.sort` is the standard library's implementation. With few distinct keys, the comparison also
    /// tests stability.
    @Test(arguments: [0, 1, 2, 3, 20, 21, 64, 1000]) func sortOrderMatchesStandardLibrary(count: Int) {
        var random = SeededGenerator(seed: UInt64(count))
        var items = (0..<count).map { Item(key: Int.random(in: 0..<8, using: &random), position: $0) }
        var expected = ContiguousArray(items)
        expected.sort { $0.key < $1.key }

        #expect(items.map(\.key).sorted() == expected.map(\.key))
        #expect(AnySequence(items).sorted { $0.key < $1.key } == Array(expected))
        items.sort { $0.key < $1.key }
        #expect(items == Array(expected))
    }

    @Test func throwingComparatorLosesNoElement() {
        var numbers = [3, 1, 2]
        #expect(throws: CancellationError.self) { try numbers.sort { _, _ in throw CancellationError() } }
        #expect(numbers == [3, 1, 2])
    }
}
