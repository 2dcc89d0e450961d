import Apus
import ApusMutator
import Foundation
import InMemoryTracing
import Synchronization
import Testing
import Tracing

@testable import ApusClientCommands

extension ProcessTests {
    /// Swift workers and clients in the test process, against a cluster of real nodes.
    @Suite(.secondTier) struct SwiftWorkers {
        struct Halve: TaskParameters {
            static let taskType = "halve"
            static let formerTypes = ["divide"]
            typealias Output = Double
            var number: Double
        }

        struct Fail: TaskParameters {
            static let taskType = "refuse"
            static let options = TaskOptions(maxRetries: 2)
            var isFinal: Bool
        }

        struct Wait: TaskParameters {
            static let taskType = "wait"
            var seconds: Double
        }

        /// Runs until its worker begins to shut down.
        struct AwaitShutdown: TaskParameters { static let taskType = "await_shutdown" }

        /// Saves a checkpoint halfway, and finishes in the next attempt.
        struct Resume: TaskParameters {
            static let taskType = "share"
            struct Output: Codable, Equatable { var halves: [Double] }
        }

        /// Waits until `together` handlers have started, then returns `bytes` bytes.
        struct LargeOutput: TaskParameters {
            static let taskType = "grow"
            typealias Output = String
            var bytes: Int
            var together: Int
        }

        /// The address may come from `APUS_URL`, so an invalid value must throw instead of crashing the program.
        @Test(arguments: ["127.0.0.1:8000", " "]) func invalidAddressThrowsErrorWithExampleURL(address: String) async {
            let client = Client(address)
            let error = await #expect(throws: Refused.self) { try await client.call("GET", "/healthz") }
            #expect(error?.description.contains("http://127.0.0.1:8000") == true)
            let worker = Worker(address, handlers: Self.handlers)
            await #expect(throws: Refused.self) { try await worker.run() }
        }

        private static var handlers: Handlers {
            var handlers = Handlers()
            handlers.add(Halve.self) { task, context in
                #expect(context.attempt == 1 && context.taskType == "halve")
                return task.number / 2
            }
            handlers.add(Fail.self) { task, context in
                if task.isFinal { throw PermanentError("never") }
                throw RetryAfter(.milliseconds(20), "attempt \(context.attempt)")
            }
            handlers.add(Resume.self) { _, context in
                context.progress(.nan)
                context.progress(0.5, "half")
                guard let saved = try context.saved(Resume.Output.self) else {
                    try await context.save(Resume.Output(halves: [0.5]))
                    throw RetryAfter(.milliseconds(20))
                }
                return Resume.Output(halves: saved.halves + [1])
            }
            handlers.add(Wait.self) { task, _ in try await Task.sleep(for: .seconds(task.seconds)) }
            handlers.add(AwaitShutdown.self) { _, context in
                while !context.isStopping { try await Task.sleep(for: .milliseconds(10)) }
            }
            return handlers
        }

        /// Retries the submission until it succeeds. Nodes reject a task type until a worker has polled for it.
        private func submitOnceTypeIsKnown<Parameters: TaskParameters>(
            _ task: Parameters, to client: Client, _ cluster: LocalCluster
        ) async throws -> TaskHandle<Parameters> {
            var handle: TaskHandle<Parameters>?
            try await cluster.waitUntil("the type is known") {
                do { handle = try await client.submit(task) } catch is Refused { return false }
                return true
            }
            return try #require(handle)
        }

        @Test func typedTasksRoundTripBetweenClientAndWorker() async throws {
            try await LocalCluster.run { cluster in
                let urls = cluster.nodes.map(\.url)
                let worker = Worker(urls[0], urls[1], handlers: Self.handlers, slots: 2)
                let running = Task { try await worker.run() }
                let client = Client(urls[2], urls[0])
                let first = try await submitOnceTypeIsKnown(Halve(number: 5), to: client, cluster)
                #expect(try await first.result() == 2.5)
                for isFinal in [true, false] {
                    let failing = try await client.submit(Fail(isFinal: isFinal))
                    let error = await #expect(throws: TaskFailed.self) { try await failing.result() }
                    #expect(error?.failure?.type == (isFinal ? "permanent" : "retry_after"))
                    #expect(error?.failure?.message == (isFinal ? "never" : "attempt 3"))
                }
                #expect(try await client.submit(Resume()).result() == Resume.Output(halves: [0.5, 1]))
                // Submit more tasks than the worker has slots, and cancel one task while it runs.
                let long = try await client.submit(Wait(seconds: 60))
                var handles: [TaskHandle<Halve>] = []
                for number in 0..<20 { handles.append(try await client.submit(Halve(number: Double(number)))) }
                for (number, handle) in handles.enumerated() {
                    #expect(try await handle.result() == Double(number) / 2)
                }
                try await long.cancel()
                await #expect(throws: TaskFailed.self) { try await long.result(timeout: .seconds(10)) }
                await #expect(throws: StillOpen.self) {
                    try await client.submit(AwaitShutdown()).resultIfFinished()
                }
                // The worker finishes its running tasks before it returns.
                running.cancel()
                try await running.value
            }
        }

        /// The trace context must propagate from the client through a node to the worker.
        @Test func attemptSpanIsChildOfSubmissionSpan() async throws {
            try await LocalCluster.run { cluster in
                let tracer = TraceparentTracer()
                let urls = cluster.nodes.map(\.url)
                try await withTracer(tracer) {
                    let worker = Worker(urls[0], handlers: Self.handlers)
                    let running = Task { try await worker.run() }
                    let first = try await submitOnceTypeIsKnown(Halve(number: 5), to: Client(urls[1]), cluster)
                    #expect(try await first.result() == 2.5)
                    let failing = try await Client(urls[1]).submit(Fail(isFinal: true))
                    await #expect(throws: TaskFailed.self) { try await failing.result() }
                    running.cancel()
                    try await running.value
                    for (id, type, hasFailed) in [(first.id, "halve", false), (failing.id, "refuse", true)] {
                        let spans = tracer.spans.finishedSpans
                        let attempt = try #require(
                            spans.first { $0.attributes.get("messaging.message.id") == .string(id) })
                        let submission = try #require(spans.first { $0.spanID == attempt.parentSpanID })
                        #expect(submission.operationName == "submit \(type)" && submission.traceID == attempt.traceID)
                        #expect(attempt.operationName == "process \(type)")
                        #expect((attempt.status?.code == .error) == hasFailed)
                    }
                }
            }
        }

        /// The 12 results together exceed the request size limit, and the final result exceeds the limit on its own.
        @Test func simultaneousLargeResultsAreAllDelivered() async throws {
            try await LocalCluster.run { cluster in
                let startedCount = Mutex(0)
                var handlers = Handlers()
                handlers.add(LargeOutput.self) { task, _ in
                    startedCount.withLock { $0 += 1 }
                    while startedCount.withLock({ $0 }) < task.together { try await Task.sleep(for: .milliseconds(10)) }
                    return String(repeating: "x", count: task.bytes)
                }
                let worker = Worker(cluster.nodes[0].url, handlers: handlers, slots: 12)
                let running = Task { try await worker.run() }
                let client = Client(cluster.nodes[1].url)
                let first = try await submitOnceTypeIsKnown(
                    LargeOutput(bytes: 2_000_000, together: 12), to: client, cluster)
                var handles = [first]
                for _ in 1..<12 { handles.append(try await client.submit(LargeOutput(bytes: 2_000_000, together: 12))) }
                for handle in handles { #expect(try await handle.result().utf8.count == 2_000_000) }
                let tooLarge = try await client.submit(LargeOutput(bytes: 17 << 20, together: 0))
                let error = await #expect(throws: TaskFailed.self) { try await tooLarge.result() }
                #expect(error?.failure?.type == "result_too_large")
                running.cancel()
                try await running.value
            }
        }

        /// Follows the guide with its own package, which takes a minute to build.
        @Test(.enabled(if: isThorough, "runs only with --thorough"))
        func manualExampleBuildsAndRunsAsPackage() async throws {
            let blocks = try Manual.page("Swift").matches(of: /(?s)```swift\n(.*?)```/).map { String($0.output.1) }
            try #require(blocks.count == 2)
            try await LocalCluster.run { cluster in
                let directory = FileManager.default.temporaryDirectory.appending(path: "apus-example-\(UUID())").path
                let files = FileManager.default
                try files.createDirectory(
                    atPath: directory + "/user/Sources/example", withIntermediateDirectories: true)
                defer { try? files.removeItem(atPath: directory) }
                try blocks[0].write(
                    toFile: directory + "/user/Sources/example/main.swift", atomically: true, encoding: .utf8)
                try blocks[1].write(toFile: directory + "/user/Package.swift", atomically: true, encoding: .utf8)
                let script =
                    #"cd "$0" && mkdir apus && cp -r "$1/Package.swift" "$1/Sources" apus && cd user && exec swift run"#
                let process = try launchDetached(
                    executable: "/bin/sh", arguments: ["-c", script, directory, Manual.project.path],
                    environment: Binary.environment.merging(["APUS_URL": cluster.nodes[0].url]) { $1 },
                    logPath: directory + "/log")
                let code = try await exitCode(of: process, within: .seconds(900))
                let output = logExcerpt(of: directory + "/log", lineCount: 30)
                #expect(code == 0 && output.contains("height: 320"), "\(output)")
            }
        }
    }
}
