import ApusPrimitives

/// A request to run one simulation, sent to a runner process as one line of JSON. The response is a `SimulationReport`.
package struct SimulationRequest: Codable, Sendable {
    package var seed: UInt64
    /// Arguments of the form `name=value`; see `PlanSettings`.
    package var settings: [String]
    package var isTraced = false
    /// The name of a bug from `Tests/Simulation/Simulator/planted-bugs.patch` to enable. Nil enables no bug.
    package var bug: String?

    package init(seed: UInt64, settings: [String]) {
        self.seed = seed
        self.settings = settings
    }

    package struct PlantedBugError: Error, CustomStringConvertible {
        package let description: String
    }

    /// Runs the simulation.
    ///
    /// - Parameter onFailedAssertion: Receives the report if an `invariant()` is violated. The run cannot continue, so
    ///   the process traps if this closure returns. The closure is process-wide, so runs must not overlap.
    package func run(onFailedAssertion: (@Sendable (SimulationReport) -> Void)? = nil) throws -> SimulationReport {
        let settings = try PlanSettings(settings)
        let plan = SimulationPlan(seed: seed, forced: settings.forced, filter: settings.filter)
        try enablePlantedBug()
        let run = SimulationRun(plan, isTraced: isTraced)
        guard let onFailedAssertion else { return run.execute() }
        InvariantChecks.onViolation = { onFailedAssertion(run.makeReport(failedAssertion: $0)) }
        defer { InvariantChecks.onViolation = nil }
        return run.execute()
    }

    private func enablePlantedBug() throws {
        guard bug == nil else {
            throw PlantedBugError(description: "this build has no planted bugs: use scripts/simulate --mutants")
        }
    }

    /// The names of the planted bugs in this build. Empty unless the patch is applied.
    package static var bugs: [String] { [] }
}
