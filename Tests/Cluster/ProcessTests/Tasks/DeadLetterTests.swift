import ApusAPIModel
import ApusAPIReports
import ApusMutator
import ApusPrimitives
import ApusService
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Inspecting and changing failed or scheduled tasks through any node, including after a failover.
    @Suite(.secondTier) struct DeadLetters {
        private static let payload = #"{"message": "asked to", "retryable": false}"#

        private func deadLetterIDs(at node: TestNode, _ query: String = "") async throws -> Set<TaskID> {
            let page = try await node.get("/api/dead-letters?limit=1000" + query, as: TaskListDocument.self)
            #expect(page.missing == [])
            return Set(page.tasks.map(\.id))
        }

        @Test func anyNodeListsRetriesAndPurgesDeadLettersAfterFailover() async throws {
            try await LocalCluster.run { cluster in
                let (owner, other, third) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                let mails = try await owner.submit(20, "fail", Self.payload)
                let flaky = try await owner.submit(
                    [
                        "{\"task_type\": \"fail\", \"queue\": \"slow\", \"max_retries\": 1, "
                            + "\"payload\": {\"message\": \"try again\", \"retry_after\": 0.2}}"
                    ])
                try await cluster.waitUntil("all tasks have failed permanently") {
                    try await self.deadLetterIDs(at: other) == Set(mails + flaky)
                }
                #expect(try await deadLetterIDs(at: third, "&queue=slow") == Set(flaky))
                #expect(try await deadLetterIDs(at: third, "&error=try") == Set(flaky))

                try await owner.kill()
                try await cluster.awaitHealthy([other, third], within: .seconds(10))
                #expect(try await deadLetterIDs(at: other) == Set(mails + flaky), "dead letters survive the failover")
                let deadLetter = try await third.get("/api/dead-letters/\(mails[0])", as: TaskDocument.self)
                #expect(deadLetter.error?.message == "asked to")

                let retry = try await third.send(.post, "/api/dead-letters/\(flaky[0])/retry")
                #expect(retry.status == 200, "\(retry.status)")
                let task = try await other.get("/api/tasks/\(flaky[0])?wait=20", as: TaskDocument.self)
                #expect(task.run == 2)
                #expect(task.status == "failed")
                #expect(task.attempt == 2, "a new run has all its retries")

                let purge = try await other.send(
                    .post, "/api/dead-letters/purge", body: #"{"task_type": "fail", "queue": "default"}"#
                ).decodeSuccessBody(as: DeadLetterChangeDocument.self)
                #expect(purge.count == 20)
                #expect(purge.left == 0)
                try await cluster.waitUntil("the purged tasks are gone") {
                    try await self.deadLetterIDs(at: third).isDisjoint(with: mails)
                }
                let gone = try await third.send(.post, "/api/dead-letters/\(mails[0])/retry")
                #expect(gone.status == 404 || gone.status == 409, "\(gone.status)")
            }
        }

        @Test func anyNodeUpdatesAndExplainsScheduledTaskAndKeepsItsHistory() async throws {
            // Without Redis, finished tasks stay in the ledger.
            try await LocalCluster.run(.init(hasRedis: false)) { cluster in
                let (owner, other, third) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                let id = try await owner.submit([#"{"task_type": "echo", "payload": {}, "delay": 600, "priority": 2}"#]
                )[0]
                let why = try await third.get("/api/tasks/\(id)/why", as: TaskExplanationDocument.self)
                #expect(why.reason == "not_due", "\(why)")
                #expect(why.until != nil)
                let rejected = try await other.send(.patch, "/api/tasks/\(id)", body: #"{"priority": 11}"#)
                #expect(rejected.status == 422)
                let changed = try await other.send(.patch, "/api/tasks/\(id)", body: #"{"priority": 9}"#)
                    .decodeSuccessBody(as: TaskDocument.self)
                #expect(changed.priority == 9)

                try await owner.kill()
                try await cluster.awaitHealthy([other, third], within: .seconds(10))
                #expect(try await third.task(id).priority == 9, "changes survive the failover")
                _ = try await third.send(.patch, "/api/tasks/\(id)", body: #"{"run_at": null}"#)
                let done = try await other.get("/api/tasks/\(id)?wait=20", as: TaskDocument.self)
                #expect(done.status == "completed")
                let events = try await third.get("/api/tasks/\(id)/events", as: TaskEventsDocument.self)
                let names = events.events.map(\.event)
                #expect(names.first == "accepted")
                #expect(names.last == "completed")
                #expect(names.filter { $0 == "changed" }.count == 2, "\(names)")
                #expect(events.events.map(\.at.milliseconds) == events.events.map(\.at.milliseconds).sorted())

                // `?at=` reconstructs the task's state at a past time from its event history.
                let changes = events.events.filter { $0.event == "changed" }.map(\.at)
                for (at, expected) in [(done.createdAt, "scheduled"), (changes[0], "scheduled"), (.now, "completed")] {
                    let snapshot = try await third.get("/api/tasks/\(id)?at=\(at.rfc3339)", as: TaskDocument.self)
                    #expect(snapshot.status == expected)
                    #expect(snapshot.priority == (at == done.createdAt ? 2 : 9))
                    #expect((snapshot.result != nil) == (expected == "completed"))
                }
                let before = Timestamp(milliseconds: done.createdAt.milliseconds - 1)
                let none = try await other.send(.get, "/api/tasks/\(id)?at=\(before.rfc3339)")
                #expect(none.status == 404)
                let commandResult = try await Binary.run(
                    ["get", "\(id)", "--at", changes[0].rfc3339, "--node", third.url], home: owner.dataDirectory)
                #expect(commandResult.code == 0, "\(commandResult.output)")
                #expect(commandResult.output.contains("scheduled"), "\(commandResult.output)")
            }
        }
    }
}
