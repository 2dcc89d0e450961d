import Apus
import ApusAPIModel
import ApusAPIReports
import ApusMutator
import Foundation
import Synchronization
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// The Swift client against real nodes.
    @Suite(.secondTier) struct SwiftClients {
        struct Photo: TaskParameters {
            static let taskType = "photo"
            struct Output: Codable, Equatable { var seenAt: Date }
            var takenAt: Date
        }

        struct Row: TaskParameters {
            static let taskType = "row"
            static let options = TaskOptions(
                delay: 1, maxRetries: 2, retry: .exponential(base: 2, max: 600), idempotencyWindow: 60)
            typealias Output = Int
            var number: Int
        }

        /// Starts a worker, waits until the cluster knows its task types, and runs `body`.
        private func withWorker(
            _ cluster: LocalCluster, _ handlers: Handlers, _ body: (Client) async throws -> Void
        ) async throws {
            let worker = Worker(cluster.nodes[0].url, handlers: handlers)
            let running = Task { try await worker.run() }
            defer { running.cancel() }
            let client = Client(cluster.nodes[1].url)
            try await cluster.waitUntil("the worker is registered") {
                let types = String(decoding: try await client.call("GET", "/api/task-types"), as: UTF8.self)
                return handlers.taskTypes.allSatisfy { types.contains("\"\($0)\"") }
            }
            try await body(client)
            running.cancel()
            try await running.value
        }

        /// Other languages write and read dates as RFC 3339 text.
        @Test func dateFromPythonRoundTripsThroughSwiftHandler() async throws {
            var handlers = Handlers()
            handlers.add(Photo.self) { task, _ in Photo.Output(seenAt: task.takenAt + 0.25) }
            let program = """
                import datetime, sys, apus
                client = apus.Client(sys.argv[1])
                taken = datetime.datetime(2026, 12, 23, 9, 28, 17, 123456, datetime.timezone(datetime.timedelta(hours=1)))
                result = client.result(client.submit("photo", {"takenAt": taken.isoformat()}))
                seen = datetime.datetime.fromisoformat(result["seenAt"].replace("Z", "+00:00"))
                assert seen == taken + datetime.timedelta(seconds=0.25), result
                """
            try await LocalCluster.run { cluster in
                try await withWorker(cluster, handlers) { client in
                    let supervisor = try Supervisor()
                    let python = try launchDetached(
                        executable: "/bin/sh",
                        arguments: [
                            "-c", "cd \"$0\" && exec python3 -B -c \"$1\" \"$2\"",
                            Manual.project.path
                                + "/Sources/Clients/python", program, cluster.nodes[2].url,
                        ],
                        environment: Binary.environment, logPath: supervisor.directory + "/log")
                    try supervisor.adopt(python)
                    let code = try await exitCode(of: python, within: .seconds(30))
                    #expect(code == 0, "\(logExcerpt(of: supervisor.directory + "/log", lineCount: 5))")
                    try await supervisor.tearDown()
                    // The same handler also works with a Swift client.
                    let date = Date(timeIntervalSinceReferenceDate: 819_707_297.5)
                    #expect(try await client.submit(Photo(takenAt: date)).result().seenAt == date + 0.25)
                }
            }
        }

        /// A long-running handler saves a checkpoint and stops as soon as its worker begins to shut down.
        @Test func taskResumesFromCheckpointOnNextWorker() async throws {
            let hasStarted = Mutex(false)
            var handlers = Handlers()
            handlers.add(Row.self) { task, context in
                if let saved = try context.saved(Int.self) { return saved + 1 }
                hasStarted.withLock { $0 = true }
                while !context.isStopping { try await Task.sleep(for: .milliseconds(10)) }
                try await context.save(task.number)
                throw CancellationError()
            }
            try await LocalCluster.run { [handlers] cluster in
                var task: TaskHandle<Row>?
                try await withWorker(cluster, handlers) { client in
                    task = try await client.submit(Row(number: 40), options: TaskOptions(delay: 0))
                    try await cluster.waitUntil("the task is running") { hasStarted.withLock { $0 } }
                }
                try await withWorker(cluster, handlers) { _ in
                    let result = try await task?.result()
                    #expect(result == 41)
                }
            }
        }

        @Test func schedulesAreSetAndRemoved() async throws {
            var handlers = Handlers()
            handlers.add(Row.self) { task, _ in task.number }
            try await LocalCluster.run { cluster in
                try await withWorker(cluster, handlers) { client in
                    let times = Client.Schedule.Times.cron("0 3 * * *", in: "Europe/Zurich")
                    let created = try await client.schedule("nightly", times, Row(number: 1), jitter: .seconds(2))
                    #expect(created.times == times && created.taskType == "row" && !created.isPaused)
                    #expect(created.next.first.map { $0 > Date() } == true && created.problem == nil)
                    // Programs set their schedules on every startup. Doing so must neither change the version nor
                    // resume a paused schedule.
                    let version = try await version(of: "nightly", client)
                    try await client.schedule("nightly", times, Row(number: 1), jitter: .seconds(2))
                    #expect(try await self.version(of: "nightly", client) == version)
                    try await client.schedule("nightly", times, Row(number: 1), isPaused: true)
                    #expect(try await client.schedule("nightly", times, Row(number: 2)).isPaused)
                    let every = try await client.schedule(
                        "tick", .every(.seconds(1.5)), Row(number: 3), options: TaskOptions(priority: 9),
                        overlap: .queue,
                        catchUp: .all)
                    #expect(every.times == .every(.seconds(1.5)))
                    #expect(try await client.schedules().map(\.name) == ["nightly", "tick"])
                    try await cluster.waitUntil("the schedule fires") {
                        let tasks = try await client.call("GET", "/api/tasks?schedule=tick&status=completed")
                        return String(decoding: tasks, as: UTF8.self).contains("\"priority\":9")
                    }
                    try await client.removeSchedule("tick")
                    try await client.removeSchedule("tick")
                    #expect(try await client.schedule("tick") == nil)
                    let error = await #expect(throws: Refused.self) {
                        try await client.schedule("odd", .cron("never"), Row(number: 1))
                    }
                    #expect(error?.detail.contains("/cron") == true)
                }
            }
        }

        private func version(of schedule: String, _ client: Client) async throws -> UInt64 {
            let response = try await client.call("GET", "/api/schedules/\(schedule)")
            return try JSONDecoder().decode(ScheduleDocument.self, from: response).version
        }

        /// Compares `TaskOptions` with the submission schema in `/openapi.json`.
        @Test func taskOptionsCoverEverySubmissionField() async throws {
            var handlers = Handlers()
            handlers.add(Row.self) { task, _ in task.number }
            try await LocalCluster.run { cluster in
                try await withWorker(cluster, handlers) { client in
                    let parent = try await client.submit(Row(number: 1), options: TaskOptions(delay: 0))
                    var options = TaskOptions(
                        queue: "rows", priority: 7, delay: 0.5, expiresIn: 600, maxRetries: 5, timeout: 60,
                        retry: .linear(base: 2, max: 60, jitter: 0), resultTTL: 3600, idempotencyKey: "row-1",
                        idempotencyWindow: 3600, orderingKey: "rows", fairnessKey: "ann", metadata: ["a": "b"],
                        submittedBy: "shop", dependsOn: [parent.id], onDependencyFailure: .run,
                        isAtMostOnce: false)
                    let task = try await client.submit(Row(number: 2), options: options)
                    let shown = try JSONDecoder().decode(
                        [String: AnyJSON].self, from: try await client.call("GET", "/api/tasks/\(task.id)"))
                    let sent = try JSONDecoder().decode([String: AnyJSON].self, from: JSONEncoder().encode(options))
                    for (name, value) in sent where shown[name] != nil && !["delay", "idempotency_key"].contains(name) {
                        #expect(try canonicalJSON(value) == canonicalJSON(shown[name] ?? .null), "\(name)")
                    }
                    #expect(try await task.result() == 2)
                    // These options were omitted above because they conflict with other options or need node settings.
                    options.runAt = Date()
                    options.expiresAt = Date()
                    options.callbackURL = "http://127.0.0.1:1"
                    options.isAtMostOnce = true
                    options.unique = .keep("row")
                    let names = try JSONDecoder().decode([String: AnyJSON].self, from: JSONEncoder().encode(options))
                        .keys
                    let page = try await client.call("GET", "/openapi.json")
                    let schemas = try JSONDecoder().decode(OpenAPI.self, from: page).components.schemas
                    let known = try #require(schemas["Submission"]?.properties?.keys)
                    #expect(Set(known).subtracting(names) == ["task_type", "name", "type", "payload", "data"])
                    let atTime = try await client.submit(
                        Row(number: 4), options: TaskOptions(runAt: Date() + 0.2, expiresAt: Date() + 600))
                    #expect(try await atTime.result() == 4)
                }
            }
        }

        private func canonicalJSON(_ value: AnyJSON) throws -> String {
            let encoder = JSONEncoder()
            encoder.outputFormatting = .sortedKeys
            return String(decoding: try encoder.encode(value), as: UTF8.self)
        }

        private struct OpenAPI: Decodable {
            struct Schema: Decodable { var properties: [String: AnyJSON]? }
            struct Components: Decodable { var schemas: [String: Schema] }
            var components: Components
        }

        @Test func chunkHandlerProcessesTasksInBatches() async throws {
            let calls = Mutex<[Int]>([])
            var handlers = Handlers()
            handlers.add(chunksOf: 200, within: .milliseconds(200), Row.self) { tasks, _ in
                calls.withLock { $0.append(tasks.count) }
                return tasks.map(\.number)
            }
            handlers.add(Photo.self) { task, _ in Photo.Output(seenAt: task.takenAt) }
            try await LocalCluster.run { cluster in
                try await withWorker(cluster, handlers) { client in
                    let rows = (0..<1000).map { Row(number: $0) }
                    let tasks = try await client.submit(contentsOf: rows, options: TaskOptions(delay: 0))
                    for (index, task) in tasks.enumerated() where index % 99 == 0 {
                        #expect(try await task.result() == index)
                    }
                    #expect(try await client.submit(Photo(takenAt: .distantPast)).result().seenAt == .distantPast)
                    try await cluster.waitUntil("all tasks have finished") {
                        calls.withLock { $0.reduce(0, +) } >= rows.count
                    }
                    reportMeasurement("\(rows.count) tasks in \(calls.withLock { $0 })")
                    #expect(calls.withLock { $0.count } < rows.count / 5)
                    // This exceeds the limit of tasks per request.
                    let many = try await client.submit(
                        contentsOf: (0..<10_001).map { Row(number: $0) }, options: TaskOptions(delay: 3600))
                    #expect(Set(many.map(\.id)).count == 10_001)
                }
            }
        }
    }
}
