import ApusMutator
import ApusPrimitives
import ApusViews
import Foundation
import Testing

/// Tests fencing in a simulated cluster under random faults. `APUS_SEED=n` runs one seed with a trace, and
/// `APUS_SEEDS=n` runs n seeds.
@Suite struct FenceSimulationTests {
    private static func environmentNumber(_ name: String) -> UInt64? {
        ProcessInfo.processInfo.environment[name].flatMap { UInt64($0) }
    }

    private static func runSimulation(_ seed: UInt64, flaw: FenceFlaw? = nil, trace: Bool = false) -> (
        Violation?, terms: Int
    ) {
        var cluster = FenceCluster(seed: seed, flaw: flaw)
        if trace { cluster.trace = { print($0) } }
        do throws(Violation) {
            try cluster.run()
            return (nil, cluster.terms)
        } catch {
            return (error, cluster.terms)
        }
    }

    @Test func deposedPrimaryNeverStartsATaskAfterItsSuccessorDoes() {
        if let seed = Self.environmentNumber("APUS_SEED") {
            let flaw = ProcessInfo.processInfo.environment["APUS_FLAW"].flatMap { FenceFlaw(rawValue: $0) }
            let (violation, _) = Self.runSimulation(seed, flaw: flaw, trace: true)
            #expect(violation == nil, "\(violation?.message ?? "")")
            return
        }
        let count =
            Self.environmentNumber("APUS_SEEDS")
            ?? (Self.environmentNumber("APUS_THOROUGH") == 1 ? 50 : TestScale.isQuick ? 4 : 20)
        var terms = 0
        for seed in 1...count {
            let (violation, started) = Self.runSimulation(seed)
            terms += started
            if let violation {
                Issue.record("\(violation)")
                return
            }
        }
        print("\(count) seeds, tasks were started in \(terms) terms")
        #expect(terms >= 3 * Int(count), "too few primaries started a task for the test to be meaningful")
    }

    /// Verifies that the invariant checks detect the bugs they are meant to detect.
    @Test(ViewSimulationTests.detectsFlaws, arguments: FenceFlaw.allCases)
    func everyFencingFlawIsDetected(flaw: FenceFlaw) {
        let limit = Self.environmentNumber("APUS_SEEDS") ?? 3000
        for seed in 1...limit {
            if let violation = Self.runSimulation(seed, flaw: flaw).0 {
                print("\(flaw.rawValue): \(violation)")
                #expect(Self.runSimulation(seed).0 == nil, "the run also fails without the flaw")
                return
            }
        }
        Issue.record("no run detects \(flaw.rawValue)")
    }
}
