import Apus
import ApusTesting
import Testing

@Suite struct WaitTests {
    @Test(arguments: [
        ("", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
        ("abc", "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"),
        (
            "abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq",
            "248d6a61d20638b8e5c026930c3e6039a33ce45964ff2167f6ecedd419db06c1"
        ),
    ]) func digestMatchesTheStandard(text: String, digest: String) {
        #expect(PortableSHA256.hexDigest(of: text) == digest)
    }

    @Test func waitAfterATimeoutWaitsAgain() async throws {
        let run = try await JobRun { context, _ in
            let early = try await context.wait(forSignal: "paid", as: Int.self, atMost: .seconds(60))
            return "\(early ?? 0) \(try await context.wait(forSignal: "paid", as: Int.self) ?? -1)"
        }
        await run.cluster.advance(by: .seconds(3600))
        await #expect(throws: WaitTimedOut.self) { try await run.task.result() }
        try await run.cluster.client.signal("paid", 12)
        #expect(try await run.task.result() == "12 12")
    }

    @Test(arguments: ["7", #"{"a":1}"#]) func eachWaitInALoopTakesItsTimeAndKeepsTheCheckpoint(saved: String)
        async throws
    {
        let run = try await JobRun { context, _ in
            if context.attempt == 1 { try await context.save(RawJSON(saved)) }
            for _ in 0..<3 { _ = try await context.wait(forSignal: "paid", atMost: .seconds(60)) }
            return "\(try context.saved(RawJSON.self) ?? .null)"
        }
        await run.cluster.advance(by: .seconds(179))
        await #expect(throws: WaitTimedOut.self) { try await run.task.result() }
        await run.cluster.advance(by: .seconds(1))
        #expect(try await run.task.result() == saved)
    }

    @Test func waitInsideAStepKeepsItsOutcomeAndDoesNotCountLater() async throws {
        let run = try await JobRun { context, effects in
            let first = try await context.step("first") {
                try await context.wait(forSignal: "paid", as: Int.self, atMost: .seconds(60))
            }
            let second = try await context.wait(forSignal: "paid", as: Int.self, atMost: .seconds(60))
            _ = try await context.wait(forSignal: "paid", as: Int.self, atMost: .seconds(60))
            effects.record("three waits are over")
            try await context.sleep("pause", for: .seconds(1))
            let third = try await context.wait(forSignal: "paid", as: Int.self)
            return "\([first, second == nil ? nil : 0, third].map { $0 ?? -1 })"
        }
        await run.cluster.advance(by: .seconds(179))
        #expect(run.effects.all.isEmpty)
        await run.cluster.advance(by: .seconds(1))
        #expect(run.effects.all.count == 1)
        await run.cluster.advance(by: .seconds(3600))
        try await run.cluster.client.signal("paid", 12)
        #expect(try await run.task.result() == "[-1, 0, 12]")
    }

    /// The released way to see which of several signals has arrived.
    @Test func firstCallAfterLaterReportsAndSecondCallWaits() async throws {
        let run = try await JobRun { context, effects in
            if context.attempt == 1 { throw Later(signals: ["paid", "shipped"], isAny: true) }
            effects.record("\(try await context.wait(forSignal: "shipped", as: Int.self) ?? -1)")
            return "\(try await context.wait(forSignal: "shipped", as: Int.self) ?? -1)"
        }
        try await run.cluster.client.signal("paid")
        await run.cluster.run()
        #expect(run.effects.all == ["-1"])
        try await run.cluster.client.signal("shipped", 3)
        #expect(try await run.task.result() == "3")
    }

    /// A worker of version 1.3 would not understand wait counts.
    @Test func singleWaitLeavesTheCheckpointAlone() async throws {
        let waiting = handlers { "\(try await $0.wait(forSignal: "paid", as: Int.self, atMost: .seconds(5)) ?? 0)" }
        let outcome = try await ScriptedNode().run(waiting, #""checkpoint": 7"#)[0]
        #expect(outcome["wait"]?.description == #"{"any":false,"seconds":5,"signals":["paid"],"tasks":[]}"#)
    }
}
