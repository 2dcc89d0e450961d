import ApusMutator
import Testing

@testable import ApusSimulator

/// Runs each drill on a new cluster, without other faults or clients.
@Suite(.secondTier) struct SimulatedDrillTests {
    private static let quietCluster =
        "seconds=20 faults=none operations=none early-faults=0 data-loss=0 copies=2 redis=1 sync=always latency=500 loss=0 "
        + "disk=300 step-cost=0 tasks-per-step=5 cluster-key=0 workers=0 sqs=0 max-queued=10000 memory=0 separate-machines=1"

    private static let cases = [
        (Drill.stalledDisk, "nodes=3 disk-payloads=1 payload-cache=0"),
        (.allDisksStalled, "nodes=3"),
        (.slowDisk, "nodes=3 topology=flat"),
        (.largePacketLoss, "nodes=3"),
        (.zoneOutage, "nodes=6 topology=zones domains=3"),
        (.zoneOutage, "nodes=4 topology=machines domains=3"),
        (.rollingRestart, "nodes=3 topology=flat"),
        (.fullMemory, "nodes=3 memory=500000 age=0"),
    ]

    @Test(arguments: TestScale.sample(cases, every: 4))
    func clusterPassesDrill(drill: Drill, options: String) throws {
        let settings = "\(Self.quietCluster) \(options) drill=\(drill.rawValue)"
        let report = try SimulationRequest(seed: 1, settings: settings.split(separator: " ").map(String.init)).run()
        #expect(report.failure == nil, "scripts/simulate --seed 1 \(settings)")
        #expect(report.counts["\(drill.rawValue) drills"] == 1)
    }
}
