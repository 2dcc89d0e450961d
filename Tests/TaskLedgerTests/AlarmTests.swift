import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// A task that has ended, or waits for another time, leaves no alarm behind: some would last for a year.
@Suite struct AlarmTests {
    private static func spec(expiry: UInt64? = 86_400_000, delay: UInt64 = 0, retries: UInt16 = 0) -> TaskSpec {
        var spec = TaskOwnerTests.spec(retries: retries)
        spec.expiry = expiry
        spec.delay = delay
        return spec
    }

    private static func alarms(_ bench: OwnerBench) -> [Instant] { bench.owner.ledgers.flatMap { $0.timers.map(\.at) } }

    @Test func theEndOfATaskRemovesThatOfItsExpiry() throws {
        let bench = OwnerBench(slots: 3)
        let ids = try bench.submit(Self.spec(), Self.spec(), Self.spec())
        let starts = bench.turn().starts
        #expect(Self.alarms(bench).count == 3)
        bench.report(starts[0].attempt, .completed([0x31]))
        bench.report(starts[1].attempt, .failed(Sample.finalFailure))
        #expect(Self.alarms(bench).count == 1)
        bench.report(starts[2].attempt, .released)
        #expect(Self.alarms(bench).count == 1, "it waits again, and may still be too late")
        _ = bench.cancel(ids[2])
        #expect(Self.alarms(bench).isEmpty && bench.owner.nextTimerDeadline == nil)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func aDelayThatIsNoneAnyMoreHasNone() throws {
        let bench = OwnerBench()
        let ids = try bench.submit(Self.spec(expiry: nil, delay: 1000), Self.spec(expiry: nil, delay: 2000))
        #expect(bench.carryOut(.change(priority: nil, delay: 5000), for: ids[0]) == .done)
        #expect(Self.alarms(bench) == [2000, 5000].map { bench.now + .milliseconds($0) })
        #expect(bench.carryOut(.change(priority: .high, delay: nil), for: ids[0]) == .done)
        #expect(Self.alarms(bench).count == 2)
        _ = bench.cancel(ids[0])
        #expect(bench.carryOut(.change(priority: nil, delay: 0), for: ids[1]) == .done)
        #expect(Self.alarms(bench).isEmpty)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    /// Each attempt that is given back would add one.
    @Test func attemptsAddNone() throws {
        let bench = OwnerBench(slots: 1)
        let id = try bench.submit(Self.spec(retries: 9))[0]
        for _ in 0..<5 {
            bench.owner.setFreeSlots(1)
            let start = try #require(bench.turn().starts.first)
            bench.report(start.attempt, .released)
        }
        #expect(Self.alarms(bench).count == 1)
        bench.now = bench.now + .seconds(86_400)
        bench.wake()
        #expect(bench.status(id) == .expired && Self.alarms(bench).isEmpty)
    }

    @Test func theyLeaveWithTheirLedger() throws {
        let bench = OwnerBench()
        _ = try bench.submit(Self.spec(delay: 1000))
        #expect(bench.owner.nextTimerDeadline != nil)
        bench.stepDown()
        #expect(bench.owner.nextTimerDeadline == nil)
    }
}
