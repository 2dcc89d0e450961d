import Apus
import Foundation
import InMemoryTracing
import Synchronization
import Testing
import Tracing

@testable import ApusClientCommands

extension ProcessTests {
    /// What users write in Swift, in this process, with a cluster of real ones.
    @Suite struct SwiftWorkers {
        struct Halve: TaskParameters {
            static let taskType = "halve"
            static let formerTypes = ["divide"]
            typealias Output = Double
            var number: Double
        }

        struct Refuse: TaskParameters {
            static let taskType = "refuse"
            static let options = TaskOptions(maxRetries: 2)
            var isFinal: Bool
        }

        struct Wait: TaskParameters {
            static let taskType = "wait"
            var seconds: Double
        }

        /// Leaves half of its work to the next attempt.
        struct Share: TaskParameters {
            static let taskType = "share"
            struct Output: Codable, Equatable { var halves: [Double] }
        }

        /// Returns so many bytes, at the same time as the others.
        struct Grow: TaskParameters {
            static let taskType = "grow"
            typealias Output = String
            var bytes: Int
            var together: Int
        }

        /// As of `APUS_URL`: a wrong setting ends no program.
        @Test(arguments: ["127.0.0.1:8000", " "]) func anAddressThatIsNoneIsTold(address: String) async {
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
            handlers.add(Refuse.self) { task, context in
                if task.isFinal { throw PermanentError("never") }
                throw RetryAfter(.milliseconds(20), "attempt \(context.attempt)")
            }
            handlers.add(Share.self) { _, context in
                context.progress(.nan)
                context.progress(0.5, "half")
                guard let saved = try context.saved(Share.Output.self) else {
                    try await context.save(Share.Output(halves: [0.5]))
                    throw RetryAfter(.milliseconds(20))
                }
                return Share.Output(halves: saved.halves + [1])
            }
            handlers.add(Wait.self) { task, _ in try await Task.sleep(for: .seconds(task.seconds)) }
            return handlers
        }

        /// Until a worker has asked for tasks nobody knows their types.
        private func submit<Parameters: TaskParameters>(
            _ task: Parameters, to client: Client, _ cluster: LocalCluster
        ) async throws -> TaskHandle<Parameters> {
            var handle: TaskHandle<Parameters>?
            try await cluster.await("the type is known") {
                do { handle = try await client.submit(task) } catch is Refused { return false }
                return true
            }
            return try #require(handle)
        }

        @Test func typedTasksGoThereAndBack() async throws {
            try await LocalCluster.run { cluster in
                let urls = cluster.nodes.map(\.url)
                let worker = Worker(urls[0], urls[1], handlers: Self.handlers, slots: 2)
                let running = Task { try await worker.run() }
                let client = Client(urls[2], urls[0])
                let first = try await submit(Halve(number: 5), to: client, cluster)
                #expect(try await first.result() == 2.5)
                for isFinal in [true, false] {
                    let refused = try await client.submit(Refuse(isFinal: isFinal))
                    let error = await #expect(throws: TaskFailed.self) { try await refused.result() }
                    #expect(error?.failure?.type == (isFinal ? "permanent" : "retry_after"))
                    #expect(error?.failure?.message == (isFinal ? "never" : "attempt 3"))
                }
                #expect(try await client.submit(Share()).result() == Share.Output(halves: [0.5, 1]))
                // More than it has slots, and one that is cancelled while it runs.
                let long = try await client.submit(Wait(seconds: 60))
                var handles: [TaskHandle<Halve>] = []
                for number in 0..<20 { handles.append(try await client.submit(Halve(number: Double(number)))) }
                for (number, handle) in handles.enumerated() {
                    #expect(try await handle.result() == Double(number) / 2)
                }
                try await long.cancel()
                await #expect(throws: TaskFailed.self) { try await long.result(timeout: .seconds(10)) }
                await #expect(throws: StillOpen.self) {
                    try await client.submit(Wait(seconds: 2)).result(timeout: .zero)
                }
                // It finishes what it has.
                running.cancel()
                try await running.value
            }
        }

        /// Its submission and its attempt are in one trace, though two programs and a node lie between them.
        @Test func aTaskIsPartOfTheTraceOfItsSubmission() async throws {
            try await LocalCluster.run { cluster in
                let tracer = StandardTracer()
                let urls = cluster.nodes.map(\.url)
                try await withTracer(tracer) {
                    let worker = Worker(urls[0], handlers: Self.handlers)
                    let running = Task { try await worker.run() }
                    let first = try await submit(Halve(number: 5), to: Client(urls[1]), cluster)
                    #expect(try await first.result() == 2.5)
                    let refused = try await Client(urls[1]).submit(Refuse(isFinal: true))
                    await #expect(throws: TaskFailed.self) { try await refused.result() }
                    running.cancel()
                    try await running.value
                    for (id, type, hasFailed) in [(first.id, "halve", false), (refused.id, "refuse", true)] {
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

        /// One request has no room for all of them, and none for the last.
        @Test func largeResultsThatComeTogetherAllArrive() async throws {
            try await LocalCluster.run { cluster in
                let begun = Mutex(0)
                var handlers = Handlers()
                handlers.add(Grow.self) { task, _ in
                    begun.withLock { $0 += 1 }
                    while begun.withLock({ $0 }) < task.together { try await Task.sleep(for: .milliseconds(10)) }
                    return String(repeating: "x", count: task.bytes)
                }
                let worker = Worker(cluster.nodes[0].url, handlers: handlers, slots: 12)
                let running = Task { try await worker.run() }
                let client = Client(cluster.nodes[1].url)
                let first = try await submit(Grow(bytes: 2_000_000, together: 12), to: client, cluster)
                var handles = [first]
                for _ in 1..<12 { handles.append(try await client.submit(Grow(bytes: 2_000_000, together: 12))) }
                for handle in handles { #expect(try await handle.result().utf8.count == 2_000_000) }
                let tooLarge = try await client.submit(Grow(bytes: 17 << 20, together: 0))
                let error = await #expect(throws: TaskFailed.self) { try await tooLarge.result() }
                #expect(error?.failure?.type == "result_too_large")
                running.cancel()
                try await running.value
            }
        }

        /// The examples of the manual, in a package of a user that names this one by its URL.
        @Test(.enabled(if: isThorough, "it compiles for a minute"))
        func thePackageOfTheManualWorks() async throws {
            let page = try Manual.text(of: "Sources/Apus/Documentation.docc/Swift.md")
            let blocks = page.matches(of: /```swift\n([^`]+)```/).map { String($0.output.1) }
            try #require(blocks.count >= 2)
            try await LocalCluster.run { cluster in
                let supervisor = try Supervisor()
                let folder = supervisor.folder
                let address = try #require(URL(string: cluster.nodes[0].url)?.port)
                try FileManager.default.createDirectory(
                    atPath: folder + "/user/Sources/user", withIntermediateDirectories: true)
                let manifest = """
                    // swift-tools-version: 6.2
                    import PackageDescription

                    let package = Package(
                        name: "user", dependencies: [.package(url: "file://\(folder)/apus", from: "1.0.0")],
                        targets: [
                            .executableTarget(name: "user", dependencies: [.product(name: "Apus", package: "apus")])
                        ])
                    """
                let worker = blocks[0].replacing(/http:\/\/127.0.0.1:800\d/, with: "http://127.0.0.1:\(address)")
                let asking = "import Apus\n\nfunc ask() async throws {\n\(blocks[1])}\n"
                for (name, text) in [
                    ("Package.swift", manifest), ("Sources/user/Studio.swift", worker),
                    ("Sources/user/Asking.swift", asking),
                ] {
                    try text.write(toFile: folder + "/user/" + name, atomically: true, encoding: .utf8)
                }
                let script = """
                    set -e
                    cd "$0" && mkdir apus && cp -r "$1/Package.swift" "$1/Sources" apus
                    git -C apus init --quiet && git -C apus add . 
                    git -C apus -c user.name=test -c user.email=test@localhost commit --quiet --message release
                    git -C apus tag 1.0.0
                    cd user && swift build && exec .build/debug/user
                    """
                let process = try launchDetached(
                    "/bin/sh", ["-c", script, folder, Manual.project.path],
                    environment: ProcessInfo.processInfo.environment,
                    log: folder + "/user.log")
                try supervisor.adopt(process)
                struct Resize: TaskParameters {
                    static let taskType = "resize"
                    struct Output: Codable { var width: Int }
                    var width: Int
                }
                let client = Client(cluster.nodes[1].url)
                var resized: TaskHandle<Resize>?
                do {
                    try await cluster.await("the user's worker has asked", within: .seconds(280)) {
                        guard process.isAlive else { throw HarnessError("it has ended") }
                        do { resized = try await client.submit(Resize(width: 640)) } catch is Refused { return false }
                        return true
                    }
                    #expect(try await resized?.result().width == 320)
                    process.signal(SIGTERM)
                    #expect(try await exitCode(of: process, within: .seconds(20)) == 0)
                } catch {
                    print("-- what the package said\n" + logExcerpt(of: folder + "/user.log", 30))
                    try await supervisor.end()
                    throw error
                }
                try await supervisor.end()
            }
        }
    }
}
