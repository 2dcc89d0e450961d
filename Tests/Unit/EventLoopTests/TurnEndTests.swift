import ApusEventLoop
import ApusValueCollector
import Testing

struct TurnEndTests {
    @Test func phasesRunInFixedOrderRegardlessOfSubmissionOrder() async throws {
        try await withLoop { loop in
            let ran = ValueCollector<TurnPhase>()
            loop.execute {
                for phase in TurnPhase.allCases.reversed() { loop.execute(in: phase) { ran.append(phase) } }
            }
            let phases = try await ran.wait(count: 4)
            #expect(phases == [.decide, .dispatch, .send, .write])
        }
    }

    /// A nil phase submits the work as ordinary jobs.
    @Test(arguments: [nil, TurnPhase.decide, .dispatch]) func endlessWorkDoesNotStarveWritePhase(_ phase: TurnPhase?)
        async throws
    {
        try await withLoop { loop in
            let writes = ValueCollector<Bool>()
            @Sendable func resubmitWork() {
                guard writes.values.isEmpty, !loop.isShuttingDown else { return }
                if let phase { loop.execute(in: phase, resubmitWork) } else { loop.execute(resubmitWork) }
            }
            loop.execute {
                loop.execute(in: .write) { writes.append(true) }
                resubmitWork()
            }
            try await writes.wait(count: 1)
        }
    }

    @Test func phaseJobSubmittedDuringShutdownRuns() async throws {
        let writes = ValueCollector<Bool>()
        try await withLoop { loop in
            _ = try await loop.run { loop.addShutdownHook { loop.execute(in: .write) { writes.append(true) } } }
        }
        #expect(writes.values == [true])
    }
}
