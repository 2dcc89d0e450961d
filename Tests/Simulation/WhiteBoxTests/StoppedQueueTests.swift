import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Tests that a request which reaches the queue of a stopping node gets a response.
@Suite(.secondTier) struct StoppedQueueTests {
    private let cluster = ClusterFixture(WorldSettings(seed: 1, nodes: 1))

    init() throws {
        try #require(cluster.waitUntilConverged())
        cluster.world.nodes[0].inspect { $0.context.queue.onLoop { $0.stop() } }
    }

    @Test func waitForACommitFails() {
        let isCommitted = cluster.world.nodes[0].inspect { core in
            core.context.queue.onLoop { queue in
                var isCommitted: Bool?
                queue.whenCommitted(requestNumber: queue.commits.nextRequestNumber()) { isCommitted = $0 }
                return isCommitted
            }
        }
        #expect(isCommitted == .some(false))
    }

    @Test(arguments: [1, Limits.acceptedPerTurn + 1]) func submissionIsRejected(taskCount: Int) {
        let specs = Array(repeating: TaskSpec(type: SimulatedHandler.taskType, payload: [49]), count: taskCount)
        let isRejected = cluster.world.nodes[0].inspect { core in
            core.context.queue.onLoop { queue in
                var isRejected = false
                queue.acceptTasks(specs, ids: nil) { if case .failure(.notAnOwner) = $0 { isRejected = true } }
                return isRejected
            }
        }
        #expect(isRejected == true)
    }
}
