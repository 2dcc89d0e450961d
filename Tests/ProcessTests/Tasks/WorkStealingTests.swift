import ApusAPIModel
import ApusPrimitives
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Idle nodes steal tasks, so work submitted to one node runs on all nodes.
    @Suite struct WorkStealing {
        @Test func tasksSubmittedToOneNodeAreRunByAllNodes() async throws {
            try await LocalCluster.run { cluster in
                let count = 400
                let milliseconds = 50
                let ids = try await cluster.nodes[0].submit(count, "sleep", #"{"milliseconds": \#(milliseconds)}"#)
                let tasks = try await cluster.awaitOutcomes(of: ids)
                #expect(tasks.count == count)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.attempt == 1 })

                var shares: [String: Int] = [:]
                for task in tasks { shares[task.worker ?? "nobody", default: 0] += 1 }
                #expect(Set(shares.keys) == Set(cluster.nodes.map(\.name)))
                #expect(tasks.allSatisfy { $0.stolenBy == ($0.worker == $0.node ? nil : $0.worker) })

                let startTime = try #require(tasks.map(\.createdAt.milliseconds).min())
                let endTime = try #require(tasks.compactMap(\.finishedAt?.milliseconds).max())
                let makespan = Double(endTime - startTime) / 1000
                let ideal = Double(count * milliseconds) / 1000 / Double(cluster.nodes.count * 4)
                let parts = shares.sorted { $0.key < $1.key }.map { "\($0.key) \($0.value)" }.joined(separator: ", ")
                reportMeasurement(
                    "400 sleeps of 50 ms to one of 3 nodes with 4 slots: \(formatDuration(.seconds(makespan), decimalPlaces: 2)), ideal \(formatDuration(.seconds(ideal), decimalPlaces: 2)); \(parts)"
                )
                // The bound is generous because the test machine is shared with other work.
                #expect(makespan <= 1.5 * ideal)
            }
        }
    }
}
