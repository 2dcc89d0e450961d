import Testing

@testable import ApusEventLoop

@Suite struct MemoryTrimmerTests {
    /// Each input is the CPU time of one ten-second interval, in milliseconds.
    @Test func memoryIsTrimmedOnceAfterEachBusyPeriod() {
        var detector = MemoryTrimmer.IdleDetector()
        var time = 0
        let cpuMilliseconds = [100, 100, 9000, 9000, 1000, 100, 100, 100, 3000, 100, 400, 1900, 100]
        let becameIdle = cpuMilliseconds.map { milliseconds in
            time += milliseconds * 1000
            return detector.becameIdle(cpuMicroseconds: time)
        }
        #expect(becameIdle.indices.filter { becameIdle[$0] } == [5, 9])
    }
}
