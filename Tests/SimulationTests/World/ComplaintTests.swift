import ApusPrimitives
import ApusRegistry
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// What a node knows to be wrong, people are told.
@Suite struct ComplaintTests {
    private final class Told<Value>: @unchecked Sendable { var value: Value? }

    private static func ask<Value: Sendable>(
        _ colony: Colony, at node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value
    ) -> Value? {
        let told = Told<Value>()
        colony.world.nodes[node].call(body) { told.value = $0 }
        _ = colony.until(.seconds(15)) { told.value != nil }
        return told.value
    }

    private static func warnings(_ colony: Colony, at node: Int) -> [String] {
        ask(colony, at: node) { await $0.clusterReport() }?.warnings ?? []
    }

    private static func metric(_ name: String, _ colony: Colony, at node: Int) -> Double? {
        let series = ask(colony, at: node) { await $0.metrics() }?.first { $0.name == name }?.series
        return series?.first.flatMap { if case .number(let number) = $0.value { number } else { nil } }
    }

    @Test func whyATaskHasNotEndedNamesALinkThatIsCut() throws {
        let colony = Colony(WorldSettings(seed: 21, nodes: 3))
        let world = colony.world
        #expect(colony.untilWhole())
        colony.submit(12, to: 0, HandlerScript(milliseconds: 60_000))
        world.run(for: .seconds(1))
        var path = PathSettings()
        path.passesDatagrams = true
        for (from, to) in [(0, 1), (1, 0)] {
            world.network.setPath(from: from, to: to, path)
            world.network.cut(from: from, to: to)
        }
        world.network.resetConnections(between: 0, and: 1)
        world.run(for: .seconds(15))
        for executor in [1, 2] {
            let id = try #require(world.observations.runs.first { $0.node == executor }).task
            let detail = Self.ask(colony, at: 2) { (try? await $0.diagnosis(of: id))?.explanation.detail ?? "" }
            #expect(detail?.contains("has had no link to") == (executor == 1), "\(detail ?? "")")
        }
    }

    /// A Redis that is full answers, and is of no use.
    @Test func writesThatTheRegistryRefusesAreToldInItsOwnWords() throws {
        var settings = WorldSettings(seed: 61, nodes: 3)
        settings.drift = 0
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        let redis = try #require(colony.world.redis)
        #expect(Self.warnings(colony, at: 1) == [])
        redis.condition = .full
        // The entries of the members expire.
        colony.world.run(for: .seconds(15))
        let warnings = Self.warnings(colony, at: 1)
        let names = colony.world.nodes.map(\.name.rawValue).joined(separator: ", ")
        #expect(warnings.count == 1 && warnings[0].hasPrefix("\(names) cannot use Redis"), "\(warnings)")
        #expect(warnings.first?.contains("OOM") == true)
        #expect(Self.metric("apus_redis_connected", colony, at: 1) == 0)
        let report = Self.ask(colony, at: 0) { await $0.clusterReport() }
        #expect(report?.members.allSatisfy { $0.status?.isRegistryConnected == false } == true)

        let late = colony.world.addNode(seeds: [])
        late.start()
        colony.world.run(for: .seconds(12))
        let reason = Self.ask(colony, at: 3) { await $0.notReadyReason() } ?? nil
        #expect(
            reason?.contains("has not joined a cluster yet") == true && reason?.contains("OOM") == true,
            "\(reason ?? "")")
        #expect(Self.warnings(colony, at: 3).first == reason)

        redis.condition = .healthy
        #expect(colony.untilWhole())
        colony.world.run(for: .seconds(5))
        #expect(Self.warnings(colony, at: 1) == [])
        #expect(Self.metric("apus_redis_connected", colony, at: 1) == 1)
    }

    @Test func aFiringThatWasMissedIsSeenUntilTheNextOne() throws {
        var settings = WorldSettings(seed: 62, nodes: 3)
        settings.hasRedis = false
        settings.drift = 0
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        let draft = ScheduleDraft(
            name: "nightly", timing: .interval(600_000),
            task: TaskSpec(type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 5).payload))
        guard case .created(let report)? = Self.ask(colony, at: 0, { await $0.setSchedule(draft) }) else {
            Issue.record("it is not made")
            return
        }
        colony.world.run(for: .seconds(590))
        for node in colony.world.nodes { node.crash(.kill) }
        // Two minutes of maintenance.
        colony.world.run(for: .seconds(120))
        for node in colony.world.nodes { node.start() }
        #expect(colony.untilWhole())
        colony.world.run(for: .seconds(12))
        let missed = report.changedAt + .seconds(600)
        let shown = try #require(Self.ask(colony, at: 2) { await $0.schedules(named: "nightly") }?.first)
        #expect(shown.recent == [FiringRecord(time: missed, outcome: .missed)])
        let warnings = Self.warnings(colony, at: 1)
        #expect(
            warnings.count == 1 && warnings[0].contains("nightly missed its run at \(missed.rfc3339)"), "\(warnings)")
        #expect((0..<3).reduce(0) { $0 + (Self.metric("apus_schedules_missed", colony, at: $1) ?? 0) } == 1)
        colony.world.run(for: .seconds(600))
        #expect(Self.warnings(colony, at: 1) == [])
        let later = try #require(Self.ask(colony, at: 2) { await $0.schedules(named: "nightly") }?.first)
        #expect(later.recent.map(\.isMissed) == [true, false])
    }

    /// Null would be taken for the result.
    @Test func aLargeResultWhoseHoldersAreAwayIsNotToldAndLostAfterTenMinutes() throws {
        var settings = WorldSettings(seed: 63, nodes: 5)
        settings.inlineResultBytes = 1000
        settings.hasRedis = false
        settings.drift = 0
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        var script = HandlerScript(milliseconds: 500)
        script.resultBytes = 5000
        colony.submit(16, to: 0, script)
        colony.world.run(for: .seconds(5))
        func look(_ id: TaskID, at node: Int) -> TaskLookup? {
            Self.ask(colony, at: node) { await $0.task(id, wait: nil) }
        }
        // One that another node has run is kept there and by its owner: the backup of its ledger has no copy of the result.
        let tasks = colony.accepted.compactMap { accepted -> TaskSnapshot? in
            if case .found(let task)? = look(accepted.id, at: 0) { task } else { nil }
        }
        let task = try #require(tasks.first { $0.stolenBy != nil && $0.result?.count == 5000 })
        let holders = try #require(task.detached?.holders.map(\.name))
        for node in colony.world.nodes where holders.contains(node.name) { node.crash(.kill) }
        let here = try #require(colony.world.nodes.firstIndex { !holders.contains($0.name) })
        colony.world.run(for: .seconds(30))
        guard case .unavailable(let reason)? = look(task.id, at: here) else {
            Issue.record("it is told as \(String(describing: look(task.id, at: here)))")
            return
        }
        #expect(reason.contains("5000-byte result") && holders.allSatisfy { reason.contains($0.rawValue) }, "\(reason)")
        #expect(
            Self.warnings(colony, at: here).contains { $0.contains("large result") && $0.contains("stored only on") })

        colony.world.run(for: .seconds(600))
        guard case .found(let lost)? = look(task.id, at: here) else {
            Issue.record("it is not told")
            return
        }
        #expect(lost.status == .completed && lost.result == nil && lost.failure?.type == "result_lost")
        #expect(!Self.warnings(colony, at: here).contains { $0.contains("large result") })
        // With its disk one of them brings the result back.
        colony.world.nodes.first { holders.contains($0.name) }?.start()
        #expect(colony.untilWhole())
        colony.world.run(for: .seconds(5))
        guard case .found(let found)? = look(task.id, at: here) else {
            Issue.record("it is not told")
            return
        }
        #expect(found.result?.count == 5000 && found.failure == nil)
    }

    /// A firewall that lets gossip through and no connection.
    @Test func aLinkThatCannotBeMadeIsNamed() throws {
        let colony = Colony(WorldSettings(seed: 64, nodes: 3))
        #expect(colony.untilWhole())
        colony.world.run(for: .seconds(2))
        #expect(Self.metric("apus_links_missing", colony, at: 0) == 0)
        for (from, to) in [(0, 1), (1, 0)] {
            var path = colony.world.network.path(from: from, to: to)
            path.passesDatagrams = true
            colony.world.network.setPath(from: from, to: to, path)
            colony.world.network.cut(from: from, to: to)
        }
        colony.world.run(for: .seconds(30))
        let names = colony.world.nodes.map(\.name.rawValue)
        let warnings = Self.warnings(colony, at: 2)
        #expect(warnings.contains { $0.hasPrefix("\(names[0]) has had no link to \(names[1]) since") }, "\(warnings)")
        #expect(warnings.contains { $0.hasPrefix("\(names[1]) has had no link to \(names[0]) since") }, "\(warnings)")
        #expect(Self.metric("apus_links_missing", colony, at: 0) == 1)
        #expect(Self.metric("apus_links_missing", colony, at: 2) == 0)
    }
}
