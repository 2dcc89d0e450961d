import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Errors by their cause, what came of running them again, and what needs somebody.
extension NodeService {
    func errors(_ query: TaskQuery) async -> ErrorOverview {
        let (answers, missing) = await lookEverywhere(
            .errors, ListRequest(query, limit: 0), within: .seconds(2), vocabulary: Limits.vocabularyOfPast)
        let groups = answers.sorted { $0.key < $1.key }.reduce(into: ErrorGroups()) { $0.add($1.value.groups) }
        return ErrorOverview(groups: groups, at: node.timestamp, missing: missing)
    }

    func trackRetry(of ids: [TaskID]) async -> RetryID? {
        let ids = Set(ids).sorted()
        guard !ids.isEmpty else { return nil }
        let number = UInt64(clamping: node.scheduler.microsecondsSince1970)
        for start in stride(from: 0, to: ids.count, by: Limits.listedIDs) {
            var request = ListRequest(TaskQuery(), limit: 0)
            (request.ids, request.retry) = (Array(ids[start...].prefix(Limits.listedIDs)), number)
            // The tasks of an owner that does not respond are counted as unknown.
            _ = await callAll(.list, request, within: .seconds(2), vocabulary: request.vocabulary)
        }
        return RetryID(number: number, count: UInt32(clamping: ids.count))
    }

    func outcome(of retry: RetryID) async -> RetryOutcome {
        let (answers, missing) = await callAll(
            .retried, retry.number, within: Limits.statusPatience, vocabulary: Limits.vocabularyOfPast)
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
        facts.warnings = await cluster(all).warnings
        let stalled = await stalledKeys(all)
        facts.stalledKeys = stalled.keys.map { key in
            TroubleFacts.StalledKeyReport(
                key: key.head.spec.orderingKey ?? "", head: blocker(snapshot(key.head, nil)), waiting: key.waiting,
                age: key.age)
        }
        facts.stalledKeyCount = stalled.total
        let failing = facts.types.filter { $0.isFailing || !$0.breakers.isEmpty }
        for type in failing.prefix(Limits.explainedTypes) {
            facts.errors += await errors(TaskQuery(taskType: type.name)).groups.groups
        }
        return TroubleReport(troubles: facts.troubles, missing: all.missing)
    }

    /// Asks only the nodes that have blocked tasks and understand the request.
    private func stalledKeys(_ all: Everybody) async -> StalledKeys {
        let owners = all.answers.filter { _, status in
            status.vocabulary >= Limits.vocabularyOfAlerts && (status.waiting ?? []).contains { $0.reason == .others }
        }
        let replies: [StalledKeys?] = await together(owners.keys.sorted()) { [self] owner in
            let reply = await node.call(.stalledKeys, (), at: owner, within: .seconds(2))
            return node.value(of: reply, at: .question, "alerts may omit blocked ordering keys on \(owner)")
        }
        var stalled = StalledKeys()
        for case let reply? in replies { stalled.add(reply.keys, total: reply.total) }
        return stalled
    }
}

extension Limits {
    /// Failing types whose errors are looked up for one list of troubles.
    fileprivate static let explainedTypes = 5
}
