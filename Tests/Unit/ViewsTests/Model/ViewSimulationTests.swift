import ApusPrimitives
import ApusViews
import Foundation
import Testing

/// Tests view agreement in a simulated cluster under random faults. `APUS_SEED=n` runs one seed with a trace, and
/// `APUS_SEEDS=n` runs n seeds.
@Suite struct ViewSimulationTests {
    private static func environmentNumber(_ name: String) -> UInt64? {
        ProcessInfo.processInfo.environment[name].flatMap { UInt64($0) }
    }

    /// Counts of the special cases that a series of runs has covered.
    private struct Tally {
        var excused = 0
        var recovered = 0
        var claimed = 0
        var alone = 0
        var votesInDirectories = 0
    }

    /// Runs one seed, adds its counts to `tally`, and returns its violation, if any.
    private static func runSimulation(
        _ seed: UInt64, flaw: Flaw? = nil, trace: Bool = false, into tally: inout Tally
    ) -> Violation? {
        var cluster = SimulatedCluster(seed: seed, flaw: flaw)
        if trace { cluster.trace = { print($0) } }
        do throws(Violation) {
            try cluster.run()
            // If no disk is lost and all nodes return, the cluster must settle without help.
            if cluster.oracle.hasNoCluster || cluster.oracle.isRecovered, !cluster.allowsPermanentLoss {
                return Violation(seed: seed, message: "voters are missing although none was lost")
            }
            tally.excused += cluster.oracle.hasNoCluster ? 1 : 0
            tally.recovered += cluster.oracle.isRecovered ? 1 : 0
            tally.claimed += cluster.oracle.claimed
            tally.alone += cluster.oracle.alone
            tally.votesInDirectories += cluster.oracle.votesInDirectories
            return nil
        } catch {
            return error
        }
    }

    @Test func invariantsHoldForEverySeed() {
        var tally = Tally()
        if let seed = Self.environmentNumber("APUS_SEED") {
            let violation = Self.runSimulation(seed, trace: true, into: &tally)
            #expect(violation == nil, "\(violation?.message ?? "")")
            return
        }
        let count = Self.environmentNumber("APUS_SEEDS") ?? (Self.environmentNumber("APUS_THOROUGH") == 1 ? 250 : 100)
        for seed in 1...count {
            if let violation = Self.runSimulation(seed, into: &tally) {
                Issue.record("\(violation)")
                return
            }
        }
        print("\(count) seeds: \(tally)")
        #expect(tally.excused <= count / 5, "too many runs lost too much data to test convergence")
        #expect(tally.claimed > 0 && tally.alone > 0 && tally.votesInDirectories > 0 && tally.recovered > 0)
    }

    /// Detecting a rare flaw takes thousands of runs, so `scripts/simulate --mutants` runs these tests with optimization.
    static let detectsFlaws = ConditionTrait.enabled(
        if: AgreementBug.arePlanted, "requires a build with Tests/Simulation/Simulator/planted-bugs.patch")

    /// Verifies that the invariant checks detect the bugs they are meant to detect.
    @Test(detectsFlaws, arguments: EnvironmentFlaw.allCases)
    func everyInjectedFlawIsDetected(flaw: EnvironmentFlaw) { Self.expectDetection(of: .environment(flaw)) }

    /// A planted bug affects the whole process, so no other test may run at the same time.
    @Test(detectsFlaws, .serialized, arguments: AgreementBug.allCases)
    func everyPlantedAgreementBugIsDetected(bug: AgreementBug) {
        AgreementBug.plant(bug)
        defer { AgreementBug.plant(nil) }
        Self.expectDetection(of: .mutation(bug))
    }

    private static func expectDetection(of flaw: Flaw) {
        var tally = Tally()
        let limit = Self.environmentNumber("APUS_SEEDS") ?? 3000
        for seed in 1...limit {
            if let violation = Self.runSimulation(seed, flaw: flaw, into: &tally) {
                print("\(flaw): \(violation)")
                guard case .mutation = flaw else { return }
                AgreementBug.plant(nil)
                #expect(Self.runSimulation(seed, flaw: flaw, into: &tally) == nil, "the run also fails without the bug")
                return
            }
        }
        Issue.record("no run detects \(flaw)")
    }
}
