import ApusMembership
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Serves reports, live statistics, alerts and metrics. Except for the metrics, which describe this node alone, each
/// request collects the current state from all nodes.
struct NodeMonitoringService: MonitoringService {
    let node: NodeContext

    func clusterReport() async -> ClusterReport {
        await node.reportBuilder.clusterReport(from: await node.fanOut.collectStatuses())
    }

    func queueSummaries() async -> [QueueSummary] {
        node.reportBuilder.queueSummaries(from: await node.fanOut.collectStatuses())
    }

    func messageCounts(ofQueue queue: String) async -> MessageCounts? {
        await MessageCounter(node: node).count(queue: queue)
    }

    func scalingReport(at now: Timestamp) async -> ScalingDocument {
        let statuses = await node.fanOut.collectStatuses(within: Limits.scalingStatusTimeout)
        return ScalingDocument(
            node.reportBuilder.queueSummaries(from: statuses), statuses.nodeSlots,
            readyForNodes: node.waitReasons.readyTaskCountsForNodes(from: statuses), at: now)
    }

    func workerList() async -> WorkerList { await node.fanOut.collectStatuses().workerList }

    func metrics() async -> [Metric] {
        var stats = await node.queue.nodeStats()
        stats.waiting = stats.waiting.markingUnserved(
            await node.waitReasons.unservedKinds(among: stats.waiting.presumedServed))
        return MetricsBuilder(node: node).metrics(from: stats) + (await node.history.types).metrics
            + stats.backups.metrics + ProcessStats.metrics
    }

    func alerts() async -> ClusterResult<[ClusterAlert]> {
        let statuses = await node.fanOut.collectStatuses()
        var evaluator = AlertEvaluator(now: node.timestamp)
        evaluator.queues = node.reportBuilder.queueSummaries(from: statuses)
        evaluator.waiting = node.waitReasons.waitingTasks(from: statuses)
        evaluator.types = await node.typeService.taskTypeReports(from: statuses)
        evaluator.workerList = statuses.workerList
        evaluator.warnings = await node.reportBuilder.clusterReport(from: statuses).warnings
        let stalled = await fetchStalledOrderingKeys(from: statuses)
        evaluator.stalledKeys = stalled.keys.map { key in
            AlertEvaluator.StalledKeyReport(
                key: key.head.spec.displayedOrderingKey ?? "",
                head: node.blockerFinder.makeBlocker(for: node.blockerFinder.makeSnapshot(of: key.head, owner: nil)),
                waiting: key.waiting,
                age: key.age)
        }
        evaluator.stalledKeyCount = stalled.total
        let failing = evaluator.types.filter { $0.isFailing || !$0.breakers.isEmpty }
        for type in failing.prefix(Limits.explainedTypes) {
            evaluator.errors += await NodeDeadLetterService(node: node).errorGroups(
                matching: TaskQuery(taskType: type.name)
            ).value
                .groups
        }
        return ClusterResult(evaluator.alerts, missing: statuses.missing)
    }

    /// Fetches the ordering keys whose first task has blocked later tasks for a long time. If any node has blocked tasks,
    /// all nodes are queried, because the reservations of these tasks may be anywhere.
    private func fetchStalledOrderingKeys(from statuses: NodeStatuses) async -> StalledKeys {
        guard statuses.responses.values.contains(where: { ($0.waiting ?? []).contains { $0.reason == .others } }) else {
            return StalledKeys()
        }
        let replies: [StalledKeys?] = await concurrentMap(statuses.responses.keys.indexSorted()) { [self] owner in
            let reply = await node.rpc.call(.stalledKeys, (), at: owner, within: .seconds(2))
            return node.valueOrLogError(
                reply, at: .request, effect: "alerts may omit blocked ordering keys on \(owner)")
        }
        var stalled = StalledKeys()
        for case let reply? in replies { stalled.add(reply.keys, totalCount: reply.total) }
        return stalled
    }

    func liveStats() async -> ClusterLiveStats {
        let (responses, _) = await node.fanOut.callAllNodes(.liveStats, (), within: Limits.liveStatsTimeout)
        let members = await node.membership.members
        let view = node.view
        return ClusterLiveStats(
            at: node.timestamp, cluster: node.configuration.cluster, clusterID: view?.cluster,
            respondingNode: node.identity, members: self.membersForLiveStats(from: members, in: view),
            viewNumber: view?.number ?? 0,
            voters: view?.voters.map(\.name) ?? [],
            ledgers: (view?.ledgers ?? []).map {
                ClusterLiveStats.Ledger(id: $0.id, primary: $0.primary.name, secondaries: $0.secondaries.map(\.name))
            }, nodes: responses, pausedQueues: Set((view?.settings.queues ?? []).lazy.filter(\.isPaused).map(\.name)))
    }

    func recentSamples(lastSeconds: Int) async -> ClusterSamples {
        let (responses, missing) = await node.fanOut.callAllNodes(
            .samples, UInt64(lastSeconds), within: Limits.statusTimeout)
        return ClusterSamples(nodes: responses, missing: missing)
    }

    func memberHTTPAddresses() async -> [Address] {
        let members = await node.membership.members.map(\.profile.http)
        return members + (node.view?.members.map(\.profile.http) ?? [])
    }

    /// Returns the members sorted by name, including members of the view that gossip has not reported to this process.
    private func membersForLiveStats(from records: [MemberRecord], in view: View?) -> [ClusterLiveStats.Member] {
        let known = records.map {
            ClusterLiveStats.Member(
                name: $0.id.name, state: node.memberState(of: $0, in: view), generation: $0.id.generation,
                http: $0.profile.http)
        }
        let absent = node.membersUnknownToGossip(records, in: view).map {
            ClusterLiveStats.Member(
                name: $0.id.name, state: $0.state, generation: $0.id.generation, http: $0.profile.http)
        }
        return (known + absent).indexSorted { $0.name < $1.name }
    }
}

extension NodeContext {
    /// Returns the state to report for a member. A dead member is reported as `left` once it is out of the view and is
    /// no longer expected to return.
    func memberState(of record: MemberRecord, in view: View?) -> ClusterReport.MemberState {
        switch record.state {
        case .alive: view?.member(record.id) != nil ? .alive : .joining
        case .suspect: .suspect
        case .dead where missingMembers(of: view).contains { $0.id.name == record.id.name }: .dead
        case .dead:
            // Report a dead node as `left` if it is out of the view and not expected to return: it has been dead for a
            // long time, it died before this process started, or an operator declared it gone.
            view?.member(record.id.name) == nil
                && (now - record.since > Limits.deadNodeGracePeriod || record.reportedAt.map { $0 < startedAt } ?? true
                    || isMarkedPermanentlyGone(record.id))
                ? .left : .dead
        case .left: .left
        }
    }

    /// Returns the nodes that the view lists as members or as missing, but that gossip has not reported. A new process
    /// learns of live nodes one by one, and may never learn of nodes that were already down.
    func membersUnknownToGossip(_ records: [MemberRecord], in view: View?) -> [(
        id: NodeID, profile: MemberProfile, state: ClusterReport.MemberState, since: Timestamp
    )] {
        let known = Set(records.map(\.id.name))
        return (view?.members ?? []).filter { !known.contains($0.id.name) }.map {
            ($0.id, $0.profile, .absent, timestamp)
        }
            + missingMembers(of: view).filter { !known.contains($0.id.name) }.map {
                ($0.id, $0.profile, .dead, $0.since)
            }
    }

    private func missingMembers(of view: View?) -> [MissingMembers.Entry] {
        view?.missing.unexpiredMembers(at: timestamp).filter { !isMarkedPermanentlyGone($0.id) } ?? []
    }
}

extension Limits {
    /// How long a scaling report waits for each node's status. This is longer than for other reports, because
    /// autoscalers cannot use a report with missing nodes, and their own timeouts are 3 s or more.
    fileprivate static let scalingStatusTimeout = Duration.seconds(2)
    /// The maximum number of failing task types whose errors are fetched for one alert report.
    fileprivate static let explainedTypes = 5
    /// How long a live statistics request waits for each node. The timeout is short because the next request follows
    /// soon.
    static let liveStatsTimeout = Duration.milliseconds(200)
}
