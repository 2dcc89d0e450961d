/// Minimizes a failing run while the run still violates the same invariant. The shrinker first removes the time after
/// the failure, then faults, operations and nodes, and finally resets unusual options. Every attempt is a complete run.
/// Random choices depend on all earlier events, so a remaining part may be needed only by coincidence.
///
/// Lists are reduced by delta debugging (Zeller and Hildebrandt, 2002).
package struct Shrinker {
    private let request: SimulationRequest
    private let property: String
    private let run: (SimulationRequest) -> SimulationReport?
    private var budget: Int
    private let fixed: [String]
    private var filter: PlanFilter
    private var extra: [String] = []
    /// The report of the smallest failing run so far.
    private var best: SimulationReport

    /// Creates a shrinker for a failing run.
    /// - Parameters:
    ///   - failed: The report that `request` produced.
    ///   - attempts: The maximum number of runs.
    ///   - run: Runs one simulation, or returns nil to end the search.
    package init(
        _ request: SimulationRequest, _ failed: SimulationReport, attempts: Int,
        run: @escaping (SimulationRequest) -> SimulationReport?
    ) throws {
        let settings = try PlanSettings(request.settings)
        self.request = request
        self.run = run
        budget = attempts
        best = failed
        property = failed.failure?.property ?? ""
        filter = settings.filter
        fixed = request.settings.filter { argument in !PlanFilter.names.contains { argument.hasPrefix($0 + "=") } }
    }

    /// Returns the settings of the smallest failing run that was found, and that run's report.
    package mutating func minimize() throws -> (settings: [String], report: SimulationReport) {
        let settings = try PlanSettings(request.settings)
        let plan = SimulationPlan(seed: request.seed, forced: settings.forced, filter: filter)
        shrinkDuration(plan)
        shrinkFaults(plan)
        shrinkOperations(plan)
        for nodes in stride(from: plan.nodes - 1, through: 2, by: -1) {
            var smaller = filter
            smaller.firstNodes = nodes
            guard adoptIfStillFailing(smaller, extraSettings: extra) else { break }
        }
        for plain in [
            "loss=0", "duplication=0", "reorder=0", "yield=0", "drift=0", "latency=60", "disk=80", "jitter=10",
        ] {
            let name = plain.prefix { $0 != "=" }
            if !fixed.contains(where: { $0.hasPrefix(name + "=") }) {
                _ = adoptIfStillFailing(filter, extraSettings: extra + [plain])
            }
        }
        shrinkFaults(SimulationPlan(seed: request.seed, forced: settings.forced, filter: filter))
        return (fixed + extra + filter.arguments, best)
    }

    private mutating func adoptIfStillFailing(_ filter: PlanFilter, extraSettings extra: [String]) -> Bool {
        guard budget > 0 else { return false }
        budget -= 1
        var smaller = request
        smaller.settings = fixed + extra + filter.arguments
        guard let report = run(smaller) else {
            budget = 0
            return false
        }
        guard report.failure?.property == property else { return false }
        self.filter = filter
        self.extra = extra
        best = report
        return true
    }

    /// Tries to end the fault phase just after the failure, because later events cannot have caused it.
    private mutating func shrinkDuration(_ plan: SimulationPlan) {
        guard let failure = best.failure, let began = best.secondsToFaults else { return }
        let end = Int((failure.seconds - began) * 1000) + 1
        guard end > 0, end < plan.faultMilliseconds else { return }
        var smaller = filter
        smaller.until = end
        _ = adoptIfStillFailing(smaller, extraSettings: extra)
    }

    private mutating func shrinkFaults(_ plan: SimulationPlan) {
        shrinkList(plan.faults.map(\.number)) { filter, numbers in filter.faults = numbers }
    }

    private mutating func shrinkOperations(_ plan: SimulationPlan) {
        shrinkList(plan.operations.map(\.number)) { filter, numbers in filter.operations = numbers }
    }

    private mutating func shrinkList(_ itemNumbers: [Int], applyingWith keepOnly: (inout PlanFilter, [Int]) -> Void) {
        var kept = itemNumbers
        var parts = 2
        while !kept.isEmpty, budget > 0 {
            let size = (kept.count + parts - 1) / parts
            var isSmaller = false
            for start in stride(from: 0, to: kept.count, by: size) {
                let without = Array(kept[..<start]) + Array(kept[min(kept.count, start + size)...])
                var smaller = filter
                keepOnly(&smaller, without)
                guard adoptIfStillFailing(smaller, extraSettings: extra) else { continue }
                kept = without
                parts = max(2, parts - 1)
                isSmaller = true
                break
            }
            guard !isSmaller else { continue }
            guard size > 1 else { return }
            parts = min(kept.count, parts * 2)
        }
    }
}
