import ApusAPIModel
import ApusPrimitives
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Idle nodes steal tasks, so work submitted to one node runs on all nodes.
    @Suite(.needsClusterTools) struct WorkStealing {
        @Test func tasksSubmittedToOneNodeAreRunByAllNodes() async throws {
            try await LocalCluster.run { cluster in
                let count = 400
                let milliseconds = 50
                let ids = try await cluster.nodes[0].submit(count, "sleep", #"{"milliseconds": \#(milliseconds)}"#)
                let tasks = try await cluster.awaitOutcomes(of: ids)
                #expect(tasks.count == count)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.attempt == 1 })

                #expect(Set(tasks.compactMap(\.worker)) == Set(cluster.nodes.map(\.name)))
                #expect(tasks.allSatisfy { $0.stolenBy == ($0.worker == $0.node ? nil : $0.worker) })
            }
        }
    }
}
