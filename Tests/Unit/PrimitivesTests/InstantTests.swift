import ApusPrimitives
import Testing

/// Checks that time arithmetic saturates instead of overflowing, since durations may come from a peer.
@Suite struct InstantTests {
    @Test func instantArithmeticSaturates() {
        let (early, late) = (Instant(nanoseconds: .min), Instant.distantFuture)
        #expect(late + Duration.seconds(1) == late)
        #expect(early - Duration.seconds(1) == early)
        #expect(late - Duration.seconds(-1) == late)
        #expect(early + Duration.seconds(-1) == early)
        #expect(late - early == Duration.nanoseconds(Int64.max))
        #expect(early - late == Duration.nanoseconds(Int64.min))
        #expect((Instant.zero + Duration.milliseconds(2)) - Instant.zero == Duration.milliseconds(2))
        #expect(Instant.zero - Duration.nanoseconds(Int64.min) == late)
    }

    @Test func timestampArithmeticSaturates() {
        let (early, late) = (Timestamp(milliseconds: .min), Timestamp(milliseconds: .max))
        #expect(late + .milliseconds(1) == late && early - .milliseconds(1) == early)
        #expect(late - .milliseconds(-1) == late && early + .milliseconds(-1) == early)
        #expect(late - early == Duration.milliseconds(Int64.max) && early - late == Duration.milliseconds(Int64.min))
        #expect(Timestamp(milliseconds: 5) - Timestamp(milliseconds: 7) == Duration.milliseconds(-2))
        #expect(Timestamp(validating: -1) == nil && Timestamp(validating: 0) != nil)
        #expect(Timestamp(validating: Timestamp.last.milliseconds) == .last)
        #expect(Timestamp(validating: Timestamp.last.milliseconds + 1) == nil)
    }

    /// Stats from other nodes are added to the local ones, and may have any value.
    @Test func addingTypeStatsDoesNotOverflow() {
        var stats = TypeStats(name: "t")
        (stats.running, stats.completed, stats.failed) = (.max, .max, .max)
        let sum = stats.adding(stats)
        #expect(Set([sum.running, sum.completed, sum.failed]) == [UInt64.max - 1])
    }

    @Test func durationInNanosecondsSaturates() {
        #expect(Duration.seconds(2).nanoseconds == 2_000_000_000)
        #expect(Duration.seconds(Int64.max).nanoseconds == .max)
        #expect(Duration.seconds(Int64.min).nanoseconds == .min)
        #expect((Duration.seconds(9_223_372_036) + .nanoseconds(854_775_808)).nanoseconds == .max)
        #expect(Duration.nanoseconds(-1_500_000).milliseconds == -1)
        #expect(Duration.milliseconds(250).secondsValue == 0.25)
    }
}

/// Tests the deterministic random number generator of the state machines.
@Suite struct SeededGeneratorTests {
    @Test func sameSeedProducesSameSequence() {
        var (a, b, c) = (SeededGenerator(seed: 1), SeededGenerator(seed: 1), SeededGenerator(seed: 2))
        let stream = (0..<100).map { _ in a.next() }
        let (same, other) = ((0..<100).map { _ in b.next() }, (0..<100).map { _ in c.next() })
        #expect(stream == same)
        #expect(stream != other)
        #expect(Set(stream).count == 100)
    }

    @Test func forkIsIndependentOfLaterDraws() {
        var (a, b) = (SeededGenerator(seed: 1), SeededGenerator(seed: 1))
        var (x, y) = (a.makeIndependentGenerator(), b.makeIndependentGenerator())
        _ = a.next()
        let (first, second) = (x.next(), y.next())
        #expect(first == second)
    }
}
