import ApusMutator
import Foundation
import Testing

/// Tests the state machines of several nodes together under crashes, partitions, false suspicions and drains.
@Suite struct LedgerSimulationTests {
    /// Returns the seeds to run. `APUS_SEED` selects one seed, and `APUS_SEEDS` sets the number of seeds. The default
    /// number is `count` with `APUS_THOROUGH=1`, and half of `count` otherwise.
    static func seeds(_ count: UInt64, from first: UInt64) -> [UInt64] {
        let environment = ProcessInfo.processInfo.environment
        if let seed = environment["APUS_SEED"].flatMap(UInt64.init) { return [seed] }
        let usual = environment["APUS_THOROUGH"] == "1" ? count : count / 2
        return TestScale.sample(first..<first + (environment["APUS_SEEDS"].flatMap(UInt64.init) ?? usual), every: 7)
    }

    static func runSimulations(_ settings: LedgerSimulation.Settings, _ seeds: [UInt64], _ name: String) {
        var totals = (accepted: 0, runs: 0, steps: 0, newRuns: 0)
        for seed in seeds {
            let simulation = LedgerSimulation(seed: seed, settings: settings)
            simulation.isTracing = seeds.count == 1
            let violation = simulation.run()
            if violation != nil { for line in simulation.trace { print(line) } }
            #expect(violation == nil, "\(name): rerun with APUS_SEED=\(seed)")
            totals.accepted += simulation.oracle.accepted.count
            totals.runs += simulation.oracle.runs
            totals.steps += simulation.steps
            totals.newRuns += simulation.oracle.manualRetries
        }
        // Guards against a simulation that passes because nothing happened.
        #expect(totals.accepted > 5 * seeds.count)
        #expect(totals.runs > 5 * seeds.count)
        #expect(totals.newRuns > 0 || seeds.count < 20)
        print("\(name): \(seeds.count) seeds, \(totals.accepted) tasks, \(totals.runs) runs, \(totals.steps) steps")
    }

    @Test func invariantsHoldWithTwoReplicasOnFourNodes() {
        Self.runSimulations(.init(), Self.seeds(60, from: 1), "two replicas")
    }

    @Test func invariantsHoldWithThreeReplicasOnFourNodes() {
        Self.runSimulations(.init(copies: 3, crashes: 3), Self.seeds(40, from: 1000), "three replicas")
    }

    /// Covers copies of several chunks, with links that break during the transfer.
    @Test func invariantsHoldWithLargePayloads() {
        Self.runSimulations(
            .init(nodes: 3, linkFailures: 12, payload: 200_000), Self.seeds(40, from: 2000), "large payloads")
    }

    /// Covers new primaries that inherit uncommitted entries while a learner is catching up.
    @Test func invariantsHoldWithThreeReplicasAndLargePayloads() {
        Self.runSimulations(
            .init(copies: 3, suspicions: 3, linkFailures: 15, drains: 2, payload: 200_000), Self.seeds(40, from: 4000),
            "three replicas with large payloads")
    }

    @Test func invariantsHoldWithFrequentFalseSuspicions() {
        Self.runSimulations(
            .init(nodes: 3, crashes: 1, suspicions: 4, drains: 0), Self.seeds(40, from: 3000), "suspicions")
    }
}
