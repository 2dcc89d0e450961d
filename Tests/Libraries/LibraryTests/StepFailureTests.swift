import Apus
import ApusTesting
import Testing

/// A handler that catches the error of a step takes the same branch in every attempt.
@Suite struct StepFailureTests {
    struct Declined: Error, Codable, Equatable { var code = 51 }
    struct Several: Error { var errors: [any Error] }
    struct Timeout: Error {}

    @Test(arguments: [true, false]) func caughtErrorIsReplayed(isListed: Bool) async throws {
        let run = try await JobRun { context, effects in
            let charge: @Sendable () async throws -> Void = { if effects.record("card") == 1 { throw Declined() } }
            var caught = "nothing"
            do {
                if isListed {
                    try await context.step("card", throwing: Declined.self) { try await charge() }
                } else {
                    try await context.step("card") { try await charge() }
                }
            } catch {
                caught = (error as? Declined).map { "code \($0.code)" } ?? (error as? StepFailed)?.type ?? "other"
                try await context.step("invoice") { _ = effects.record("invoice") }
            }
            if effects.record("saw \(caught)") == 1 { throw Outage() }
            return caught
        }
        let caught = isListed ? "code 51" : "Declined"
        #expect(try await run.task.result() == caught)
        #expect(run.effects.all == ["card", "invoice", "saw \(caught)", "saw \(caught)"])
    }

    @Test func failureIsDurableBeforeTheFallbackStarts() async throws {
        let node = ScriptedNode()
        let outcome = try await node.run(
            handlers { context in
                try? await context.step("card") { throw Declined() }
                return try await context.step("invoice") { node.bodies.joined() }
            }, "")[0]
        #expect(
            outcome["result"]?.string?.contains(#""apus:failures":{"card":{"exception":{"args":["Declined(code: 51)"]"#)
                == true)
    }

    enum Ending: CaseIterable { case uncaught, rethrownAfterCleanup, wrappedAfterCleanup, later, otherError }

    @Test(arguments: Ending.allCases) func stepRunsAgainIfItsErrorEndsTheAttempt(ending: Ending) async throws {
        let run = try await JobRun(maxRetries: 1) { context, effects in
            do {
                return try await context.step("card", throwing: Declined.self) {
                    if effects.record("card") == 1 { throw Declined() }
                    return "paid"
                }
            } catch let error where ending != .uncaught {
                if ending == .later { throw Later(.zero) }
                if ending == .otherError { throw Outage() }
                try await context.step("cleanup") {}
                throw ending == .wrappedAfterCleanup ? Several(errors: [error]) : error
            }
        }
        #expect(try await run.task.result() == "paid")
    }

    @Test func errorsOfApusKeepTheirMeaningAndIsFinalSeesTheOriginal() async throws {
        let errors: [any Error] = [PermanentError("no"), Fatal(), RetryAfter(.seconds(500))]
        var types: [[String]] = []
        for error in errors {
            let run = try await JobRun { context, _ in
                try await context.step("outer") { try await context.step("inner") { () -> String in throw error } }
            }
            await run.cluster.advance(by: .seconds(500))
            types.append(await run.failureTypes)
        }
        #expect(types == [["permanent"], ["Fatal"], ["retry_after", "retry_after"]])
    }

    @Test func oneRetryRepeatsAllFailedMembersOfAFanOut() async throws {
        let run = try await JobRun(maxRetries: 1) { context, effects in
            let errors = await withTaskGroup(of: (any Error)?.self) { group in
                for index in 0..<8 {
                    group.addTask {
                        do {
                            try await context.step("send \(index)", throwing: Declined.self) {
                                if effects.record("\(index)") == 1, index > 0 { throw Declined() }
                            }
                            return nil
                        } catch { return error }
                    }
                }
                return await group.compactMap { $0 }.reduce(into: []) { $0.append($1) }
            }
            try await context.step("report \(context.attempt)") {}
            guard errors.isEmpty else { throw Several(errors: errors) }
            return "sent"
        }
        #expect(try await run.task.result() == "sent")
        #expect(run.effects.all.count == 15)
    }

    /// Each member starts a moment after the one before it has failed. A busy machine can stretch that moment.
    @Test func membersThatFailAtOnceAreNotFallbacksOfEachOther() async throws {
        var hasOneRetrySufficed = false
        for _ in 0..<50 where !hasOneRetrySufficed {
            let run = try await JobRun(maxRetries: 1) { context, effects in
                try await withThrowingTaskGroup { group in
                    for index in 0..<4 {
                        group.addTask {
                            while index > 0, !effects.all.contains("\(index - 1)") { await Task.yield() }
                            try await Task.sleep(for: .milliseconds(1))
                            try await context.step("send \(index)") {
                                if effects.record("\(index)") == 1 { throw Outage() }
                            }
                        }
                    }
                    try await group.waitForAll()
                }
                return "sent"
            }
            hasOneRetrySufficed = await run.failureTypes.count == 1
        }
        #expect(hasOneRetrySufficed)
    }

    @Test func stepThatATimeoutCancelledIsNotCalledAgain() async throws {
        let run = try await JobRun { context, effects in
            let (started, start) = AsyncStream<Void>.makeStream()
            do {
                try await withThrowingTaskGroup { group in
                    group.addTask {
                        try await context.step("card") {
                            start.finish()
                            if effects.record("card") == 1 { try await Task.sleep(for: .seconds(600)) }
                        }
                    }
                    group.addTask {
                        if context.attempt == 1 { for await _ in started {} }
                        try await Task.sleep(for: .milliseconds(20))
                        throw Timeout()
                    }
                    try await group.next()
                    group.cancelAll()
                }
            } catch is Timeout {
                try await context.step("invoice") { _ = effects.record("invoice") }
                if context.attempt == 1 { throw Outage() }
                return "invoiced"
            }
            return "charged"
        }
        #expect(try await run.task.result() == "invoiced")
        #expect(run.effects.all == ["card", "invoice"])
    }

    @Test func exceptionOfAPythonWorkerIsReplayedAndKept() async throws {
        let failure =
            #"{"exception": {"classes": ["shop:Declined", "builtins:Exception"], "args": ["no funds"]}, "followed_by": 2}"#
        let node = ScriptedNode()
        let outcome = try await node.run(
            handlers { try await $0.step("card") { "charged again" } },
            #""checkpoint": {"apus:steps": {}, "apus:failures": {"card": \#(failure)}}"#)[0]
        #expect(
            outcome["error"]?["type"]?.string == "Declined"
                && outcome["error"]?["message"]?.string == "step \"card\": no funds")
        #expect(node.bodies.isEmpty)
    }

    @Test func longErrorIsShortenedIfFilesAreForbidden() async throws {
        let node = ScriptedNode { request in
            guard request.path.hasPrefix("/api/leases") else { throw Refused(status: 403, detail: "restricted") }
            return "{}"
        }
        let outcome = try await node.run(
            handlers { context in
                try? await context.step("card") { throw PermanentError(String(repeating: "x", count: 5000)) }
                return try await context.step("invoice") { "invoiced" }
            }, "")[0]
        #expect(outcome["result"]?.string == "invoiced")
        #expect(node.bodies.last.map { $0.contains("x ... x") && $0.utf8.count < 1000 } == true)
    }
}
