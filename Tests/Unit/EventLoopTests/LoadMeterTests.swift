import ApusPrimitives
import Testing

@testable import ApusEventLoop

@Suite struct LoadMeterTests {
    @Test func theLoadFollowsTheBusyShareAndIgnoresOneLongTurn() {
        var meter = LoadMeter()
        var (now, busyTime) = (Instant.zero, Instant.zero)
        func run(milliseconds: Int, busyPercent: Int) {
            for _ in 0..<milliseconds {
                now += .milliseconds(1)
                busyTime += .microseconds(10 * busyPercent)
                meter.recordSample(busyTime: busyTime, at: now)
            }
        }
        run(milliseconds: 1000, busyPercent: 70)
        #expect(abs(meter.load - 0.7) < 0.01)
        run(milliseconds: 1000, busyPercent: 0)
        run(milliseconds: 20, busyPercent: 100)
        #expect(meter.load > 0.1 && meter.load < 0.2)
    }

    @Test func aSpinningThreadIsBusyWhetherOrNotItGetsACPU() {
        var meter = LoadMeter()
        let deadline = LoopClock.boottime() + .seconds(20)
        while meter.load < 0.5, LoopClock.boottime() < deadline { meter.sampleIfDue(at: LoopClock.boottime()) }
        #expect(meter.load >= 0.5)
    }
}
