import Testing

@testable import ApusTaskHandlers

@Suite struct HandlerMemoryTests {
    /// A cancelled flag makes a job throw where it would wait.
    @Test(arguments: [(60, 40, true), (60, 41, false), (500, 1, false)]) func aJobWaitsUnlessItFitsBesideTheOthers(
        first: Int, second: Int, fits: Bool
    ) throws {
        let (memory, cancelled) = (HandlerMemory(budget: 100), CancellationFlag())
        cancelled.cancel()
        let hasRun = try memory.withReservation(ofBytes: first, CancellationFlag()) {
            (try? memory.withReservation(ofBytes: second, cancelled) { true }) ?? false
        }
        #expect(hasRun == fits)
        #expect(try memory.withReservation(ofBytes: 500, cancelled) { true }, "both jobs have released their memory")
    }
}
