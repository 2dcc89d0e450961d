import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Restores a backup that was taken during a simulation into a new cluster of another size. The tasks of `TenantClients`
/// must respect their limits and keys there, and finish.
///
/// `@unchecked`: used only on the simulation thread.
final class RestoreRun: @unchecked Sendable {
    private static let timeout = Duration.seconds(600)

    private let plan: SimulationPlan
    private let eventLog: EventLog
    private let cluster: APICluster
    private let groundTruth: GroundTruth
    private let inspector: ClusterInspector
    private let checker: TenantChecker
    private var violation: Violation?

    /// - Parameter time: The time at which the new cluster's wall clocks start.
    init(_ plan: SimulationPlan, at time: Instant, eventLog: EventLog) throws {
        self.plan = plan
        self.eventLog = eventLog
        var settings = WorldSettings(seed: plan.seed &+ 1 << 32, nodes: plan.nodes % 4 + 1)
        settings.slots = 32
        cluster = try APICluster(settings)
        for node in cluster.world.nodes { node.clock.jumpWallClock(by: time - Instant.zero) }
        groundTruth = GroundTruth(cluster.world, allowsDataLoss: false)
        inspector = ClusterInspector(groundTruth, Submissions(), eventLog)
        checker = TenantChecker(groundTruth, inspector, updateGroundTruth: groundTruth.recordStoredViews)
    }

    /// Returns the number of attempts that were checked.
    func restoreAndCheck(_ backup: [UInt8]) throws -> Int {
        let world = cluster.world
        let prefetchChecker = PrefetchChecker(world, inspector)
        let workers = SimulatedWorkers(plan, world: world, prefetchChecker: prefetchChecker, eventLog: eventLog)
        workers.stopFaults()
        workers.start()
        world.observations.observer = { [weak self] index in
            guard let self, cluster.world.observations.runs[index].end == nil else { return }
            cluster.world.schedule(after: .zero) { [weak self] in self?.checkStart(ofRunAt: index) }
        }
        // The pause lets the checker see the restored limits before the first lease.
        let problem = try cluster.callService { service -> String? in
            var options = RestoreOptions()
            options.pausesQueues = true
            do { _ = try await service.backups.restoreBackup(backup, options) } catch { return "\(error)" }
            return nil
        }
        if let problem { throw APICluster.Failure(problem) }
        world.run(for: .milliseconds(100))
        violation = violation ?? groundTruth.recordStoredViews()
        checker.limits.recordBaseline()
        _ = try cluster.request("PATCH", "/api/queues/\(TenantRequest.queue)", #"{"paused": false}"#)
        for schedule in groundTruth.view?.settings.schedules ?? [] {
            _ = try cluster.request("DELETE", "/api/schedules/\(schedule.name)")
        }
        try runUntilFinished()
        return checker.keys.starts.count
    }

    private func checkStart(ofRunAt index: Int) {
        violation = violation ?? checker.checkStart(ofRunAt: index, requests: nil)
    }

    private func runUntilFinished() throws {
        let deadline = cluster.world.now + Self.timeout
        while true {
            cluster.world.run(for: .seconds(1))
            if let violation = violation ?? groundTruth.recordStoredViews() { throw violation }
            checker.limits.recordBaseline()
            let open = groundTruth.currentRecords { $0.spec.isTenantTask && !$0.status.isFinal }
            guard !open.isEmpty else { return }
            guard cluster.world.now < deadline else {
                let tasks = open.prefix(8).map { "\($0.id) (\($0.spec.type), \($0.status.name), \($0.claimState))" }
                throw Violation(.notDrained, "\(open.count) tasks are unfinished: \(tasks)", at: cluster.world.now)
            }
            // A backup is not a snapshot, and a task waits an hour for another one that the backup lacks.
            for record in open {
                let awaited = record.pendingParents + record.awaited.map(\.id)
                guard awaited.contains(where: { groundTruth.currentRecord(of: $0) == nil }) else { continue }
                guard record.spec.type != TaskSpec.nestedType else { return }
                _ = try cluster.request("DELETE", "/api/tasks/\(record.id)")
            }
        }
    }
}
