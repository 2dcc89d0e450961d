import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Finding some tasks among many, and acting on those that were found.
    @Suite struct Searches {
        private func letters(at node: TestNode, _ query: String = "") async throws -> DeadLetterGroupsDocument {
            let told = try await node.get("/api/dead-letters/groups" + query, as: DeadLetterGroupsDocument.self)
            #expect(told.missing == [])
            return told
        }

        private func fail(_ message: String, at node: TestNode) async throws -> TaskID {
            try await node.submit("fail", "{\"message\": \"\(message)\", \"retryable\": false}").id
        }

        @Test func deadLettersOfAllNodesFallTogetherAndAreChosenByTheirGroup() async throws {
            try await LocalCluster.run { cluster in
                var ids: [TaskID] = []
                for number in 0..<30 {
                    let node = cluster.nodes[number % 3]
                    ids.append(try await fail("no account \(number)", at: node))
                    if number < 4 { _ = try await fail("refused by host-\(number).example.com", at: node) }
                }
                try await cluster.await("all have failed for good") {
                    try await self.letters(at: cluster.nodes[0]).searched == 34
                }
                for node in cluster.nodes {
                    let groups = try await letters(at: node).groups
                    #expect(groups.map(\.message) == ["no account *", "refused by host-*.example.com"])
                    #expect(groups.map(\.count) == [30, 4])
                    #expect(groups.first?.error == "asked_to_fail")
                    #expect(groups.first.map { ids.contains($0.sample) && $0.oldest <= $0.newest } == true)
                }
                let swept = try await cluster.nodes[1].send(
                    .post, "/api/dead-letters/purge", body: #"{"error": "refused by host-*.example.com"}"#
                ).document(as: DeadLetterChangeDocument.self)
                #expect((swept.count, swept.left) == (4, 0))
                try await cluster.await("that group is gone, and no other") {
                    try await self.letters(at: cluster.nodes[2]).groups.map(\.count) == [30]
                }
            }
        }

        /// What somebody has seen and confirmed is dealt with, and nothing that has failed meanwhile.
        @Test func aSweepOfAnAgeTouchesNothingThatFailedLater() async throws {
            try await LocalCluster.run { cluster in
                let seen = try await cluster.nodes[0].submit(200, "fail", #"{"message": "seen", "retryable": false}"#)
                try await cluster.await("they have failed") {
                    try await self.letters(at: cluster.nodes[1]).searched == seen.count
                }
                let preview = ContinuousClock.now
                // An age is counted from when the request has arrived: they fail later than that can take.
                let task =
                    #"{"task_type": "fail", "delay": 2, "payload": {"message": "later", "retryable": false}}"#
                let later = try await cluster.nodes[2].submit(Array(repeating: task, count: 200))
                try await cluster.await("others have failed") {
                    try await self.letters(at: cluster.nodes[1]).searched == seen.count + later.count
                }
                for verb in ["retry", "purge"] {
                    // Those that run again fail again, and are younger than the preview.
                    let expected = verb == "retry" ? seen.count : 0
                    let age = Double((ContinuousClock.now - preview).milliseconds) / 1000
                    let swept = try await cluster.nodes[1].send(
                        .post, "/api/dead-letters/\(verb)", body: "{\"age\": \(age)}"
                    ).document(as: DeadLetterChangeDocument.self)
                    #expect((swept.count, swept.left, swept.missing) == (expected, 0, []))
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
                    ids.append(try await node.accept(task).id)
                    _ = try await node.accept(#"{"task_type": "noop", "delay": 600, "metadata": {"customer": "8"}}"#)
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

        @Test func allThatFitAreCancelledAtWhateverNode() async throws {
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
                let busy = try await cluster.nodes[0].accept(task(7, running)).id
                try await cluster.await("it runs") { try await cluster.nodes[1].task(busy).status == "processing" }

                func cancel(_ query: String) async throws -> CancelledDocument {
                    let answer = try await cluster.nodes[1].send(.delete, "/api/tasks?\(query)")
                    return try answer.document(as: CancelledDocument.self)
                }
                for trial in ["&dry_run=true", ""] {
                    let told = try await cancel("metadata.customer=7" + trial)
                    #expect((told.cancelled, told.stopping, told.nextCursor) == (ids.count, 1, nil))
                    #expect((told.isDryRun, told.missing) == (!trial.isEmpty, []))
                }
                for id in [ids[0], ids[450], ids[899]] {
                    #expect(try await cluster.nodes[2].task(id).status == "cancelled")
                }
                try await cluster.await("what ran has stopped") {
                    try await cluster.nodes[2].task(busy).status == "cancelled"
                }
                let rest = try await cancel("all=true")
                #expect((rest.cancelled, rest.stopping) == (60, 0))
            }
        }

        /// More tasks than one page looks at lie before the one that is looked for.
        @Test func aSearchThatStopsSaysSoAndGoesOn() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasRedis: false)) { cluster in
                let node = cluster.nodes[0]
                let wanted = try await node.accept(
                    #"{"task_type": "noop", "delay": 3600, "queue": "rare", "metadata": {"k": "v"}}"#
                ).id
                for _ in 0..<6 {
                    _ = try await node.submit(Array(repeating: #"{"task_type": "noop", "delay": 3600}"#, count: 10_000))
                }
                let began = ContinuousClock.now
                let first = try await node.get("/api/tasks?metadata.k=v", as: TaskListDocument.self)
                measured("a search looked at 50,000 tasks in \(formatDuration(ContinuousClock.now - began))")
                #expect(first.tasks.isEmpty)
                let cursor = try #require(first.searchedUntil)
                #expect(first.nextCursor == cursor)
                let second = try await node.get("/api/tasks?metadata.k=v&cursor=\(cursor)", as: TaskListDocument.self)
                #expect(second.tasks.map(\.id) == [wanted])
                #expect(second.searchedUntil == nil && second.nextCursor == nil)
                // People at a terminal do not have to know.
                let said = try await Binary.run(["list", "--queue", "rare", "--node", node.url], home: node.data)
                #expect(said.output.contains("\(wanted)"), "\(said.output)")
                let cancelling = ContinuousClock.now
                let ended = try await Binary.run(["cancel", "--queue", "default", "--node", node.url], home: node.data)
                #expect(ended.output.contains("Cancelled 60000 "), "\(ended.output)")
                measured("60,000 tasks were cancelled in \(formatDuration(ContinuousClock.now - cancelling))")
                #expect(try await node.task(wanted).status == "scheduled")
            }
        }
    }
}
