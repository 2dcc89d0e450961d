import Apus
import ApusMutator
import ApusNode
import ApusTesting
import Foundation
import Testing

extension ProcessTests {
    /// Unique keys, external completion, files, waiting and workflows in the Swift library. The in-memory cluster must
    /// behave like real nodes.
    @Suite(.secondTier) struct SwiftWaiting {
        struct Count: TaskParameters {
            static let taskType = "count"
            typealias Output = Int
            var number: Int
        }

        struct Index: TaskParameters {
            static let taskType = "index"
            typealias Output = [Int]
            var number: Int
        }

        struct AddUp: TaskParameters {
            static let taskType = "add_up"
            typealias Output = Int
        }

        /// Defers itself once, then waits for a child task and for a signal. Retries are disabled to show that waiting
        /// does not use them.
        struct Order: TaskParameters {
            static let taskType = "order"
            static let options = TaskOptions(maxRetries: 0)
            typealias Output = [Int?]
            var signal: String
            var timeoutSeconds: Double?
        }

        /// Has steps that need files, a sleep, and a wait that is repeated after its timeout. Returns its effects.
        struct Trial: TaskParameters {
            static let taskType = "trial"
            static let options = TaskOptions(maxRetries: 0)
            typealias Output = [Int]
        }

        enum Backend: CaseIterable { case memory, node, worker }

        private static var handlers: Handlers {
            var handlers = Handlers()
            handlers.add(Count.self) { task, _ in
                if task.number < 0 { throw PermanentError("negative") }
                return task.number
            }
            handlers.add(Appended<Index>.self) { tasks, _ in tasks.elements.map(\.number) }
            handlers.add(AddUp.self) { _, context in
                var sum = 0
                for try await parent in context.results() { sum += try await parent.result(Int.self) }
                return sum
            }
            handlers.add(Order.self) { task, context in
                guard let saved = try context.saved(Int.self) else {
                    try await context.save(5)
                    throw Later(.zero)
                }
                let child = try await context.client.submit(
                    Count(number: saved), options: TaskOptions(idempotencyKey: context.id))
                let counted = try await context.wait(for: child)
                let limit = task.timeoutSeconds.map { Duration.seconds($0) }
                return [counted, try await context.wait(forSignal: task.signal, as: Int.self, atMost: limit)]
            }
            handlers.add(Trial.self) { _, context in
                let first = try await context.step("large") { Array(repeating: context.attempt, count: 3000) }
                try await context.sleep("pause", for: .milliseconds(1))
                for _ in 0..<2 { _ = try await context.wait(forSignal: "never", atMost: .zero) }
                let second = try await context.step("small") { context.attempt }
                return [first.count, first[0], second - first[0]]
            }
            return handlers
        }

        private func withClient(_ backend: Backend, isEncoded: Bool = false, _ body: (Client) async throws -> Void)
            async throws
        {
            if backend == .memory { return try await body(TestCluster(Self.handlers).client) }
            let directory = FileManager.default.temporaryDirectory.path + "/apus-waiting-\(UUID().uuidString)"
            defer { try? FileManager.default.removeItem(atPath: directory) }
            let ports = try LocalCluster.choosePorts(2)
            var options = NodeOptions()
            (options.name, options.data) = ("shop-1", directory)
            (options.http, options.peer) = ("127.0.0.1:\(ports[0])", "127.0.0.1:\(ports[1])")
            let codec = try PayloadCodec(encode: { Data($0.reversed()) }, decode: { Data($0.reversed()) })
            options.codec = isEncoded ? codec : nil
            let node = try ApusNode.Node(options, handlers: backend == .node ? Self.handlers : Handlers())
            let url = "http://\(options.http)"
            let running = Task { try await node.run() }
            var (worker, client) = (Worker(url, handlers: Self.handlers), Client(url))
            (worker.codec, client.codec) = (options.codec, options.codec)
            let working = Task { [worker] in if backend == .worker { try await worker.run() } }
            var failure: (any Error)?
            do { try await body(backend == .node ? node.client : client) } catch { failure = error }
            for task in [working, running] {
                task.cancel()
                _ = await task.result
            }
            if let failure { throw failure }
        }

        @Test(arguments: Backend.allCases) func uniqueKeysSignalsFilesAndWorkflowsWorkOnEveryBackend(backend: Backend)
            async throws
        {
            try await withClient(backend) { client in
                try await checkUniqueKeys(client)
                try await checkExternalCompletion(client)
                try await checkWaitingHandlers(client)
                let content = Data((0...255).map { UInt8($0) })
                let file = try await client.upload(content, name: "a+b é.bin", ttl: .seconds(600))
                #expect(try await client.download(file) == content)
                await #expect(throws: Refused.self) { try await client.download("nothing") }
                // The client rejects these paths without sending a request, because a proxy could resolve them to
                // another route.
                let dots = await #expect(throws: Refused.self) { try await client.download("../export") }
                let other = await #expect(throws: Refused.self) {
                    try await client.task(Count.self, id: "../queues/mail").cancel()
                }
                #expect(dots?.status == 0 && other?.status == 0)
                guard backend != .memory else { return }
                try await checkWorkflowRetry(client)
                if backend == .node { try await checkLargeWorkflow(client) }
            }
        }

        @Test(arguments: [Backend.node, .worker]) func stepsWaitsAndWorkflowsWorkWithACodec(backend: Backend)
            async throws
        {
            try await withClient(backend, isEncoded: true) { client in
                let trial = try await client.submit(Trial())
                // The sleep may be over before it suspends the task, but each wait takes an attempt.
                #expect([[3000, 1, 2], [3000, 1, 3]].contains(try await trial.result()))
                let stored = try RawJSON(validating: try await client.call("GET", "/api/tasks/\(trial.id)"))
                #expect(["payload", "result"].allSatisfy { stored[$0]?["apus:encoded"] != nil })
                let append = TaskOptions(delay: 3600, unique: .append("a", size: 2))
                #expect(
                    try await client.submit(contentsOf: [1, 2].map { Index(number: $0) }, options: append)[0].result()
                        == [1, 2])
                try await checkExternalCompletion(client)
                try await checkWaitingHandlers(client)
                try await checkWorkflowRetry(client)
            }
        }

        private func checkUniqueKeys(_ client: Client) async throws {
            let keep = TaskOptions(delay: 3600, unique: .keep("{{payload.number}}"))
            var kept: [String] = []
            for number in [1, 1, 2] { kept.append(try await client.submit(Count(number: number), options: keep).id) }
            #expect(kept[0] == kept[1] && kept[0] != kept[2])
            let first = try await client.submit(
                Count(number: 3), options: TaskOptions(delay: 3600, unique: .replace("r")))
            try await client.submit(Count(number: 4), options: TaskOptions(unique: .replace("r")))
            #expect(try await first.result() == 4)
            let append = TaskOptions(delay: 3600, unique: .append("a", size: 3))
            let all = try await client.submit(contentsOf: [1, 2, 3].map { Index(number: $0) }, options: append)
            #expect(try await all[2].result() == [1, 2, 3])
            #expect(try await client.submit(Index(number: 9)).result() == [9])

            var period = TaskOptions(unique: .keep("period", until: .seconds(3600)))
            let original = try await client.submit(Count(number: 5), options: period)
            period.dependsOn = [original.id]
            let duplicate = try await client.submit(Count(number: 6), options: period)
            #expect(duplicate.id != original.id)
            #expect(try await duplicate.result() == 5)
        }

        private func checkExternalCompletion(_ client: Client) async throws {
            let (approval, denied) = (
                try await client.submit(Approval<Int>("How many?")), try await client.submit(Approval<Int>())
            )
            let sum = try await client.submit(
                AddUp(), options: TaskOptions(dependsOn: [approval.id], signals: ["a/b é?"]))
            await #expect(throws: Refused.self) { try await client.complete(sum.id, with: 1) }
            #expect(try await client.complete(approval.id, with: 30))
            #expect(try await !client.complete(approval.id, with: 40))
            #expect(try await client.signal("a/b é?", 12))
            #expect(try await !client.signal("a/b é?", 13))
            #expect(try await sum.result() == 42)
            try await client.fail(denied.id, message: "too dear")
            let error = await #expect(throws: TaskFailed.self) { try await denied.result() }
            #expect(error?.failure?.type == "rejected" && error?.failure?.message == "too dear")
        }

        private func checkWaitingHandlers(_ client: Client) async throws {
            let (paid, unpaid) = (
                try await client.submit(Order(signal: "paid")),
                try await client.submit(Order(signal: "never", timeoutSeconds: 0))
            )
            #expect(try await unpaid.result() == [5, nil])
            try await client.signal("paid", 12)
            #expect(try await paid.result() == [5, 12])
            let wrong = try await client.submit(Order(signal: ""))
            await #expect(throws: TaskFailed.self) { try await wrong.result() }
        }

        private func checkWorkflowRetry(_ client: Client) async throws {
            var inner = WorkflowBuilder()
            let last = try inner.add("last", AddUp(), after: [try inner.add("first", Count(number: 7))])
            var outer = WorkflowBuilder("order", onTaskFailure: .pause)
            let pay = try outer.add("pay", Count(number: -1), undo: Count(number: 0))
            let review = try outer.add("boss", Approval<Int>(), after: [pay])
            let sum = try outer.add("sum", AddUp(), after: [pay, review])
            let nested = try outer.add("inner", try inner.nested(), after: [sum])
            try outer.on(.success, Count(number: 1))
            let workflow = try await client.submit(outer, idempotencyKey: "order-7")
            #expect(try await client.submit(outer, idempotencyKey: "order-7").id == workflow.id)
            #expect(try await workflow.wait() == "paused")
            try await workflow.retry(with: [pay.ref: Count(number: 13)])
            #expect(try await workflow.task(pay).result() == 13)
            try await client.complete(try await workflow.task(review).id, with: 1)
            #expect(try await workflow.wait() == "completed")
            #expect(try await workflow.task(sum).result() == 14)
            #expect(try await workflow.task(nested).result().result(of: last) == 7)
            let standalone = try await client.submit(Count(number: -2))
            await #expect(throws: TaskFailed.self) { try await standalone.result() }
            try await standalone.retry(with: Count(number: 2))
            #expect(try await standalone.result() == 2)
        }

        /// Checks a workflow with more steps than fit into one request or one page of parents.
        private func checkLargeWorkflow(_ client: Client) async throws {
            var report = WorkflowBuilder()
            let pages = try report.add(group: "pages", (1...1001).map { Count(number: $0) })
            let sum = try report.add("sum", AddUp(), joining: pages)
            let workflow = try await client.submit(report)
            #expect(try await workflow.task(sum).result(timeout: .seconds(120)) == 501_501)
            #expect(try await workflow.wait() == "completed")
        }

        @Test func inMemoryScheduleRunsAreDeduplicated() async throws {
            let cluster = TestCluster(Self.handlers)
            let period = TaskOptions(unique: .keep("k", until: .seconds(25)))
            try await cluster.client.schedule("count", .every(.seconds(10)), Count(number: 1), options: period)
            await cluster.advance(by: .seconds(40))
            let runs = try await cluster.submitted(Count.self)
            #expect(runs.count == 2)
        }

        @Test func inMemoryTimeoutsAndExpiriesFollowTestClock() async throws {
            let cluster = TestCluster(Self.handlers)
            let client = cluster.client
            let order = try await client.submit(Order(signal: "paid", timeoutSeconds: 60))
            let approval = try await client.submit(
                Approval<Int>(), options: TaskOptions(expiresIn: 10, dependsOn: [order.id]))
            let file = try await client.upload(Data([1]), ttl: .seconds(60))
            let period = TaskOptions(unique: .keep("k", until: .seconds(60)))
            let kept = try await client.submit(Count(number: 1), options: period)
            await cluster.advance(by: .seconds(59))
            await #expect(throws: StillOpen.self) { try await order.result() }
            await #expect(throws: Refused.self) { try await client.complete(approval.id, with: 1) }
            #expect(try await client.submit(Count(number: 2), options: period).id == kept.id)
            await cluster.advance(by: .seconds(10))
            #expect(try await order.result() == [5, nil])
            await #expect(throws: StillOpen.self) { try await approval.result() }
            #expect(try await client.submit(Count(number: 2), options: period).id != kept.id)
            await #expect(throws: Refused.self) { try await client.download(file) }
            await cluster.advance(by: .seconds(1))
            let end = await #expect(throws: TaskFailed.self) { try await approval.result() }
            #expect(end?.status == "expired")
            #expect(await cluster.failures.isEmpty)
        }
    }
}
