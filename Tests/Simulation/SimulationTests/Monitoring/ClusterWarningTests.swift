import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusRegistry
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests that the problems a node detects are reported to operators.
@Suite(.secondTier) struct ClusterWarningTests {
    private static func warnings(_ cluster: ClusterFixture, at node: Int) -> [String] {
        cluster.response(from: node) { await $0.monitoring.clusterReport() }?.warnings ?? []
    }

    private static func metric(_ name: String, _ cluster: ClusterFixture, at node: Int) -> Double? {
        let series = cluster.response(from: node) { await $0.monitoring.metrics() }?.first { $0.name == name }?.series
        return series?.first.flatMap { if case .number(let number) = $0.value { number } else { nil } }
    }

    @Test func taskDiagnosisNamesABrokenLink() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 21, nodes: 3))
        let world = cluster.world
        #expect(cluster.waitUntilConverged())
        cluster.submit(12, to: 0, HandlerScript(milliseconds: 60_000))
        world.run(for: .seconds(1))
        var path = PathSettings()
        path.passesDatagrams = true
        for (from, to) in [(0, 1), (1, 0)] {
            world.network.setPath(from: from, to: to, path)
            world.network.cutPath(from: from, to: to)
        }
        world.network.resetConnections(between: 0, and: 1)
        world.run(for: .seconds(15))
        for executor in [1, 2] {
            let id = try #require(world.observations.runs.first { $0.node == executor }).task
            let detail = cluster.response(from: 2) { (try? await $0.tasks.diagnosis(of: id))?.explanation.detail ?? "" }
            #expect(detail?.contains("has had no link to") == (executor == 1), "\(detail ?? "")")
        }
    }

    /// A Redis that is out of memory still responds but rejects writes.
    @Test func rejectedRegistryWritesAreReportedWithTheRedisError() throws {
        var settings = WorldSettings(seed: 61, nodes: 3)
        settings.drift = 0
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        let redis = try #require(cluster.world.redis)
        #expect(Self.warnings(cluster, at: 1) == [])
        redis.condition = .full
        // Wait until the members' registrations expire.
        cluster.world.run(for: .seconds(15))
        let warnings = Self.warnings(cluster, at: 1)
        let names = cluster.world.nodes.map(\.name.rawValue).joined(separator: ", ")
        #expect(warnings.count == 1 && warnings[0].hasPrefix("\(names) cannot use Redis"), "\(warnings)")
        #expect(warnings.first?.contains("OOM") == true)
        #expect(Self.metric("apus_redis_connected", cluster, at: 1) == 0)
        let report = cluster.response(from: 0) { await $0.monitoring.clusterReport() }
        #expect(report?.members.allSatisfy { $0.status?.isRegistryConnected == false } == true)

        let late = cluster.world.addNode(seeds: [])
        late.start()
        cluster.world.run(for: .seconds(12))
        let reason = cluster.response(from: 3) { await $0.health.notReadyReason() } ?? nil
        #expect(
            reason?.contains("has not joined a cluster yet") == true && reason?.contains("OOM") == true,
            "\(reason ?? "")")
        #expect(Self.warnings(cluster, at: 3).first == reason)

        redis.condition = .healthy
        #expect(cluster.waitUntilConverged())
        cluster.world.run(for: .seconds(5))
        #expect(Self.warnings(cluster, at: 1) == [])
        #expect(Self.metric("apus_redis_connected", cluster, at: 1) == 1)
    }

    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func missedFiringIsReportedUntilTheNextFiring() throws {
        var settings = WorldSettings(seed: 62, nodes: 3)
        settings.hasRedis = false
        settings.drift = 0
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        let draft = ScheduleDraft(
            name: "nightly", timing: .interval(600_000),
            task: TaskSpec(type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 5).payload))
        guard case .created(let report)? = cluster.response(from: 0, { await $0.schedules.setSchedule(draft) }) else {
            Issue.record("the schedule was not created")
            return
        }
        cluster.world.run(for: .seconds(590))
        for node in cluster.world.nodes { node.crash(.kill) }
        // Simulate two minutes of downtime.
        cluster.world.run(for: .seconds(120))
        for node in cluster.world.nodes { node.start() }
        #expect(cluster.waitUntilConverged())
        cluster.world.run(for: .seconds(12))
        let missed = report.changedAt + .seconds(600)
        let shown = try #require(cluster.response(from: 2) { await $0.schedules.schedules(named: "nightly") }?.first)
        #expect(shown.recent == [FiringRecord(time: missed, outcome: .missed)])
        let warnings = Self.warnings(cluster, at: 1)
        #expect(
            warnings.count == 1 && warnings[0].contains("nightly missed its run at \(missed.rfc3339)"), "\(warnings)")
        #expect((0..<3).reduce(0) { $0 + (Self.metric("apus_schedules_missed", cluster, at: $1) ?? 0) } == 1)
        cluster.world.run(for: .seconds(600))
        #expect(Self.warnings(cluster, at: 1) == [])
        let later = try #require(cluster.response(from: 2) { await $0.schedules.schedules(named: "nightly") }?.first)
        #expect(later.recent.map(\.isMissed) == [true, false])
    }

    /// Returning null instead would be mistaken for the task's result.
    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func largeResultWithoutHoldersIsUnavailableThenLostAfterTenMinutes() throws {
        var settings = WorldSettings(seed: 63, nodes: 5)
        settings.inlineResultBytes = 1000
        settings.hasRedis = false
        settings.drift = 0
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        var script = HandlerScript(milliseconds: 500)
        script.resultBytes = 5000
        cluster.submit(16, to: 0, script)
        cluster.world.run(for: .seconds(5))
        func lookUpTask(_ id: TaskID, at node: Int) -> TaskLookup? {
            cluster.response(from: node) { await $0.tasks.task(id, wait: nil) }
        }
        // A stolen task's result is stored on the thief and the owner. The ledger's secondary must survive them.
        let tasks = cluster.accepted.compactMap { accepted -> TaskSnapshot? in
            if case .found(let task)? = lookUpTask(accepted.id, at: 0) { task } else { nil }
        }
        let view = try #require(cluster.world.nodes[0].inspect(\.view) ?? nil)
        let secondaries = view.ledgers.filter { $0.primary.name == cluster.world.nodes[0].name }.flatMap(\.secondaries)
        let stolen = tasks.filter { $0.stolenBy != nil && $0.result?.count == 5000 }
        let task = try #require(stolen.first { $0.detached?.holders.contains(where: secondaries.contains) == false })
        let holders = try #require(task.detached?.holders.map(\.name))
        for node in cluster.world.nodes where holders.contains(node.name) { node.crash(.kill) }
        let survivor = try #require(cluster.world.nodes.firstIndex { !holders.contains($0.name) })
        cluster.world.run(for: .seconds(30))
        guard case .unavailable(let reason)? = lookUpTask(task.id, at: survivor) else {
            Issue.record(
                "expected the task to be unavailable, got \(String(describing: lookUpTask(task.id, at: survivor)))")
            return
        }
        #expect(reason.contains("5000-byte result") && holders.allSatisfy { reason.contains($0.rawValue) }, "\(reason)")
        #expect(
            Self.warnings(cluster, at: survivor).contains {
                $0.contains("large result") && $0.contains("stored only on")
            })

        cluster.world.run(for: .seconds(600))
        guard case .found(let lost)? = lookUpTask(task.id, at: survivor) else {
            Issue.record("the task was not found")
            return
        }
        #expect(lost.status == .completed && lost.result == nil && lost.failure?.type == "result_lost")
        #expect(!Self.warnings(cluster, at: survivor).contains { $0.contains("large result") })
        // The result is available again once a holder restarts with its disk.
        cluster.world.nodes.first { holders.contains($0.name) }?.start()
        #expect(cluster.waitUntilConverged())
        cluster.world.run(for: .seconds(5))
        guard case .found(let found)? = lookUpTask(task.id, at: survivor) else {
            Issue.record("the task was not found")
            return
        }
        #expect(found.result?.count == 5000 && found.failure == nil)
    }

    /// Simulates a firewall that passes gossip datagrams but blocks TCP connections.
    @Test func missingLinkIsReported() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 64, nodes: 3))
        #expect(cluster.waitUntilConverged())
        cluster.world.run(for: .seconds(2))
        #expect(Self.metric("apus_links_missing", cluster, at: 0) == 0)
        for (from, to) in [(0, 1), (1, 0)] {
            var path = cluster.world.network.pathSettings(from: from, to: to)
            path.passesDatagrams = true
            cluster.world.network.setPath(from: from, to: to, path)
            cluster.world.network.cutPath(from: from, to: to)
        }
        cluster.world.run(for: .seconds(30))
        let names = cluster.world.nodes.map(\.name.rawValue)
        let warnings = Self.warnings(cluster, at: 2)
        #expect(warnings.contains { $0.hasPrefix("\(names[0]) has had no link to \(names[1]) since") }, "\(warnings)")
        #expect(warnings.contains { $0.hasPrefix("\(names[1]) has had no link to \(names[0]) since") }, "\(warnings)")
        #expect(Self.metric("apus_links_missing", cluster, at: 0) == 1)
        #expect(Self.metric("apus_links_missing", cluster, at: 2) == 0)
    }
}
