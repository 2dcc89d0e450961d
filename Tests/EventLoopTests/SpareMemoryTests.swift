import Testing

@testable import ApusEventLoop

@Suite struct SpareMemoryTests {
    /// Processor time of each ten seconds, in milliseconds.
    @Test func memoryIsGivenBackOnceAfterEachTimeOfWork() {
        var watch = MemoryTrimmer.IdleDetector()
        var time = 0
        let shares = [100, 100, 9000, 9000, 1000, 100, 100, 100, 3000, 100, 400, 1900, 100]
        let turns = shares.map { milliseconds in
            time += milliseconds * 1000
            return watch.becameIdle(cpuMicroseconds: time)
        }
        #expect(turns.indices.filter { turns[$0] } == [5, 9])
    }
}
