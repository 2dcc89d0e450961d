import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusSimulator

/// Tests that short simulation runs pass, are deterministic, and can report a failure.
@Suite(.secondTier) struct SimulationRunTests {
    private static func run(seed: UInt64, _ settings: [String]) throws -> SimulationReport {
        try SimulationRequest(seed: seed, settings: settings).run()
    }

    @Test(arguments: TestScale.sample([1, 2, 3] as [UInt64], every: 3))
    func shortRunPassesAndIsDeterministic(seed: UInt64) throws {
        // Delayed tasks are disabled because such a short run would end before they are due.
        let settings = ["seconds=60", "nodes=3", "load=60", "intensity=100", "quick=40", "delayed=0"]
        let first = try Self.run(seed: seed, settings)
        #expect(
            first.failure == nil, "seed \(seed): \(first.failure.map { "\($0)" } ?? "")\n\(first.lastEvents.suffix(40))"
        )
        #expect(first.counts["tasks"] ?? 0 > 0)
        #expect(first.events > 1000)
        let second = try Self.run(seed: seed, settings)
        #expect(second.traceHash == first.traceHash, "seed \(seed)")
        #expect(second.events == first.events, "seed \(seed)")
    }

    @Test
    func differentSeedsGiveDifferentRuns() throws {
        let settings = ["seconds=30", "nodes=3"]
        let first = try Self.run(seed: 1, settings)
        let second = try Self.run(seed: 2, settings)
        #expect(first.traceHash != second.traceHash)
    }

    /// With one second of latency, every probe times out and the cluster never forms.
    @Test
    func failureReportIncludesPlanAndLastEvents() throws {
        let report = try Self.run(seed: 1, ["seconds=30", "nodes=4", "latency=1000000", "jitter=100"])
        #expect(report.failure?.property == Invariant.notFormed.rawValue)
        #expect(report.plan.first?.hasPrefix("options: nodes=4 ") == true)
        #expect(!report.lastEvents.isEmpty)
    }

    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func historyAndArchiveAreCheckedAfterDiskLoss() throws {
        let diskLossOnly = PlanOption.all.filter { option in FaultKind.allCases.contains { $0.rawValue == option.name }
        }
        .map { "\($0.name)=\($0.name == "disk-loss" ? 10 : 0)" }
        let report = try Self.run(
            seed: 5,
            diskLossOnly + ["seconds=60", "nodes=3", "copies=2", "intensity=200", "data-loss=0", "load=60", "quick=40"])
        #expect(report.failure == nil, "\(report.failure.map { "\($0)" } ?? "")")
        #expect(report.faults["disk-loss"] ?? 0 > 0)
        #expect(report.counts["archive records"] ?? 0 > 0 && report.counts["completions in history"] ?? 0 > 0)
    }

    /// With one copy of each task, no disk can be lost safely, so the simulator skips every disk loss.
    @Test
    func diskLossSparesTheLastCopy() throws {
        let diskLossOnly = PlanOption.all.filter { option in FaultKind.allCases.contains { $0.rawValue == option.name }
        }
        .map { "\($0.name)=\($0.name == "disk-loss" ? 10 : 0)" }
        let report = try Self.run(
            seed: 5,
            diskLossOnly + ["seconds=60", "nodes=3", "copies=1", "intensity=200", "data-loss=0", "load=60", "quick=40"])
        #expect(report.failure == nil, "\(report.failure.map { "\($0)" } ?? "")")
        #expect(report.faults["disk-loss"] ?? 0 > 0)
        #expect(report.spared["disk-loss"] == report.faults["disk-loss"])
        #expect(report.counts["ledgers destroyed"] == 0)
    }
}
