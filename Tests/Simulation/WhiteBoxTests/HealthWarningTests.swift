import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Foundation
import Synchronization
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Tests that each kind of health warning appears in `status`, the log, the metrics and the alerts.
@Suite(.secondTier) struct HealthWarningTests {
    /// The warning kinds that have a dedicated Prometheus alert, and the metric that each alert uses.
    private static let dedicatedAlertMetrics: [HealthWarning.Kind: String] = [
        .missedSchedule: "apus_schedules_missed", .missingLink: "apus_links_missing", .fullDisk: "apus_disk_full",
        .registry: "apus_redis_connected", .failedBackup: "apus_backup_failures",
    ]

    /// Causes or sustains the condition for a warning on the first node.
    ///
    /// - Returns: Text that the warning in `status` must contain, or nil if the simulator cannot cause the condition
    ///   and the warning must be injected.
    private static func provokeWarning(_ kind: HealthWarning.Kind, in cluster: ClusterFixture) throws -> String? {
        let world = cluster.world
        func requestLease(as info: WorkerInfo) throws {
            var request = LeaseRequest(worker: try #require(NodeName("worker")), taskTypes: ["t"])
            request.info = info
            _ = try cluster.call(at: 0) { [request] in await $0.workers.leaseTasks(request) }
        }
        switch kind {
        case .notReady:
            for node in world.nodes.dropFirst() { node.pause() }
            return "has no quorum"
        case .missingLink:
            var path = PathSettings()
            path.passesDatagrams = true
            for (from, to) in [(0, 1), (1, 0)] {
                world.network.setPath(from: from, to: to, path)
                world.network.cutPath(from: from, to: to)
            }
            world.network.resetConnections(between: 0, and: 1)
            return "allow TCP connections from n1 to"
        case .fullDisk:
            world.nodes[0].disk.settings.capacity = world.nodes[0].disk.usedBytes
            var spec = TaskSpec(type: SimulatedHandler.taskType, payload: Array(repeating: 49, count: 100_000))
            spec.delay = 3_600_000
            world.nodes[0].callService({ [spec] in await $0.submission.submit([spec]) }) { _ in }
            return "is full, so the node rejects new tasks"
        case .slowDisk:
            world.nodes[0].disk.settings.syncLatency = .milliseconds(400)
            cluster.submit(1, to: 0)
            return "a faster or dedicated disk"
        case .registry:
            world.redis?.condition = .full
            return "cannot use Redis"
        case .hangingWorkers:
            try requestLease(as: WorkerInfo(slots: 4, stuck: 2))
            return "2 stuck handlers"
        case .sharedWorkerName:
            for process: UInt32 in [1, 2] { try requestLease(as: WorkerInfo(process: process)) }
            return "a unique name"
        case .unauthenticatedPeers:
            world.nodes[1].sendUnauthorizedLeave(to: world.nodes[0])
            return "rejected an administrative command"
        default: return nil
        }
    }

    @Test(arguments: HealthWarning.Kind.allCases) func warningAppearsInStatusLogAndMetrics(_ kind: HealthWarning.Kind)
        throws
    {
        let lines = Mutex<[String]>([])
        var settings = WorldSettings(seed: 81, nodes: 3)
        settings.journalSegmentBytes = 256 << 10
        settings.logLevel = .notice
        settings.logSink = { node, _, line in if node == 0 { lines.withLock { $0.append(line) } } }
        let cluster = ClusterFixture(settings)
        let node = cluster.world.nodes[0]
        #expect(cluster.waitUntilConverged())
        let label = "concern=\(kind.rawValue)"
        func isLogged(_ expectedText: String = "") -> Bool {
            lines.withLock { $0.contains { $0.hasPrefix(expectedText) && $0.hasSuffix(label) } }
        }
        func injectWarnings(_ injectedWarnings: [HealthWarning]) {
            node.inspect { $0.context.queue.onLoop { $0.health.injectedWarnings = injectedWarnings } }
        }
        func metric() throws -> Metric.Value? {
            let all = try cluster.call(at: 0) { await $0.monitoring.metrics() }
            return all.first { $0.name == "apus_warnings" }?.series.first { $0.labels.first?.value == kind.rawValue }?
                .value
        }
        let checkedKinds = node.inspect {
            $0.context.queue.onLoop { $0.health.warningTextsByKind(on: $0).map(\.0) }
        }
        #expect(checkedKinds?.contains(kind) == true, "no check detects this warning")

        let injected = HealthWarning(kind: kind, text: "something is wrong: do this")
        let expectedText = try Self.provokeWarning(kind, in: cluster)
        if expectedText == nil { injectWarnings([injected]) }
        for _ in 0..<40 where !isLogged() {
            cluster.world.run(for: .seconds(1))
            _ = try Self.provokeWarning(kind, in: cluster)
        }
        #expect(isLogged())
        let warnings = try cluster.call(at: 0) { await $0.monitoring.clusterReport().warnings }
        if kind.isApplicationProblem {
            #expect(warnings.isEmpty)
            // An alert is derived from the tasks and workers themselves, so an injected warning has none.
            if let expectedText {
                let alerts = try cluster.call(at: 0) { await $0.monitoring.alerts().value.map(\.text) }
                #expect(alerts.count { $0.contains(expectedText) } == 1, "\(alerts)")
            }
        } else {
            #expect(warnings.contains { $0.contains(expectedText ?? injected.text) }, "\(warnings)")
        }
        #expect(try [nil, .number(0)].contains(metric()) == false)

        guard expectedText == nil else { return }
        injectWarnings([])
        cluster.world.run(for: Limits.healthWarningInterval * 2)
        #expect(try isLogged("warning cleared") && metric() == .number(0))
    }

    @Test(arguments: HealthWarning.Kind.allCases) func warningTriggersAPrometheusAlert(_ kind: HealthWarning.Kind)
        throws
    {
        let file = URL(filePath: #filePath).deletingLastPathComponent()
            .appending(path: "../../../scripts/deploy/prometheus/apus.rules.yml")
        let rules = try String(contentsOf: file, encoding: .utf8).split(separator: "\n").filter {
            $0.contains("expr: ")
        }
        let common = try #require(rules.first { $0.contains("apus_warnings{kind!~") })
        guard common.split(separator: "\"")[1].split(separator: "|").contains("\(kind.rawValue)") else { return }
        let metric = try #require(
            Self.dedicatedAlertMetrics[kind], "the warning is excluded from ApusConcern and has no alert of its own")
        #expect(rules.contains { $0.contains(metric) })
    }
}
