import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Reports error groups, the outcomes of bulk retries, and alerts.
extension NodeService {
    func errorGroups(matching query: TaskQuery) async -> ErrorOverview {
        let (responses, missing) = await queryAllLedgers(
            .errors, ListRequest(query, limit: 0), within: .seconds(2), featureLevel: Limits.historyFeatureLevel)
        let groups = responses.sorted { $0.key < $1.key }.reduce(into: ErrorGroups()) { $0.add($1.value.groups) }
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
            _ = await callAllNodes(.list, request, within: .seconds(2), featureLevel: request.requiredFeatureLevel)
        }
        return RetryID(number: number, count: UInt32(clamping: ids.count))
    }

    func outcome(of retry: RetryID) async -> RetryOutcome {
        let (responses, missing) = await callAllNodes(
            .retryCounts, retry.number, within: Limits.statusTimeout, featureLevel: Limits.historyFeatureLevel)
        return RetryOutcome(
            id: retry, counts: responses.values.reduce(into: TaskCounts()) { $0.add($1) }, missing: missing)
    }

    func alerts() async -> AlertReport {
        let statuses = await collectStatuses()
        var evaluator = AlertEvaluator(now: node.timestamp)
        evaluator.queues = queueSummaries(from: statuses)
        evaluator.waiting = waitingTasks(from: statuses)
        evaluator.types = await taskTypeReports(from: statuses)
        evaluator.workerList = workerList(from: statuses)
        evaluator.warnings = await clusterReport(from: statuses).warnings
        let stalled = await fetchStalledKeys(statuses)
        evaluator.stalledKeys = stalled.keys.map { key in
            AlertEvaluator.StalledKeyReport(
                key: key.head.spec.orderingKey ?? "", head: makeBlocker(for: makeSnapshot(of: key.head, owner: nil)),
                waiting: key.waiting,
                age: key.age)
        }
        evaluator.stalledKeyCount = stalled.total
        let failing = evaluator.types.filter { $0.isFailing || !$0.breakers.isEmpty }
        for type in failing.prefix(Limits.explainedTypes) {
            evaluator.errors += await errorGroups(matching: TaskQuery(taskType: type.name)).groups.groups
        }
        return AlertReport(alerts: evaluator.alerts, missing: statuses.missing)
    }

    /// Fetches the stalled ordering keys, querying only the nodes that have blocked tasks and understand the request.
    private func fetchStalledKeys(_ statuses: NodeStatuses) async -> StalledKeys {
        let owners = statuses.responses.filter { _, status in
            status.featureLevel >= Limits.alertsFeatureLevel && (status.waiting ?? []).contains { $0.reason == .others }
        }
        let replies: [StalledKeys?] = await concurrentMap(owners.keys.sorted()) { [self] owner in
            let reply = await node.rpc.call(.stalledKeys, (), at: owner, within: .seconds(2))
            return node.valueOrLog(reply, at: .request, "alerts may omit blocked ordering keys on \(owner)")
        }
        var stalled = StalledKeys()
        for case let reply? in replies { stalled.add(reply.keys, total: reply.total) }
        return stalled
    }
}

extension Limits {
    /// The maximum number of failing task types whose errors are fetched for one alert report.
    fileprivate static let explainedTypes = 5
}
