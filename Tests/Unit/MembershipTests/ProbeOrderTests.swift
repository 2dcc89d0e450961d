import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct ProbeOrderTests {
    @Test func everyMemberIsProbedOncePerRound() {
        var random = SeededGenerator(seed: 1)
        var order = ProbeOrder()
        let names = (0..<10).map { name("n\($0)") }
        for name in names { order.insert(name, using: &random) }
        _ = (0..<10).compactMap { _ in order.nextMemberToProbe(using: &random) }
        var rounds: [[NodeName]] = []
        for _ in 0..<3 { rounds.append((0..<10).compactMap { _ in order.nextMemberToProbe(using: &random) }) }
        for round in rounds { #expect(round.sorted() == names) }
        #expect(rounds[0] != rounds[1])
    }

    @Test func newMemberIsProbedWithinTwoRounds() {
        var random = SeededGenerator(seed: 2)
        for seed in 0..<50 {
            var order = ProbeOrder()
            for number in 0..<5 { order.insert(name("n\(number)"), using: &random) }
            for _ in 0..<seed % 5 { _ = order.nextMemberToProbe(using: &random) }
            order.insert(name("new"), using: &random)
            let probed = (0..<12).compactMap { _ in order.nextMemberToProbe(using: &random) }
            #expect(probed.contains(name("new")))
        }
    }

    @Test func duplicateInsertIsIgnoredAndPositionIsRandom() {
        var positions: Set<Int> = []
        for seed in 0..<20 {
            var random = SeededGenerator(seed: UInt64(seed))
            var order = ProbeOrder()
            for number in 0..<5 { order.insert(name("n\(number)"), using: &random) }
            order.insert(name("n3"), using: &random)
            #expect(order.count == 5)
            let round = (0..<5).compactMap { _ in order.nextMemberToProbe(using: &random) }
            if let position = round.firstIndex(of: name("n4")) { positions.insert(position) }
        }
        #expect(positions.count > 2)
    }

    @Test(arguments: 0..<20)
    func removingMemberSkipsNoOtherMember(_ seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var order = ProbeOrder()
        for number in 0..<4 { order.insert(name("n\(number)"), using: &random) }
        let first = (0..<2).compactMap { _ in order.nextMemberToProbe(using: &random) }
        order.remove(first[0])
        let remaining = (0..<2).compactMap { _ in order.nextMemberToProbe(using: &random) }
        #expect(Set(first + remaining).count == 4)
        let round = (0..<3).compactMap { _ in order.nextMemberToProbe(using: &random) }
        #expect(!round.contains(first[0]))
        #expect(Set(round).count == 3)
    }

    @Test func emptyOrderReturnsNil() {
        var random = SeededGenerator(seed: 3)
        var order = ProbeOrder()
        #expect(order.nextMemberToProbe(using: &random) == nil)
    }
}
