import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Any node accepts a task and returns its status, and results are stored in Redis.
    @Suite(.needsClusterTools) struct AnyNode {
        @Test func tasksSubmittedToAnyNodeCompleteAndAreVisibleOnEveryNode() async throws {
            try await LocalCluster.run { cluster in
                let count = 300
                var ids: [TaskID] = []
                for number in 0..<count {
                    let node = cluster.nodes[number % cluster.nodes.count]
                    let accepted = try await node.submit("echo", #"{"number": \#(number)}"#)
                    #expect(accepted.durability.level == "replicated")
                    #expect(accepted.durability.holders.count == 2)
                    ids.append(accepted.id)
                }
                #expect(Set(ids).count == count)

                for (number, id) in ids.enumerated() {
                    // Query a different node than the one that accepted the task.
                    let other = cluster.nodes[(number + 1) % cluster.nodes.count]
                    let task = try await other.get("/api/tasks/\(id)?wait=20", as: TaskDocument.self)
                    #expect(task.status == "completed")
                    #expect(task.result?.text == #"{"number":\#(number)}"#)
                    #expect(task.attempt == 1)
                }
                for id in ids.prefix(20) {
                    var seen: Set<TaskDocument> = []
                    for node in cluster.nodes { seen.insert(try await node.task(id)) }
                    #expect(seen.count == 1, "every node reports the same state for \(id)")
                }
                let names = ids.map(\.description)
                try await cluster.waitUntil("all results are in Redis") {
                    try cluster.redis.results(of: names, cluster: cluster.name) == count
                }
                guard case .text(let seconds) = try cluster.redis.execute("TTL", "apus:test:result:\(names[7])")
                else { throw HarnessError("the result of \(names[7]) is not a string with a TTL") }
                #expect(try cluster.redis.results(of: [ids[7]], cluster: cluster.name).map(\.id) == [ids[7]])
                #expect(Int(seconds).map { (1...86_400).contains($0) } == true)
            }
        }
    }
}
