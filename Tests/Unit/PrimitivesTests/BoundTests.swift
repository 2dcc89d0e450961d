import ApusPrimitives
import Testing

@Suite struct BoundTests {
    @Test(arguments: [0, 1, 5, 6, 17]) func partsEndAtCountOrByteLimit(count: Int) {
        let all = Array(0..<count)
        let byCount = all.splitIntoBatches(within: Bound(count: 5, bytes: 1000)) { _ in 1 }
        #expect(byCount.allSatisfy { (1...5).contains($0.count) })
        #expect(byCount.flatMap(\.self) == all && byCount.count == (count + 4) / 5)
        let byBytes = all.splitIntoBatches(within: Bound(count: 100, bytes: 30)) { _ in 10 }
        #expect(byBytes.allSatisfy { (1...3).contains($0.count) })
        #expect(byBytes.flatMap(\.self) == all && byBytes.count == (count + 2) / 3)
    }

    /// An element over the byte limit must not be dropped.
    @Test func oversizedElementFormsItsOwnPart() {
        let parts = [1, 50, 1].splitIntoBatches(within: Bound(count: 9, bytes: 10)) { $0 }
        #expect(parts.map(Array.init) == [[1], [50], [1]])
    }

    @Test func budgetTakesGroupOfElementsAtomically() {
        var budget = Bound(count: 10, bytes: 100).budget
        let taken = [
            budget.tryReserve(bytes: 10, count: 8), budget.tryReserve(bytes: 10, count: 3),
            budget.tryReserve(bytes: 10, count: 2),
        ]
        #expect(taken == [true, false, true])
        #expect(budget.isFull)
    }
}
