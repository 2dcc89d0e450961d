import ApusTesting
import Foundation
import Testing

@testable import Apus

@Suite struct StepTests {
    @Test func retryAndSleepRepeatNoCompletedStep() async throws {
        let run = try await JobRun(maxRetries: 1) { context, effects in
            let account = try await context.step("create") { effects.record("create") + 6 }
            try await context.sleep("trial", for: .seconds(400 * 86_400))
            try await context.step("remind") { if effects.record("remind") == 1 { throw Outage() } }
            return "\(account)"
        }
        await run.cluster.advance(by: .seconds(400 * 86_400) - .milliseconds(1))
        #expect(run.effects.all == ["create"])
        await run.cluster.advance(by: .milliseconds(1))
        #expect(try await run.task.result() == "7")
        #expect(run.effects.all == ["create", "remind", "remind"])
        #expect(await run.failureTypes == ["Outage"])
    }

    @Test func timelineDistinguishesStepsFromSleeps() async throws {
        let sleeping = handlers { context in
            _ = try await context.step("count") { 1_799_769_584_596 }
            try? await context.step("card") { () -> Void in throw Outage() }
            try await context.sleep("trial", for: .seconds(60))
            return ""
        }
        let checkpoint = try #require(try await ScriptedNode().run(sleeping, "")[0]["wait"]?["checkpoint"])
        let times = try #require(checkpoint["apus:timeline"]).decode([String: [Int64]].self)
        #expect(times.mapValues(\.count) == ["count": 2, "card": 2, "trial": 1])
        let end = try #require(checkpoint["apus:steps"]?["trial"]).decode(Int64.self)
        #expect(times["trial"] == [end - 60_000])
    }

    @Test func timelineDoesNotFailAWorkerThatCannotStoreFiles() async throws {
        let uploads = Effects()
        let node = ScriptedNode { request in
            guard request.path.hasPrefix("/api/files") else { return #"{"recorded": true}"# }
            uploads.record("upload")
            throw Refused(status: 403, detail: "restricted")
        }
        let many = handlers { context in
            for number in 1...120 { _ = try await context.step("step \(number)") { 1 } }
            return "done"
        }
        #expect(try await node.run(many, "")[0]["result"]?.string == "done")
        #expect(uploads.all.count == 1)
    }

    @Test func stepKeyNamesTheTaskAndTheInnermostStep() async throws {
        let run = try await JobRun { context, _ in
            try await context.step("outer") {
                try await context.step("inner") { context.stepKey } + " " + context.stepKey
            }
        }
        #expect(try await run.task.result() == "\(run.task.id)/inner \(run.task.id)/outer")
    }

    @Test func swallowedSleepStillSuspendsAndStartsNoStep() async throws {
        let run = try await JobRun { context, effects in
            try? await context.sleep("pause", for: .seconds(60))
            try? await context.step("after") { _ = effects.record("after") }
            return "done"
        }
        await #expect(throws: WaitTimedOut.self) { try await run.task.result() }
        #expect(run.effects.all.isEmpty)
        await run.cluster.advance(by: .seconds(60))
        #expect(try await run.task.result() == "done")
        #expect(run.effects.all == ["after"])
    }

    @Test func sleepWaitsForRunningStepsAndTheEarliestSleepWakes() async throws {
        let run = try await JobRun { context, effects in
            try await withThrowingTaskGroup { group in
                let started = AsyncStream<Void>.makeStream()
                group.addTask {
                    defer { started.continuation.finish() }
                    try await context.step("slow") {
                        started.continuation.finish()
                        try await Task.sleep(for: .milliseconds(100))
                        effects.record("slow")
                    }
                }
                for await _ in started.stream {}
                for seconds in [10, 20] {
                    group.addTask {
                        try await context.sleep("sleep \(seconds)", for: .seconds(seconds))
                        try await context.step("after \(seconds)") { _ = effects.record("after \(seconds)") }
                    }
                }
                for try await _ in group {}
            }
            return "done"
        }
        #expect(run.effects.all == ["slow"])
        await run.cluster.advance(by: .seconds(40))
        #expect(run.effects.all.sorted() == ["after 10", "after 20", "slow"])
    }

    @Test func largeResultsMoveToFiles() async throws {
        let run = try await JobRun { context, effects in
            var total = 0
            for index in 0..<20 {
                total += try await context.step("page \(index)") {
                    String(repeating: "x", count: 1000 * effects.record("\(index)"))
                }.count
                if index % 7 == 6 { try await context.sleep("pause \(index)", for: .seconds(90 * 86_400)) }
            }
            return "\(total)"
        }
        await run.cluster.advance(by: .seconds(180 * 86_400))
        #expect(try await run.task.result() == "20000")
        #expect(run.effects.all.count == 20)
    }

    @Test(arguments: [(8 << 20, []), ((8 << 20) + 1, ["invalid_step_result"])]) func resultSizeIsLimited(
        bytes: Int, failures: [String]
    ) async throws {
        let run = try await JobRun { context, _ in
            try await context.step("large") { String(repeating: "x", count: bytes - 2) }
            return "done"
        }
        #expect(await run.failureTypes == failures)
    }

    @Test(arguments: [(0, false), (1, true), (200, true), (201, false)]) func nameLengthIsLimited(
        length: Int, isValid: Bool
    ) async throws {
        let run = try await JobRun(maxRetries: 0) { context, _ in
            try await context.step(String(repeating: "é", count: length)) { "done" }
        }
        #expect(await run.failureTypes == (isValid ? [] : ["invalid_step"]))
    }

    @Test func nameInsideAReplayedStepCannotBeReused() async throws {
        let run = try await JobRun(maxRetries: 0) { context, _ in
            try await context.step("outer") { try await context.step("mail") {} }
            try await context.sleep("pause", for: .seconds(1))
            return try await context.step("mail") { "sent" }
        }
        await run.cluster.advance(by: .seconds(1))
        #expect(await run.cluster.failures.first?.message.contains("\"mail\" is used twice") == true)
    }

    @Test(arguments: [true, false]) func stepsAndSaveExcludeEachOther(savesFirst: Bool) async throws {
        let run = try await JobRun(maxRetries: 0) { context, _ in
            if savesFirst { try await context.save(1) }
            try await context.step("step") {}
            try await context.save(2)
            return "done"
        }
        #expect(await run.failureTypes == ["invalid_step"])
    }

    @Test func savedResultOfAnotherTypeIsRetryable() async throws {
        let outcome = try await ScriptedNode().run(
            handlers { try await $0.step("a") { "new" } }, #""checkpoint": {"apus:steps": {"a": 1}}"#)[0]
        #expect(
            outcome["error"]?["type"]?.string == "invalid_step_result"
                && outcome["error"]?["retryable"]?.description == "true")
    }

    @Test(arguments: [
        (#""delivery": "at_least_once""#, "wait"), (#""delivery": "at_most_once""#, "result"), ("", "result"),
    ])
    func stoppingWorkerHandsOverBetweenStepsIfThatIsSafe(delivery: String, kind: String) async throws {
        let outcome = try await ScriptedNode().run(
            handlers { try await $0.step("a") { "done" } }, isStopping: true, delivery)[0]
        #expect(outcome[kind] != nil, "\(outcome)")
    }

    @Test func stoppingWorkerFinishesARunningStepAndStartsNoOther() async throws {
        let effects = Effects()
        let concurrent = handlers { context in
            let (started, start) = AsyncStream<Void>.makeStream()
            async let slow = context.step("slow") {
                context.stopFlag.set()
                start.finish()
                try await Task.sleep(for: .milliseconds(50))
                return effects.record("slow")
            }
            for await _ in started {}
            return "\(try await context.step("next") { effects.record("next") } + slow)"
        }
        let outcome = try await ScriptedNode().run(concurrent, #""delivery": "at_least_once""#)[0]
        #expect(outcome["wait"] != nil && effects.all == ["slow"], "\(outcome)")
    }

    @Test(arguments: [(403, "step_storage_refused", false), (404, "steps_lost", false)])
    func storageErrorsHaveTheirOwnTypes(status: Int, type: String, isRetryable: Bool) async throws {
        let node = ScriptedNode { _ in throw Refused(status: status, detail: "no") }
        let checkpoint = #""checkpoint": {"apus:steps": {}, "apus:file": {"id": "f", "expires": 253402300799}}"#
        let outcome = try await node.run(handlers { try await $0.step("a") { "done" } }, checkpoint)[0]
        #expect(
            outcome["error"]?["type"]?.string == type && outcome["error"]?["retryable"]?.description == "\(isRetryable)"
        )
    }

    /// A node of version 1.3 stores a file that expires, and reports no task for it.
    @Test func expiringFilesAreRenewedBeforeALongSleep() async throws {
        let node = ScriptedNode {
            $0.method == "GET" ? #"{"steps": {"a": "old"}, "previous": null}"# : #"{"id": "renewed"}"#
        }
        let expires = Int(Date().timeIntervalSince1970) + 29 * 86_400
        let sleeping = handlers { context in
            try await context.sleep("long", for: .seconds(100 * 86_400))
            return "done"
        }
        let outcome = try await node.run(
            sleeping, #""checkpoint": {"apus:steps": {}, "apus:file": {"id": "f", "expires": \#(expires)}}"#)[0]
        let file = try #require(outcome["wait"]?["checkpoint"]?["apus:file"])
        #expect(file["id"]?.string == "renewed")
        #expect(try file["expires"]?.decode(Int.self) ?? 0 > expires + 100 * 86_400)
        #expect(node.bodies.contains { $0.contains(#""a":"old""#) && $0.contains(#""long":"#) })
    }
}
