import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// The nodes' part of isolating a task that crashes its worker. The conformance suite covers the workers' part.
@Suite(.secondTier) struct CrashIsolationTests {
    @Test(arguments: [1, 3]) func onlyTheTaskThatCrashesAloneFails(nodes: Int) throws {
        let cluster = try APICluster(nodes: nodes)
        let ids = try (0..<30).map { try cluster.submit(#""max_retries": 0, "payload": \#($0)"#) }
        let crash = TaskFailure(type: TaskFailure.sharedProcessEnded, message: "killed", isRetryable: true)
        var limits: [UInt32?] = []
        try cluster.wait(for: "all tasks", upTo: .seconds(120)) {
            let tasks = try cluster.leaseReadyTasks()
            let running = tasks.prefix(tasks.compactMap(\.maxRunning).min().map(Int.init) ?? .max)
            let killer = running.first { $0.spec.payload == Array("7".utf8) }
            if let killer { limits.append(killer.maxRunning) }
            for task in tasks.dropFirst(running.count) { try cluster.reportOutcome(task.lease, .unstarted) }
            for task in running {
                try cluster.reportOutcome(task.lease, killer == nil ? .completed([0x31]) : .failed(crash))
            }
            return try tasks.isEmpty && ids.allSatisfy { try cluster.get($0)["status"] != "pending" }
        }
        #expect(limits == [nil, nil, 10, 1, 1])
        #expect(try ids.filter { try cluster.get($0)["status"] != "completed" } == [ids[7]])
    }
}
