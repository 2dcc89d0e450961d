import ApusAPIModel
import ApusAPIReports
import ApusMutator
import ApusPrimitives
import ApusService
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Searching for tasks, and applying bulk changes to the matches.
    @Suite(.secondTier) struct Searches {
        private func deadLetterGroups(at node: TestNode, _ query: String = "") async throws -> DeadLetterGroupsDocument
        {
            let document = try await node.get("/api/dead-letters/groups" + query, as: DeadLetterGroupsDocument.self)
            #expect(document.missing == [])
            return document
        }

        private func submitFailingTask(_ message: String, at node: TestNode) async throws -> TaskID {
            try await node.submit("fail", "{\"message\": \"\(message)\", \"retryable\": false}").id
        }

        @Test func deadLettersAreGroupedAcrossNodesAndPurgedByGroup() async throws {
            try await LocalCluster.run { cluster in
                var ids: [TaskID] = []
                for number in 0..<30 {
                    let node = cluster.nodes[number % 3]
                    ids.append(try await submitFailingTask("no account \(number)", at: node))
                    if number < 4 { _ = try await submitFailingTask("refused by host-\(number).example.com", at: node) }
                }
                try await cluster.waitUntil("all tasks have failed permanently") {
                    try await self.deadLetterGroups(at: cluster.nodes[0]).searched == 34
                }
                for node in cluster.nodes {
                    let groups = try await deadLetterGroups(at: node).groups
                    #expect(groups.map(\.message) == ["no account *", "refused by host-*.example.com"])
                    #expect(groups.map(\.count) == [30, 4])
                    #expect(groups.first?.error == "asked_to_fail")
                    #expect(groups.first.map { ids.contains($0.sample) && $0.oldest <= $0.newest } == true)
                }
                let change = try await cluster.nodes[1].send(
                    .post, "/api/dead-letters/purge", body: #"{"error": "refused by host-*.example.com"}"#
                ).decodeSuccessBody(as: DeadLetterChangeDocument.self)
                #expect((change.count, change.left) == (4, 0))
                try await cluster.waitUntil("only that error group is gone") {
                    try await self.deadLetterGroups(at: cluster.nodes[2]).groups.map(\.count) == [30]
                }
            }
        }

        /// A bulk change must affect only the dead letters that the user previewed, and no later failures.
        @Test func bulkChangeWithAgeSkipsTasksThatFailedLater() async throws {
            try await LocalCluster.run { cluster in
                let seen = try await cluster.nodes[0].submit(200, "fail", #"{"message": "seen", "retryable": false}"#)
                try await cluster.waitUntil("the tasks have failed") {
                    try await self.deadLetterGroups(at: cluster.nodes[1]).searched == seen.count
                }
                let preview = ContinuousClock.now
                // The age is relative to the request's arrival, so these tasks must fail later than any request
                // latency.
                let task =
                    #"{"task_type": "fail", "delay": 2, "payload": {"message": "later", "retryable": false}}"#
                let later = try await cluster.nodes[2].submit(Array(repeating: task, count: 200))
                try await cluster.waitUntil("the other tasks have failed") {
                    try await self.deadLetterGroups(at: cluster.nodes[1]).searched == seen.count + later.count
                }
                for action in ["retry", "purge"] {
                    // The retried tasks fail again after the preview, so the purge matches no task.
                    let expected = action == "retry" ? seen.count : 0
                    let age = Double((ContinuousClock.now - preview).milliseconds) / 1000
                    let change = try await cluster.nodes[1].send(
                        .post, "/api/dead-letters/\(action)", body: "{\"age\": \(age)}"
                    ).decodeSuccessBody(as: DeadLetterChangeDocument.self)
                    #expect((change.count, change.left, change.missing) == (expected, 0, []))
                }
                for id in later { #expect(try await cluster.nodes[0].task(id).run == 1) }
            }
        }

        @Test func tasksAreFoundByMetadataAndTime() async throws {
            try await LocalCluster.run { cluster in
                var ids: [TaskID] = []
                for (number, node) in cluster.nodes.enumerated() {
                    let task =
                        "{\"task_type\": \"noop\", \"delay\": 600, \"metadata\": {\"customer\": \"7\", \"n\": \"\(number)\"}}"
                    ids.append(try await node.submit(json: task).id)
                    _ = try await node.submit(
                        json: #"{"task_type": "noop", "delay": 600, "metadata": {"customer": "8"}}"#)
                }
                func find(_ query: String) async throws -> [TaskID] {
                    let page = try await cluster.nodes[1].get("/api/tasks?\(query)", as: TaskListDocument.self)
                    #expect(page.missing == [] && page.searchedUntil == nil)
                    return page.tasks.map(\.id)
                }
                #expect(try await find("metadata.customer=7") == ids.reversed())
                #expect(try await find("metadata.customer=7&metadata.n=1") == [ids[1]])
                #expect(try await find("metadata.customer=9") == [])
                let time = ids[1].createdAt.rfc3339
                #expect(try await find("metadata.customer=7&created_after=\(time)") == [ids[2], ids[1]])
                #expect(try await find("metadata.customer=7&created_before=\(time)") == [ids[0]])
            }
        }

        @Test func bulkCancelAppliesToMatchingTasksOnAllNodes() async throws {
            try await LocalCluster.run { cluster in
                func task(_ customer: Int, _ rest: String) -> String {
                    "{\(rest), \"metadata\": {\"customer\": \"\(customer)\"}}"
                }
                let waiting = #""task_type": "noop", "delay": 600"#
                let running = #""task_type": "sleep", "payload": {"milliseconds": 60000}"#
                var ids: [TaskID] = []
                for node in cluster.nodes {
                    ids += try await node.submit(Array(repeating: task(7, waiting), count: 300))
                    _ = try await node.submit(Array(repeating: task(8, waiting), count: 20))
                }
                let busy = try await cluster.nodes[0].submit(json: task(7, running)).id
                try await cluster.waitUntil("the task is running") {
                    try await cluster.nodes[1].task(busy).status == "processing"
                }

                func cancel(_ query: String) async throws -> CancelledDocument {
                    let response = try await cluster.nodes[1].send(.delete, "/api/tasks?\(query)")
                    return try response.decodeSuccessBody(as: CancelledDocument.self)
                }
                for dryRunQuery in ["&dry_run=true", ""] {
                    let document = try await cancel("metadata.customer=7" + dryRunQuery)
                    #expect((document.cancelled, document.stopping, document.nextCursor) == (ids.count, 1, nil))
                    #expect((document.isDryRun, document.missing) == (!dryRunQuery.isEmpty, []))
                }
                for id in [ids[0], ids[450], ids[899]] {
                    #expect(try await cluster.nodes[2].task(id).status == "cancelled")
                }
                try await cluster.waitUntil("the running task has stopped") {
                    try await cluster.nodes[2].task(busy).status == "cancelled"
                }
                let rest = try await cancel("all=true")
                #expect((rest.cancelled, rest.stopping) == (60, 0))
            }
        }

        /// The matching task comes after more tasks than one request scans.
        @Test func searchReturnsCursorAtScanLimitAndResumesFromIt() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasRedis: false)) { cluster in
                let node = cluster.nodes[0]
                let wanted = try await node.submit(
                    json: #"{"task_type": "noop", "delay": 3600, "queue": "rare", "metadata": {"k": "v"}}"#
                ).id
                for _ in 0..<6 {
                    _ = try await node.submit(Array(repeating: #"{"task_type": "noop", "delay": 3600}"#, count: 10_000))
                }
                let startTime = ContinuousClock.now
                let first = try await node.get("/api/tasks?metadata.k=v", as: TaskListDocument.self)
                reportMeasurement(
                    "a search looked at 50,000 tasks in \(formatDuration(ContinuousClock.now - startTime))")
                #expect(first.tasks.isEmpty)
                let cursor = try #require(first.searchedUntil)
                #expect(first.nextCursor == cursor)
                let second = try await node.get("/api/tasks?metadata.k=v&cursor=\(cursor)", as: TaskListDocument.self)
                #expect(second.tasks.map(\.id) == [wanted])
                #expect(second.searchedUntil == nil && second.nextCursor == nil)
                // The command line follows the cursor automatically.
                let listing = try await Binary.run(
                    ["list", "--queue", "rare", "--node", node.url], home: node.dataDirectory)
                #expect(listing.output.contains("\(wanted)"), "\(listing.output)")
                let cancelling = ContinuousClock.now
                let cancellation = try await Binary.run(
                    ["cancel", "--queue", "default", "--node", node.url], home: node.dataDirectory)
                #expect(cancellation.output.contains("Cancelled 60000 "), "\(cancellation.output)")
                reportMeasurement("60,000 tasks were cancelled in \(formatDuration(ContinuousClock.now - cancelling))")
                #expect(try await node.task(wanted).status == "scheduled")
            }
        }
    }
}
