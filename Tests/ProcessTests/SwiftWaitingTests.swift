import Apus
import ApusNode
import ApusTesting
import Foundation
import Testing

extension ProcessTests {
    /// Unique keys, answers from outside, files, waiting and workflows in the Swift library. The cluster in memory does as nodes do.
    @Suite struct SwiftWaiting {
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

        /// Waits for a moment, for a task of its own, and for a signal. It has no retry to use.
        struct Order: TaskParameters {
            static let taskType = "order"
            static let options = TaskOptions(maxRetries: 0)
            typealias Output = [Int?]
            var signal: String
            var patience: Double?
        }

        enum Place: CaseIterable { case memory, node, worker }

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
                let limit = task.patience.map { Duration.seconds($0) }
                return [counted, try await context.wait(forSignal: task.signal, as: Int.self, atMost: limit)]
            }
            return handlers
        }

        private func at(_ place: Place, _ body: (Client) async throws -> Void) async throws {
            if place == .memory { return try await body(TestCluster(Self.handlers).client) }
            let folder = FileManager.default.temporaryDirectory.path + "/apus-waiting-\(UUID().uuidString)"
            defer { try? FileManager.default.removeItem(atPath: folder) }
            let ports = try LocalCluster.choosePorts(2)
            var options = NodeOptions()
            (options.name, options.data) = ("shop-1", folder)
            (options.http, options.peer) = ("127.0.0.1:\(ports[0])", "127.0.0.1:\(ports[1])")
            let node = try ApusNode.Node(options, handlers: place == .node ? Self.handlers : Handlers())
            let url = "http://\(options.http)"
            let running = Task { try await node.run() }
            let working = Task { if place == .worker { try await Worker(url, handlers: Self.handlers).run() } }
            var failure: (any Error)?
            do { try await body(place == .node ? node.client : Client(url)) } catch { failure = error }
            for task in [working, running] {
                task.cancel()
                _ = await task.result
            }
            if let failure { throw failure }
        }

        @Test(arguments: Place.allCases) func tasksTakeOthersInAndWait(place: Place) async throws {
            try await at(place) { client in
                try await unique(client)
                try await answers(client)
                try await waits(client)
                let content = Data((0...255).map { UInt8($0) })
                let file = try await client.upload(content, name: "a+b é.bin", ttl: .seconds(600))
                #expect(try await client.download(file) == content)
                await #expect(throws: Refused.self) { try await client.download("nothing") }
                // No node is asked: behind a proxy this may be another route.
                let dots = await #expect(throws: Refused.self) { try await client.download("../export") }
                let other = await #expect(throws: Refused.self) {
                    try await client.task(Count.self, id: "../queues/mail").cancel()
                }
                #expect(dots?.status == 0 && other?.status == 0)
                guard place != .memory else { return }
                try await mending(client)
                if place == .node { try await parts(client) }
            }
        }

        private func unique(_ client: Client) async throws {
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
        }

        private func answers(_ client: Client) async throws {
            let (polled, denied) = (
                try await client.submit(Approval<Int>("How many?")), try await client.submit(Approval<Int>())
            )
            let sum = try await client.submit(
                AddUp(), options: TaskOptions(dependsOn: [polled.id], signals: ["a/b é?"]))
            await #expect(throws: Refused.self) { try await client.complete(sum.id, with: 1) }
            #expect(try await client.complete(polled.id, with: 30))
            #expect(try await !client.complete(polled.id, with: 40))
            #expect(try await client.signal("a/b é?", 12))
            #expect(try await !client.signal("a/b é?", 13))
            #expect(try await sum.result() == 42)
            try await client.fail(denied.id, message: "too dear")
            let error = await #expect(throws: TaskFailed.self) { try await denied.result() }
            #expect(error?.failure?.type == "rejected" && error?.failure?.message == "too dear")
        }

        private func waits(_ client: Client) async throws {
            let (paid, unpaid) = (
                try await client.submit(Order(signal: "paid")),
                try await client.submit(Order(signal: "never", patience: 0))
            )
            #expect(try await unpaid.result() == [5, nil])
            try await client.signal("paid", 12)
            #expect(try await paid.result() == [5, 12])
            let wrong = try await client.submit(Order(signal: ""))
            await #expect(throws: TaskFailed.self) { try await wrong.result() }
        }

        private func mending(_ client: Client) async throws {
            var inner = WorkflowBuilder()
            let last = try inner.add("last", AddUp(), after: [try inner.add("first", Count(number: 7))])
            var outer = WorkflowBuilder("order", onTaskFailure: .pause)
            let pay = try outer.add("pay", Count(number: -1), undo: Count(number: 0))
            let boss = try outer.add("boss", Approval<Int>(), after: [pay])
            let sum = try outer.add("sum", AddUp(), after: [pay, boss])
            let nested = try outer.add("inner", try inner.nested(), after: [sum])
            try outer.on(.success, Count(number: 1))
            let workflow = try await client.submit(outer, idempotencyKey: "order-7")
            #expect(try await client.submit(outer, idempotencyKey: "order-7").id == workflow.id)
            #expect(try await workflow.wait() == "paused")
            try await workflow.retry(with: [pay.ref: Count(number: 13)])
            #expect(try await workflow.task(pay).result() == 13)
            try await client.complete(try await workflow.task(boss).id, with: 1)
            #expect(try await workflow.wait() == "completed")
            #expect(try await workflow.task(sum).result() == 14)
            #expect(try await workflow.task(nested).result().result(of: last) == 7)
            let alone = try await client.submit(Count(number: -2))
            await #expect(throws: TaskFailed.self) { try await alone.result() }
            try await alone.retry(with: Count(number: 2))
            #expect(try await alone.result() == 2)
        }

        /// More steps than a request, and than a page of parents, has.
        private func parts(_ client: Client) async throws {
            var report = WorkflowBuilder()
            let pages = try report.add(group: "pages", (1...1001).map { Count(number: $0) })
            let sum = try report.add("sum", AddUp(), joining: pages)
            let workflow = try await client.submit(report)
            #expect(try await workflow.task(sum).result(timeout: .seconds(120)) == 501_501)
            #expect(try await workflow.wait() == "completed")
        }

        @Test func inMemoryTheyFollowTheTimeOfTheTest() async throws {
            let cluster = TestCluster(Self.handlers)
            let client = cluster.client
            let order = try await client.submit(Order(signal: "paid", patience: 60))
            let polled = try await client.submit(
                Approval<Int>(), options: TaskOptions(expiresIn: 10, dependsOn: [order.id]))
            let file = try await client.upload(Data([1]), ttl: .seconds(60))
            let period = TaskOptions(unique: .keep("k", until: .seconds(60)))
            let kept = try await client.submit(Count(number: 1), options: period)
            await cluster.advance(by: .seconds(59))
            await #expect(throws: StillOpen.self) { try await order.result() }
            await #expect(throws: Refused.self) { try await client.complete(polled.id, with: 1) }
            #expect(try await client.submit(Count(number: 2), options: period).id == kept.id)
            await cluster.advance(by: .seconds(10))
            #expect(try await order.result() == [5, nil])
            await #expect(throws: StillOpen.self) { try await polled.result() }
            #expect(try await client.submit(Count(number: 2), options: period).id != kept.id)
            await #expect(throws: Refused.self) { try await client.download(file) }
            await cluster.advance(by: .seconds(1))
            let end = await #expect(throws: TaskFailed.self) { try await polled.result() }
            #expect(end?.status == "expired")
            #expect(await cluster.failures.isEmpty)
        }
    }
}
