/// What a process of the runner is asked to do: one line of JSON; the answer is a `SimulationReport`.
package struct SimulationRequest: Codable, Sendable {
    package var seed: UInt64
    /// `name=value` each: see `PlanSettings`.
    package var settings: [String]
    package var isTraced = false
    /// The name of a bug in `Tests/Simulator/planted-bugs.patch`.
    package var bug: String?

    package init(seed: UInt64, settings: [String]) {
        self.seed = seed
        self.settings = settings
    }

    package struct PlantedBugError: Error, CustomStringConvertible {
        package let description: String
    }

    package func run() throws -> SimulationReport {
        let settings = try PlanSettings(settings)
        let plan = SimulationPlan(seed: seed, forced: settings.forced, filter: settings.filter)
        try enablePlantedBug()
        return SimulationRun(plan, isTraced: isTraced).execute()
    }

    private func enablePlantedBug() throws {
        guard bug == nil else {
            throw PlantedBugError(description: "this build has no planted bugs: use scripts/simulate --mutants")
        }
    }

    /// All that this build has.
    package static var bugs: [String] { [] }
}
