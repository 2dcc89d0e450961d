import ApusPrimitives
import ApusValueCollector
import Dispatch
import Glibc
import Testing

@testable import ApusEventLoop

/// A busy machine can pause the loop at any point, so the tests allow for pauses in addition to those that they cause.
struct TurnTests {
    @Test func idleLoopTurnsOnHeartbeat() async throws {
        try await withLoop { loop in
            let first = loop.lastTurn
            // Reading `lastTurn` does not wake the loop, so only the heartbeat causes these turns.
            let deadline: Instant = loop.now + Duration.seconds(10)
            while loop.lastTurn.number < first.number + 3, loop.now < deadline { await Task.yield() }
            let turn = loop.lastTurn
            #expect(turn.number >= first.number + 3)
            #expect(turn.monotonic > first.monotonic && turn.boottime > first.boottime)
            #expect(loop.now - turn.monotonic < .seconds(5))
        }
    }

    @Test func blockedLoopIsDetectableFromAnotherThread() async throws {
        try await withLoop { loop in
            let isSeen = DispatchSemaphore(value: 0)
            let entered = ValueCollector<Bool>()
            loop.execute {
                entered.append(true)
                entered.append(isSeen.wait(timeout: .now() + 20) == .success)
            }
            try await entered.wait(count: 1)
            while entered.values.count < 2, loop.boottime - loop.lastTurn.boottime < .milliseconds(200) {
                await Task.yield()
            }
            isSeen.signal()
            #expect(try await entered.wait(count: 2) == [true, true])
        }
    }

    @Test func pauseIsReportedBeforeNextIOCallback() async throws {
        try await withLoop { loop in
            let record = ValueCollector<String>()
            let gaps = ValueCollector<Duration>()
            let (receiver, sender) = try await loop.run {
                (
                    try UDPSocket(on: loop, bind: loopback) { _, _ in record.append("datagram") },
                    try UDPSocket(on: loop, bind: loopback) { _, _ in }
                )
            }
            loop.execute {
                loop.observePauses(longerThan: .milliseconds(150)) { gap in
                    gaps.append(gap)
                    record.append("pause")
                }
                sender.send([1], to: receiver.localAddress)
                loop.execute { loop.execute { record.append("job") } }
                usleep(250_000)
            }
            let values = try await record.wait { $0.contains("datagram") && $0.contains("pause") }
            #expect(values.firstIndex(of: "pause") ?? .max < values.firstIndex(of: "datagram") ?? .max)
            let firstGap: Duration = gaps.values[0]
            #expect(firstGap >= .milliseconds(250))
        }
    }

    /// Simulates a process pause in the middle of a batch of jobs. No later job may run before the pause is reported.
    @Test func pauseWithinJobBatchIsReportedBeforeNextJob() async throws {
        try await withLoop { loop in
            let record = ValueCollector<String>()
            loop.execute {
                loop.observePauses(longerThan: .milliseconds(150)) { _ in record.append("pause") }
                loop.execute { record.append("before") }
                loop.execute { usleep(250_000) }
                for _ in 0..<3 { loop.execute { record.append("after") } }
            }
            let values = try await record.wait { $0.count(where: { $0 == "after" }) == 3 }
            let jobs = values.filter { $0 != "pause" }
            #expect(jobs == ["before", "after", "after", "after"])
            let nextJob = try #require(values.firstIndex(of: "after"))
            #expect(values[..<nextJob].last == "pause")
        }
    }

    /// libuv runs timers at the start of a turn, before it polls for I/O.
    @Test func pauseIsReportedBeforeOverdueTimer() async throws {
        try await withLoop { loop in
            let record = ValueCollector<String>()
            loop.execute {
                loop.observePauses(longerThan: .milliseconds(150)) { _ in record.append("pause") }
                for delay in [20, 30, 40] {
                    _ = loop.schedule(after: .milliseconds(delay)) {
                        record.append("timer")
                        if delay == 20 { usleep(250_000) }
                    }
                }
            }
            let values = try await record.wait { $0.count(where: { $0 == "timer" }) == 3 }
            let slowTimer = try #require(values.firstIndex(of: "timer"))
            #expect(values[slowTimer + 1] == "pause")
        }
    }

    /// The loop reads the clock many times after a pause, but reports the pause only once.
    @Test func eachPauseIsReportedOnce() async throws {
        try await withLoop { loop in
            let record = ValueCollector<Duration>()
            let isOver = ValueCollector<Bool>()
            let start = loop.boottime
            loop.execute {
                loop.observePauses(longerThan: .milliseconds(150)) { gap in
                    #expect(gap < .seconds(10))
                    record.append(gap)
                }
                loop.execute { usleep(200_000) }
                loop.execute {}
                loop.execute { usleep(200_000) }
                loop.execute { _ = loop.schedule(after: .milliseconds(50)) { isOver.append(true) } }
            }
            try await isOver.wait(count: 1)
            let gaps = record.values
            let elapsed: Duration = loop.boottime - start
            let longGaps = gaps.filter { $0 >= Duration.milliseconds(200) }
            #expect(longGaps.count >= 2)
            // A pause that was reported twice would make the total exceed the elapsed time.
            let total: Duration = gaps.reduce(Duration.zero) { $0 + $1 }
            #expect(total <= elapsed)
        }
    }

    @Test func waitingForIOIsNotAPause() async throws {
        try await withLoop { loop in
            let record = ValueCollector<String>()
            try await loop.run {
                loop.observePauses(longerThan: .seconds(2)) { _ in record.append("pause") }
                _ = loop.schedule(after: .milliseconds(450)) { record.append("over") }
            }
            #expect(try await record.wait(count: 1) == ["over"])
        }
    }
}
