import ApusPrimitives
import ApusValueCollector
import Synchronization
import Testing

@testable import ApusEventLoop

struct TimerTests {
    @Test func timersFireInDeadlineOrder() async throws {
        try await withLoop { loop in
            let record = ValueCollector<Int>()
            // A delay between two calls changes the order of their deadlines, so the test measures each deadline.
            let deadlines = Mutex<[Int: ClosedRange<Instant>]>([:])
            loop.executeAtEndOfTurn {
                for delay in [30, 10, 20, 0, 40] {
                    let earliest: Instant = loop.now + Duration.milliseconds(delay)
                    _ = loop.schedule(after: .milliseconds(delay)) { record.append(delay) }
                    // The loop rounds a deadline up to a whole millisecond.
                    let latest: Instant = loop.now + Duration.milliseconds(delay + 1)
                    deadlines.withLock { $0[delay] = earliest...latest }
                }
            }
            let values = try await record.wait(count: 5)
            #expect(values.first == 0)
            #expect(values.sorted() == [0, 10, 20, 30, 40])
            let ranges: [Int: ClosedRange<Instant>] = deadlines.withLock { $0 }
            let timers = values.dropFirst().compactMap { ranges[$0] }
            for (first, second) in zip(timers, timers.dropFirst()) {
                #expect(first.lowerBound <= second.upperBound, "\(values)")
            }
        }
    }

    @Test func timersWithSameDeadlineFireInSchedulingOrder() async throws {
        try await withLoop { loop in
            let record = ValueCollector<Int>()
            loop.execute {
                for number in 0..<200 { _ = loop.schedule(after: .milliseconds(5)) { record.append(number) } }
            }
            let values = try await record.wait(count: 200)
            // The order holds even if the calls straddle a millisecond boundary.
            #expect(values == Array(0..<200))
        }
    }

    @Test(arguments: [Duration.microseconds(300), .milliseconds(1), .microseconds(2700), .milliseconds(15)])
    func timerNeverFiresEarly(delay: Duration) async throws {
        try await withLoop { loop in
            let record = ValueCollector<Duration>()
            for round in 0..<20 {
                loop.execute {
                    let start = loop.now
                    // Time already spent in the current turn must not count toward the delay.
                    while loop.now - start < .microseconds(700) {}
                    let scheduled = loop.now
                    _ = loop.schedule(after: delay) { record.append(loop.now - scheduled) }
                }
                try await record.wait(count: round + 1)
            }
            for elapsed in record.values { #expect(elapsed >= delay) }
        }
    }

    @Test func cancelledTimerDoesNotFire() async throws {
        try await withLoop { loop in
            let record = ValueCollector<String>()
            loop.execute {
                let cancelled = loop.schedule(after: .milliseconds(5)) { record.append("cancelled") }
                let immediate = loop.schedule(after: .zero) { record.append("cancelled") }
                let late = loop.schedule(after: .milliseconds(20)) { record.append("late") }
                cancelled.cancel()
                cancelled.cancel()
                immediate.cancel()
                _ = loop.schedule(after: .milliseconds(30)) {
                    // Cancelling a timer that has already fired is harmless.
                    late.cancel()
                    record.append("last")
                }
            }
            let value = try await record.wait { $0.contains("last") } == ["late", "last"]
            #expect(value)
        }
    }

    @Test func timerCanCancelAnotherDueInSameTurn() async throws {
        try await withLoop { loop in
            let record = ValueCollector<String>()
            loop.execute {
                let victim = Mutex<(any ScheduledAction)?>(nil)
                _ = loop.schedule(after: .milliseconds(5)) {
                    record.append("first")
                    victim.withLock { $0 }?.cancel()
                }
                let second = loop.schedule(after: .milliseconds(5)) { record.append("second") }
                victim.withLock { $0 = second }
                _ = loop.schedule(after: .milliseconds(20)) { record.append("last") }
            }
            let value = try await record.wait { $0.contains("last") } == ["first", "last"]
            #expect(value)
        }
    }

    /// An action that reschedules itself with no delay must let other timers and I/O run.
    @Test func selfReschedulingZeroDelayTimerDoesNotStarveOthers() async throws {
        try await withLoop { loop in
            let record = ValueCollector<Int>()
            let isStopped = Atomic<Bool>(false)
            let rounds = Atomic<Int>(0)
            @Sendable func reschedule() {
                rounds.add(1, ordering: .relaxed)
                if !isStopped.load(ordering: .relaxed) { _ = loop.schedule(after: .zero, reschedule) }
            }
            loop.executeAtEndOfTurn {
                reschedule()
                _ = loop.schedule(after: .milliseconds(10)) {
                    isStopped.store(true, ordering: .relaxed)
                    record.append(rounds.load(ordering: .relaxed))
                }
            }
            let counts = try await record.wait(count: 1)
            #expect(counts[0] > 1)
        }
    }

    @Test func timerCanScheduleAnotherTimer() async throws {
        try await withLoop { loop in
            let record = ValueCollector<Int>()
            @Sendable func recordAndScheduleNext(_ number: Int) {
                record.append(number)
                if number < 20 { _ = loop.schedule(after: .milliseconds(1)) { recordAndScheduleNext(number + 1) } }
            }
            loop.execute { recordAndScheduleNext(0) }
            let values = try await record.wait(count: 21)
            #expect(values == Array(0...20))
        }
    }
}
