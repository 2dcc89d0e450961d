import Apus
import ApusMutator
import ApusTesting
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    /// Middleware, chunk handlers, timing and schedules with an in-memory cluster.
    @Suite(.secondTier) struct SwiftHandlers {
        struct Insert: TaskParameters {
            static let taskType = "insert"
            static let options = TaskOptions(maxRetries: 1, retry: .fixed(10))
            static func isFinal(_ error: any Error) -> Bool { error is Duplicate }
            typealias Output = Int
            var row: Int
        }

        struct Note: TaskParameters {
            static let taskType = "note"
            static let options = TaskOptions(delay: 5, maxRetries: 3, retry: .exponential(base: 2, max: 5))
            var text = ""
        }

        struct Duplicate: Error {}
        struct Unavailable: Error {}

        @Test func middlewareWrapsEveryAttempt() async throws {
            let steps = Mutex<[String]>([])
            let record: @Sendable (String) -> Void = { step in steps.withLock { $0.append(step) } }
            var handlers = Handlers()
            handlers.use { task, context, next in
                record("outer \(context.attempt)")
                do { return try await next(task, context) } catch {
                    record("outer saw \(error)")
                    throw error
                }
            }
            handlers.add(Insert.self) { task, _ in
                record("handler \(task.row)")
                if task.row < 0 { throw Duplicate() }
                return task.row
            }
            // Middleware also wraps handlers that were added earlier, and can replace their input.
            handlers.use { task, context, next in
                guard let insert = task as? Insert, insert.row == 7 else { return try await next(task, context) }
                let result = try await next(Insert(row: 8), context)
                return (result as? Int ?? 0) + 1
            }
            let cluster = TestCluster(handlers)
            #expect(try await cluster.client.submit(Insert(row: 7)).result() == 9)
            #expect(steps.withLock { $0 } == ["outer 1", "handler 8"])
            // The task is not retried, because `Insert.isFinal` marks the error as final.
            let failed = try await cluster.client.submit(Insert(row: -1))
            await #expect(throws: TaskFailed.self) { try await failed.result() }
            #expect(steps.withLock { $0.suffix(3) } == ["outer 1", "handler -1", "outer saw Duplicate()"])
            #expect(await cluster.failures.map(\.attempt) == [1])
        }

        @Test func chunkHandlerReceivesTasksOfOneTypeTogether() async throws {
            let calls = Mutex<[[Int]]>([])
            var handlers = Handlers()
            handlers.add(chunksOf: 4, within: .seconds(3600), Insert.self) { tasks, context in
                #expect(context.tasks.count == tasks.count && context.deadline > .now)
                calls.withLock { $0.append(tasks.map(\.row)) }
                return tasks.map {
                    $0.row < 0 ? .failure($0.row == -1 ? Duplicate() : Unavailable()) : .success(2 * $0.row)
                }
            }
            let cluster = TestCluster(handlers)
            let tasks = try await cluster.client.submit(contentsOf: [1, 2, -1, -2, 5, 6].map(Insert.init))
            #expect(try await tasks[0].result() == 2)
            #expect(try await tasks[5].result() == 12)
            #expect(calls.withLock { $0 } == [[1, 2, -1, -2], [5, 6]])
            #expect(await cluster.failures.map(\.type) == ["Duplicate", "Unavailable"])
            await cluster.advance(by: .seconds(10))
            #expect(calls.withLock { $0.dropFirst(2) } == [[-2]])
        }

        /// This happens when the tasks are cancelled or their worker shuts down.
        @Test func cancellingAllTasksOfChunkCancelsHandler() async throws {
            let steps = Mutex<[String]>([])
            var handlers = Handlers()
            handlers.add(chunksOf: 2, within: .seconds(3600), Note.self) { tasks, _ in
                steps.withLock { $0.append("\(tasks.count) begin") }
                do { try await Task.sleep(for: .seconds(3600)) } catch {
                    steps.withLock { $0.append("\(error)") }
                    throw error
                }
            }
            func lease(_ id: Int) -> String {
                """
                {"lease": "\(id)", "task": {"id": "\(id)", "task_type": "note", "queue": "default", "attempt": 1, "token": "1",
                  "timeout": 60, "metadata": {}, "parents": [], "payload": {"text": ""}}}
                """
            }
            let cluster = TestCluster(handlers)
            // The third task is still waiting for its chunk to fill.
            let runs = [[1, 2], [3]].map { ids in
                Task { [handlers] in
                    let response = "{\"leases\": [\(ids.map(lease).joined(separator: ","))], \"stop\": []}"
                    return try await AttemptRunner(
                        handlers: handlers, client: Client(cluster: cluster), logger: .init(label: "test")
                    ).runTasks(in: Data(response.utf8))
                }
            }
            while steps.withLock({ $0.isEmpty }) { await Task.yield() }
            for run in runs { run.cancel() }
            for run in runs {
                #expect(
                    try await run.value.allSatisfy { String(decoding: $0, as: UTF8.self).contains("\"release\":true") })
            }
            while steps.withLock({ $0.count < 2 }) { await Task.yield() }
            #expect(steps.withLock { $0 } == ["2 begin", "CancellationError()"])
        }

        @Test func chunkFailsIfHandlerThrowsOrReturnsWrongResultCount() async throws {
            struct Miscount: TaskParameters {
                static let taskType = "miscount"
                static let options = TaskOptions(maxRetries: 0)
                typealias Output = Int
            }
            var handlers = Handlers()
            handlers.add(chunksOf: 2, within: .zero, Note.self) { tasks, context in throw PermanentError("no") }
            handlers.add(chunksOf: 2, within: .zero, Miscount.self) { tasks, _ in [1, 2, 3] }
            let cluster = TestCluster(handlers)
            try await cluster.client.submit(contentsOf: [Note(), Note()], options: TaskOptions(delay: 0))
            try await cluster.client.submit(Miscount())
            await cluster.run()
            #expect(
                await cluster.failures.map(\.message) == ["no", "no", "the handler returned 3 results for 1 tasks"])
        }

        @Test func delayBackoffAndExpiryFollowTaskOptions() async throws {
            var handlers = Handlers()
            handlers.add(Note.self) { _, _ in throw Unavailable() }
            let cluster = TestCluster(handlers)
            let client = cluster.client
            let failed = try await client.submit(Note())
            await cluster.advance(by: .seconds(5 + 2 + 4 + 5 - 1))
            #expect(await cluster.failures.count == 3)
            await cluster.advance(by: .seconds(1))
            #expect(await cluster.failures.count == 4)
            await #expect(throws: TaskFailed.self) { try await failed.result() }
            // A `runAt` passed to `submit` overrides the type's default delay.
            try await client.submit(Note(), options: TaskOptions(runAt: Date() + 3600))
            let late = try await client.submit(Note(), options: TaskOptions(expiresIn: 6, dependsOn: []))
            await cluster.advance(by: .seconds(60))
            #expect(await cluster.failures.count == 5)
            let error = await #expect(throws: TaskFailed.self) { try await late.result() }
            #expect(error?.status == "expired")
            await cluster.advance(by: .seconds(3600))
            #expect(await cluster.failures.count == 9)
        }

        @Test func schedulesFireInMemory() async throws {
            var handlers = Handlers()
            handlers.add(Note.self) { _, _ in }
            let cluster = TestCluster(handlers)
            let client = cluster.client
            try await client.schedule("tick", .every(.seconds(60)), Note(text: "tick"))
            try await client.schedule("nightly", .cron("0 3 * * *", in: "Europe/Zurich"), Note(text: "night"))
            await cluster.advance(by: .seconds(59))
            #expect(try await cluster.submitted(Note.self).isEmpty)
            // Setting an identical schedule has no effect.
            try await client.schedule("tick", .every(.seconds(60)), Note(text: "tick"))
            await cluster.advance(by: .seconds(61))
            #expect(try await cluster.submitted(Note.self).map(\.text) == ["tick", "tick"])
            try await cluster.fire("nightly")
            #expect(try await cluster.submitted(Note.self).last?.text == "night")
            #expect(try await client.schedules().map(\.name) == ["nightly", "tick"])
            try await client.removeSchedule("tick")
            try await client.removeSchedule("tick")
            await cluster.advance(by: .seconds(600))
            #expect(try await cluster.submitted(Note.self).count == 3)
            await #expect(throws: Refused.self) { try await cluster.fire("tick") }
        }
    }
}
