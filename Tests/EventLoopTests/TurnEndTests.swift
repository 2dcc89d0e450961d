import ApusEventLoop
import Testing

struct TurnEndTests {
    @Test func phasesComeInTheirOrderWhateverOrderTheyWereAskedIn() async throws {
        try await withLoop { loop in
            let ran = Record<TurnPhase>()
            loop.execute {
                for phase in TurnPhase.allCases.reversed() { loop.execute(in: phase) { ran.append(phase) } }
            }
            let phases = try await ran.wait(count: 4)
            #expect(phases == [.decide, .dispatch, .send, .write])
        }
    }

    /// Nil: the work is ordinary jobs.
    @Test(arguments: [nil, TurnPhase.decide, .dispatch]) func workWithoutAnEndHoldsUpNoWrite(_ phase: TurnPhase?)
        async throws
    {
        try await withLoop { loop in
            let writes = Record<Bool>()
            @Sendable func work() {
                guard writes.values.isEmpty, !loop.isShuttingDown else { return }
                if let phase { loop.execute(in: phase, work) } else { loop.execute(work) }
            }
            loop.execute {
                loop.execute(in: .write) { writes.append(true) }
                work()
            }
            try await writes.wait(count: 1)
        }
    }

    @Test func whatIsAskedForDuringAShutdownRuns() async throws {
        let writes = Record<Bool>()
        try await withLoop { loop in
            _ = try await loop.run { loop.addShutdownHook { loop.execute(in: .write) { writes.append(true) } } }
        }
        #expect(writes.values == [true])
    }
}
