import ApusPrimitives
import Testing

struct SortingTests {
    private struct Item: Equatable {
        let key: Int
        let position: Int
    }

    /// With few distinct keys, the comparison also tests stability.
    @Test(arguments: [0, 1, 2, 3, 20, 21, 64, 1000]) func sortOrderMatchesStandardLibrary(count: Int) {
        var random = SeededGenerator(seed: UInt64(count))
        let items = (0..<count).map { Item(key: Int.random(in: 0..<8, using: &random), position: $0) }
        let expected = items.sorted { $0.key < $1.key }

        #expect(items.map(\.key).indexSorted() == expected.map(\.key))
        #expect(AnySequence(items).indexSorted { $0.key < $1.key } == expected)
    }

    @Test func comparatorErrorIsRethrown() {
        #expect(throws: CancellationError.self) { try [3, 1, 2].indexSorted { _, _ in throw CancellationError() } }
    }
}
