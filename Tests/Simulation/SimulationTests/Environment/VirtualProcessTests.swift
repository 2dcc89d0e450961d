import ApusEventLoop
import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusSimulator

/// A single virtual process with its timeline and clock. It is `@unchecked Sendable` because only the test's thread
/// uses it.
final class ProcessFixture: @unchecked Sendable {
    let timeline: Timeline
    let clock: VirtualClock
    let process: VirtualProcess

    init(seed: UInt64 = 1, yieldChance: Double = 0.05, drift: Double = 0) {
        timeline = Timeline(seed: seed, trace: .hash, yieldChance: yieldChance)
        clock = VirtualClock(timeline: timeline, maxDrift: drift, seed: seed)
        process = VirtualProcess(timeline: timeline, clock: clock, index: 0, seed: seed)
    }

    func run(_ duration: Duration) { _ = timeline.run(until: timeline.now + duration) { false } }
}

/// Records events as strings. It is `@unchecked Sendable` because only the test's thread uses it.
final class EventRecorder: @unchecked Sendable {
    var all: [String] = []
    func add(_ event: String) { all.append(event) }
}

private actor RecordingActor {
    nonisolated let process: VirtualProcess
    nonisolated var unownedExecutor: UnownedSerialExecutor { process.serialExecutor }
    let events: EventRecorder

    init(_ process: VirtualProcess, _ events: EventRecorder) {
        self.process = process
        self.events = events
    }

    func write(_ event: String) { events.add(event) }
    nonisolated func writeNow(_ event: String) { assumeIsolated { $0.write(event) } }
}

@Suite(.secondTier) struct VirtualProcessTests {
    @Test func jobsRunInSubmissionOrderDespiteYields() {
        let fixture = ProcessFixture(yieldChance: 0.5)
        let events = EventRecorder()
        for number in 0..<100 { fixture.process.execute { events.add("\(number)") } }
        fixture.run(.seconds(1))
        #expect(events.all == (0..<100).map { "\($0)" })
    }

    @Test func timerIsNeverEarlyAndAtMostTwoMillisecondsLate() {
        for seed in UInt64(1)...50 {
            let fixture = ProcessFixture(seed: seed, drift: 0.01)
            let events = EventRecorder()
            let delay = Duration.microseconds(Int64(seed) * 700)
            fixture.process.execute {
                let began = fixture.process.now
                _ = fixture.process.schedule(after: delay) {
                    let late = fixture.process.now - began - delay
                    events.add(late >= .zero && late < .milliseconds(2) ? "well" : "late by \(late), seed \(seed)")
                }
            }
            fixture.run(.seconds(1))
            #expect(events.all == ["well"])
        }
    }

    @Test func timersInTheSameMillisecondFireInOrder() {
        let fixture = ProcessFixture()
        let events = EventRecorder()
        fixture.process.execute {
            for number in 0..<10 {
                _ = fixture.process.schedule(after: .milliseconds(5)) { events.add("\(number)") }
            }
        }
        fixture.run(.seconds(1))
        #expect(events.all == (0..<10).map { "\($0)" })
    }

    @Test func cancelledTimerDoesNotFire() {
        let fixture = ProcessFixture()
        let events = EventRecorder()
        fixture.process.execute {
            for number in 0..<2000 {
                let timer = fixture.process.schedule(after: .seconds(1)) { events.add("\(number)") }
                if number != 7 { timer.cancel() }
                timer.cancel()
                if number == 7 { events.add("cancelled after all") }
            }
        }
        fixture.run(.seconds(2))
        #expect(events.all == ["cancelled after all"])
    }

    @Test func actorsAreIsolatedOnTheLoopOnly() {
        let fixture = ProcessFixture()
        let events = EventRecorder()
        let recorder = RecordingActor(fixture.process, events)
        fixture.process.execute { recorder.writeNow("in place") }
        Task.detached(executorPreference: fixture.process.poolExecutor) {
            await recorder.write("hopped, on the loop: \(fixture.process.isCurrent)")
            events.add("back, on the loop: \(fixture.process.isCurrent)")
        }
        fixture.run(.seconds(1))
        #expect(events.all == ["in place", "hopped, on the loop: false", "back, on the loop: false"])
    }

    @Test func pausedProcessRunsNothingAndReportsThePauseFirst() {
        for kind in [PauseKind.stopped, .asleep] {
            let fixture = ProcessFixture()
            let events = EventRecorder()
            let process = fixture.process
            process.observePauses(longerThan: .seconds(1)) { gap in
                events.add(gap >= .seconds(10) && gap < .seconds(11) ? "paused" : "wrong: \(gap)")
            }
            process.execute { _ = process.schedule(after: .milliseconds(20)) { events.add("timer") } }
            fixture.run(.milliseconds(10))
            process.pause(kind)
            let before = process.now
            fixture.timeline.schedule(after: .seconds(1)) { process.deliverInput(.datagram) { events.add("datagram") } }
            fixture.run(.seconds(10))
            #expect(events.all == [])
            #expect((process.now - before < .seconds(1)) == (kind == .asleep))
            process.resume()
            fixture.run(.seconds(1))
            #expect(events.all.first == "paused")
            #expect(Set(events.all) == ["paused", "timer", "datagram"])
        }
    }

    @Test func systemSleepPostponesTimers() {
        let fixture = ProcessFixture()
        let events = EventRecorder()
        let process = fixture.process
        process.execute {
            _ = process.schedule(after: .seconds(5)) { events.add("5 s") }
            _ = process.schedule(after: .seconds(30)) { events.add("30 s") }
        }
        fixture.run(.seconds(1))
        process.pause(.asleep)
        fixture.run(.seconds(20))
        process.resume()
        fixture.run(.milliseconds(3900))
        #expect(events.all == [])
        fixture.run(.milliseconds(200))
        #expect(events.all == ["5 s"])
        fixture.run(.milliseconds(24_500))
        #expect(events.all == ["5 s"])
        fixture.run(.milliseconds(1000))
        #expect(events.all == ["5 s", "30 s"])
    }

    @Test func sleepEndsOnTimeoutCancellationOrProcessExit() {
        let fixture = ProcessFixture()
        let events = EventRecorder()
        let process = fixture.process
        func startSleepingTask(_ name: String, _ length: Duration, isCancellable: Bool = true) -> Task<Void, Never> {
            Task.detached(executorPreference: process.poolExecutor) {
                do {
                    try await process.sleep(for: length, isCancellable: isCancellable)
                    events.add("\(name) slept")
                } catch {
                    events.add("\(name) woken")
                }
            }
        }
        _ = startSleepingTask("a", .seconds(1))
        let b = startSleepingTask("b", .seconds(9))
        let c = startSleepingTask("c", .seconds(4), isCancellable: false)
        _ = startSleepingTask("d", .seconds(90))
        fixture.run(.seconds(2))
        process.execute {
            b.cancel()
            c.cancel()
        }
        fixture.run(.seconds(3))
        #expect(events.all == ["a slept", "b woken", "c slept"])
        process.markDying()
        process.drainJobs()
        process.markDead()
        #expect(events.all == ["a slept", "b woken", "c slept", "d woken"])
        #expect(process.lostJobs == 0)
    }

    @Test func deadProcessRunsNothingAndReleasesItsMemory() {
        final class TrackedObject: Sendable {}
        weak var weakReference: TrackedObject?
        let fixture = ProcessFixture()
        let events = EventRecorder()
        do {
            let held = TrackedObject()
            weakReference = held
            let process = fixture.process
            process.execute {
                _ = process.schedule(after: .seconds(5)) { withExtendedLifetime(held) { events.add("timer") } }
            }
            Task.detached(executorPreference: process.poolExecutor) {
                // The sleep ends when the process dies, so the task finishes and releases its references.
                try? await process.sleep(for: .seconds(100))
                withExtendedLifetime(held) {}
            }
        }
        fixture.run(.seconds(1))
        #expect(weakReference != nil)
        fixture.process.markDying()
        fixture.process.drainJobs()
        fixture.process.markDead()
        events.all = []
        fixture.process.execute { events.add("late") }
        fixture.run(.seconds(200))
        #expect(events.all == [])
        #expect(weakReference == nil)
        #expect(fixture.process.lostJobs == 1)
    }

    @Test func globalPoolGuardIsInstalled() {
        #expect(GlobalPoolGuard.isInstalled)
    }

    @Test func taskThatEscapesToTheGlobalPoolTraps() async {
        await #expect(processExitsWith: .failure) {
            let fixture = ProcessFixture()
            fixture.process.execute { Task.detached {} }
            fixture.run(.seconds(1))
        }
    }

    @Test func traceIsDeterminedByTheSeed() {
        func hash(_ seed: UInt64) -> UInt64 {
            let fixture = ProcessFixture(seed: seed, yieldChance: 0.3)
            let process = fixture.process
            @Sendable func scheduleRounds(_ count: Int) {
                guard count > 0 else { return }
                _ = process.schedule(after: .milliseconds(3)) { scheduleRounds(count - 1) }
                for _ in 0..<5 { process.execute {} }
                Task.detached(executorPreference: process.poolExecutor) { try? await process.sleep(for: .seconds(1)) }
            }
            process.execute { scheduleRounds(50) }
            fixture.run(.seconds(2))
            return fixture.timeline.trace.hash
        }
        #expect(hash(1) == hash(1))
        #expect(hash(1) != hash(2))
    }

    @Test func monotonicAndWallClocksDriftAndJumpIndependently() {
        let timeline = Timeline(seed: 1, trace: .hash, yieldChance: 0)
        let clock = VirtualClock(timeline: timeline, maxDrift: 0.01, seed: 3)
        let began = (clock.now, clock.microsecondsSince1970)
        _ = timeline.run(until: timeline.now + .seconds(1000)) { false }
        let expected = Double(1_000_000_000) * (1 + Double(clock.drift) / 1_000_000)
        #expect(clock.drift != 0)
        #expect(abs(Double((clock.now - began.0).nanoseconds) / 1000 - expected) < 2)
        #expect(abs(Double(clock.microsecondsSince1970 - began.1) - expected) < 2)
        let before = (clock.now, clock.microsecondsSince1970)
        clock.jumpWallClock(by: .seconds(-60))
        #expect(clock.now == before.0)
        #expect(clock.microsecondsSince1970 == before.1 - 60_000_000)
        clock.setDrift(partsPerMillion: -5000)
        #expect(clock.now == before.0)
        #expect(abs(Int64(clock.microsecondsSince1970) - Int64(before.1) + 60_000_000) <= 1)
        let later = clock.now
        _ = timeline.run(until: timeline.now + .seconds(100)) { false }
        #expect(clock.now - later == .milliseconds(99_500))
    }
}
