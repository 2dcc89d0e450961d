import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Errors by their cause, what came of running them again, and what needs somebody.
extension NodeService {
    func errors(_ query: TaskQuery) async -> ErrorOverview {
        let (answers, missing) = await lookEverywhere(
            .errors, ListRequest(query, limit: 0), within: .seconds(2), isNew: true)
        let groups = answers.sorted { $0.key < $1.key }.reduce(into: ErrorGroups()) { $0.add($1.value.groups) }
        return ErrorOverview(groups: groups, at: node.timestamp, missing: missing)
    }

    func outcome(of retry: RetryID) async -> RetryOutcome {
        let (answers, missing) = await callAll(.retried, retry.number, within: Limits.statusPatience, isNew: true)
        return RetryOutcome(
            id: retry, counts: answers.values.reduce(into: TaskCounts()) { $0.add($1) }, missing: missing)
    }

    func troubles() async -> TroubleReport {
        let all = await everybody()
        var facts = TroubleFacts(now: node.timestamp)
        facts.queues = queues(all)
        facts.waiting = waiting(all)
        facts.types = await taskTypeReports(all)
        facts.workforce = workforce(all)
        // Open breakers and handlers that hang have lines of their own.
        let told = Set(breakers(all) + WorkerTrouble.hanging(notes(all).map(\.0)))
        facts.warnings = await cluster(all).warnings.filter { !told.contains($0) }
        let failing = facts.types.filter { $0.isFailing || !$0.breakers.isEmpty }
        for type in failing.prefix(Limits.explainedTypes) {
            facts.errors += await errors(TaskQuery(taskType: type.name)).groups.groups
        }
        return TroubleReport(troubles: facts.troubles, missing: all.missing)
    }
}

extension Limits {
    /// Failing types whose errors are looked up for one list of troubles.
    fileprivate static let explainedTypes = 5
}
