import ApusMembership
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Cluster-wide reports, assembled from the status of each node.
extension NodeService {
    struct NodeStatuses: Sendable {
        var responses: [NodeName: NodeStatus]  // Bound: one entry per member.
        var missing: [NodeName]
        var view: View?
        var members: [MemberRecord]
    }

    func collectStatuses(within limit: Duration = Limits.statusTimeout) async -> NodeStatuses {
        let (responses, missing) = await callAllNodes(.status, (), within: limit)
        return NodeStatuses(
            responses: responses, missing: missing, view: node.view, members: await components.membership.members)
    }

    func nodeSlots() async -> [NodeSlots] { nodeSlots(from: await collectStatuses()) }
    func queueSummaries() async -> [QueueSummary] { queueSummaries(from: await collectStatuses()) }

    func scalingReport(at now: Timestamp) async -> ScalingReport {
        let statuses = await collectStatuses(within: Limits.scalingStatusTimeout)
        return ScalingReport(queueSummaries(from: statuses), nodeSlots(from: statuses), at: now)
    }

    func nodeSlots(from statuses: NodeStatuses) -> [NodeSlots] {
        Set(statuses.responses.keys).union(statuses.missing).sorted().map { name in
            guard let status = statuses.responses[name] else {
                return NodeSlots(node: name, isReachable: false, slots: [], taskTypes: [])
            }
            return NodeSlots(
                node: name, isReachable: true,
                slots: (0..<Int(status.slotCount)).map { index in
                    guard let busy = status.busy.first(where: { Int($0.index) == index }) else {
                        return NodeSlots.Slot(index: index)
                    }
                    return NodeSlots.Slot(
                        index: index, task: busy.task, taskType: busy.taskType, queue: busy.queue,
                        owner: statuses.view?.ledger(busy.ledger)?.primary.name, since: busy.since)
                }, taskTypes: status.taskTypes)
        }
    }

    func queueSummaries(from statuses: NodeStatuses) -> [QueueSummary] {
        let settings = statuses.view?.settings ?? ClusterSettings()
        var found: [String: QueueSummary] = [:]
        for name in ["default"] + settings.queues.map(\.name) {
            found[name] = QueueSummary(
                name: name, depth: [:], oldestAge: nil, settings: settings.queue(name), missing: statuses.missing)
        }
        for status in statuses.responses.values {
            for queue in status.queues {
                var summary =
                    found[queue.name]
                    ?? QueueSummary(
                        name: queue.name, depth: [:], oldestAge: nil, settings: settings.queue(queue.name),
                        missing: statuses.missing)
                for (value, count) in zip(TaskStatus.allCases, queue.counts) where count > 0 {
                    summary.depth[value, default: 0] += Int(clamping: count)
                }
                summary.oldestAge = [summary.oldestAge, queue.oldestAge].compactMap(\.self).max()
                if let statistics = queue.statistics { summary.statistics.add(statistics) }
                found[queue.name] = summary
            }
        }
        for breaker in statuses.responses.values.flatMap(\.breakers) where breaker.cooldown != nil {
            for queue in breaker.queues where found[queue]?.breakerBlockedTypes.contains(breaker.taskType) == false {
                found[queue]?.breakerBlockedTypes.append(breaker.taskType)
                found[queue]?.breakerBlockedTypes.sort()
            }
        }
        if statuses.responses.values.allSatisfy({ $0.waiting != nil }) {
            let rows = Dictionary(grouping: waitingTasks(from: statuses), by: \.queue)
            for name in found.keys { found[name]?.waiting = rows[name]?.countsByReason ?? [:] }
        }
        return found.values.sorted { $0.name < $1.name }
    }

    func health() async -> NodeHealth {
        let members = await components.membership.members
        let queue = components.queue
        let pending = await queue.load()
        let others = members.filter { $0.state.isLiving && $0.id.name != node.name }
        let unready = await notReadyReason()
        let status: NodeHealth.Status =
            await queue.isDraining
            ? .draining : unready != nil ? .starting : members.contains { $0.state == .suspect } ? .degraded : .healthy
        return NodeHealth(
            status: status, node: node.name, members: others.count + 1, workers: node.configuration.slots,
            pendingTasks: others.reduce(UInt64(pending.ready)) { $0 + UInt64($1.load.ready) },
            completedTasks: await queue.completedCount, timestamp: node.timestamp)
    }

    func clusterReport() async -> ClusterReport { await clusterReport(from: await collectStatuses()) }

    func clusterReport(from statuses: NodeStatuses) async -> ClusterReport {
        let view = statuses.view
        let localStatus = statuses.responses[node.name]
        let digests = Set(statuses.responses.values.map { [$0.viewNumber, $0.viewDigest] })
        let ledgers = (view?.ledgers ?? []).map { ledger in
            ClusterReport.LedgerReport(
                id: ledger.id, term: ledger.term, primary: ledger.primary.name, backups: ledger.backups.map(\.name),
                founder: ledger.founder.name, isAvailable: isAvailable(ledger, view),
                isFullyReplicated: ledger.replicas.count >= Int(view?.settings.copies ?? 1),
                openTasks: statuses.responses[ledger.primary.name]?.ledgers.first { $0.id == ledger.id }?.unfinished)
        }
        let failovers = Set(statuses.responses.values.flatMap(\.failovers)).sorted {
            ($0.at, $0.ledger, $0.term) < ($1.at, $1.ledger, $1.term)
        }
        let losses = (view?.losses ?? []).map { loss in
            // The task count was lost together with the ledger's replicas.
            ClusterReport.Loss(ledger: loss.ledger, primary: loss.primary, view: loss.view, tasks: nil)
        }
        let members =
            (statuses.members.map { self.memberReport(for: $0, from: statuses) } + absentMembers(from: statuses)).sorted
        { $0.name < $1.name }
        let warnings = await clusterWarnings(statuses, ledgers, members)
        var report = ClusterReport(
            name: node.configuration.cluster, id: view?.cluster, respondingNode: node.name,
            viewNumber: view?.number ?? 0,
            viewDigest: localStatus?.viewDigest ?? 0, viewsAgree: digests.count <= 1,
            voters: view?.voters.map(\.name) ?? [],
            copies: Int(view?.settings.copies ?? 0), members: members, ledgers: ledgers,
            failovers: failovers, losses: losses, deadLetters: deadLetterTotals(from: statuses),
            retention: retentionTotals(from: statuses), warnings: warnings)
        report.notices += await node.loop.run { [node] in node.unauthenticatedNotices }
        report.tasks = taskTotals(from: statuses)
        return report
    }

    private func deadLetterTotals(from statuses: NodeStatuses) -> NodeStatus.DeadLetters {
        statuses.responses.values.map(\.deadLetters).reduce(into: NodeStatus.DeadLetters()) { total, deadLetters in
            total.count &+= deadLetters.count
            total.bytes &+= deadLetters.bytes
            total.dropped &+= deadLetters.dropped
            total.oldest = [total.oldest, deadLetters.oldest].compactMap(\.self).min()
        }
    }

    private func retentionTotals(from statuses: NodeStatuses) -> NodeStatus.Retention {
        statuses.responses.values.map(\.retention).reduce(into: NodeStatus.Retention()) { total, retention in
            total.outcomes &+= retention.outcomes
            total.outcomeBytes &+= retention.outcomeBytes
            total.evicted &+= retention.evicted
            total.queuedBytes &+= retention.queuedBytes
        }
    }

    /// Returns the members of the view that gossip has not reported. A new process learns of live nodes one by one, and
    /// never learns of nodes that were already down.
    private func absentMembers(from statuses: NodeStatuses) -> [ClusterReport.MemberReport] {
        (statuses.view?.members ?? []).filter { member in !statuses.members.contains { $0.id.name == member.id.name } }
            .map {
                ClusterReport.MemberReport(
                    name: $0.id.name, state: .absent, since: node.timestamp, generation: $0.id.generation,
                    incarnation: Incarnation(0), profile: $0.profile, load: LoadDigest(),
                    isVoter: statuses.view?.voters.contains($0.voter) ?? false)
            }
    }

    private func memberReport(for record: MemberRecord, from statuses: NodeStatuses) -> ClusterReport.MemberReport {
        let status = statuses.responses[record.id.name].flatMap { $0.node == record.id ? $0 : nil }
        let now = node.now
        let wall = node.timestamp
        return ClusterReport.MemberReport(
            name: record.id.name, state: node.memberState(of: record, in: statuses.view),
            since: Timestamp(milliseconds: wall.milliseconds - (now - record.since).milliseconds),
            generation: record.id.generation, incarnation: record.incarnation, profile: record.profile,
            load: status?.load ?? record.load,
            isVoter: statuses.view?.voters.contains { $0.name == record.id.name } ?? false,
            dataAge: status != nil ? .zero : record.reportedAt.map { now - $0 } ?? (now - record.since), status: status)
    }
}

extension Limits {
    /// How long a report waits for each node's status. `apus status` must respond within a second.
    static let statusTimeout = Duration.milliseconds(400)
    /// The longer timeout for scaling reports. Autoscalers cannot use a report with missing nodes, and wait 3 s or more
    /// for a response.
    fileprivate static let scalingStatusTimeout = Duration.seconds(2)
}
