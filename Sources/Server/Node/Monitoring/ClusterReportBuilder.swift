import ApusMembership
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Builds the cluster report and the queue summaries from the statuses of all nodes.
struct ClusterReportBuilder: Sendable {
    let node: NodeContext

    func queueSummaries(from statuses: NodeStatuses) -> [QueueSummary] {
        let settings = statuses.view?.settings ?? ClusterSettings()
        let missing = statuses.missing
        func emptySummary(ofQueue name: String) -> QueueSummary {
            QueueSummary(
                name: name, depth: [:], oldestAge: nil, settings: settings.queueSettings(named: name), missing: missing)
        }
        // A summary is large, so it is updated in place, and only the names are sorted.
        var found: [String: QueueSummary] = [:]
        found.reserveCapacity(statuses.responses.values.reduce(settings.queues.count) { max($0, $1.queues.count) })
        for name in ["default"] + settings.queues.map(\.name) { found[name] = emptySummary(ofQueue: name) }
        for status in statuses.responses.values {
            for queue in status.queues { found[queue.name, default: emptySummary(ofQueue: queue.name)].add(queue) }
        }
        for breaker in statuses.responses.values.flatMap(\.breakers) where breaker.cooldown != nil {
            for queue in breaker.queues where found[queue]?.breakerBlockedTypes.contains(breaker.taskType) == false {
                found[queue]?.breakerBlockedTypes.append(breaker.taskType)
                found[queue]?.breakerBlockedTypes.sort()
            }
        }
        var summaries = found.keys.indexSorted().compactMap { found[$0] }
        let rows = Dictionary(grouping: node.waitReasons.waitingTasks(from: statuses), by: \.queue)
        for index in summaries.indices {
            summaries[index].waiting = rows[summaries[index].name]?.countsByReason ?? [:]
        }
        return summaries
    }

    func clusterReport(from statuses: NodeStatuses) async -> ClusterReport {
        let view = statuses.view
        let localStatus = statuses.responses[node.name]
        let digests = Set(statuses.responses.values.map { [$0.viewNumber, $0.viewDigest] })
        let ledgers = (view?.ledgers ?? []).map { ledger in
            LedgerDocument(
                id: ledger.id, term: ledger.term, primary: ledger.primary.name,
                secondaries: ledger.secondaries.map(\.name),
                founder: ledger.founder.name, isAvailable: ledger.isAvailable(in: view),
                isFullyReplicated: ledger.replicas.count >= Int(view?.settings.copies ?? 1),
                openTasks: statuses.responses[ledger.primary.name]?.ledgers.first { $0.id == ledger.id }?.unfinished)
        }
        let failovers = Set(statuses.responses.values.flatMap(\.failovers)).indexSorted {
            ($0.at, $0.ledger, $0.term) < ($1.at, $1.ledger, $1.term)
        }
        let losses = (view?.losses ?? []).map { loss in
            // `tasks` is nil because the number of lost tasks is unknown. That number was stored only in the ledger's
            // replicas, which are lost.
            LedgerLossDocument(ledger: loss.ledger, primary: loss.primary, view: loss.view, tasks: nil)
        }
        let members =
            (statuses.members.map { self.memberReport(for: $0, from: statuses) } + absentMembers(from: statuses)).sorted
        { $0.name < $1.name }
        let warnings = await ClusterWarningBuilder(node: node).clusterWarnings(
            statuses: statuses, ledgers: ledgers, members: members)
        var report = ClusterReport(
            name: node.configuration.cluster, id: view?.cluster, respondingNode: node.name,
            viewNumber: view?.number ?? 0,
            viewDigest: localStatus?.viewDigest ?? 0, viewsAgree: digests.count <= 1,
            voters: view?.voters.map(\.name) ?? [],
            copies: Int(view?.settings.copies ?? 0), members: members, ledgers: ledgers,
            failovers: failovers, losses: losses, deadLetters: deadLetterTotals(from: statuses),
            retention: retentionTotals(from: statuses), warnings: warnings)
        report.notices += await node.membership.run { $0.node.unauthenticatedNotices }
        for (index, member) in members.enumerated() {
            report.members[index].zone = node.zone(of: member.name)
            report.members[index].isImpaired = view?.member(member.name)?.isImpaired == true
        }
        report.zones = view.flatMap { ZoneSurvival($0, zoneOf: node.zone) }
        // A risk that follows from the operator's choice of nodes must not keep the cluster degraded.
        if let zones = report.zones, zones.isAttainable {
            report.warnings += zones.risks.map { "\($0); rebalancing corrects this once the other zones can take over" }
        }
        for owner in statuses.responses.filter(\.value.isRepairingResults).keys.indexSorted() {
            report.zones?.risks.append("large results of tasks owned by \(owner) are not spread across the zones yet")
        }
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
            total.achieved = [total.achieved, retention.achieved].compactMap(\.self).min()
            total.queuedBytes &+= retention.queuedBytes
        }
    }

    private func absentMembers(from statuses: NodeStatuses) -> [ClusterReport.MemberReport] {
        node.membersUnknownToGossip(statuses.members, in: statuses.view).map { member in
            ClusterReport.MemberReport(
                name: member.id.name, state: member.state, since: member.since, generation: member.id.generation,
                incarnation: Incarnation(0), profile: member.profile, load: LoadDigest(),
                isVoter: statuses.view?.voters.contains { $0.name == member.id.name } ?? false)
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

    /// Returns the cluster's lifetime task counts. Nil if this node has no view.
    private func taskTotals(from statuses: NodeStatuses) -> ClusterTaskTotals? {
        guard let view = statuses.view else { return nil }
        var totals = ClusterTaskTotals(
            counts: view.retired.counts, reasons: node.waitReasons.waitingTasks(from: statuses).countsByReason)
        for ledger in view.ledgers {
            let counts = statuses.responses[ledger.primary.name]?.ledgers.first { $0.id == ledger.id }?.counts
            if let counts { totals.counts.add(counts) } else { totals.isComplete = false }
        }
        return totals
    }
}

extension QueueSummary {
    /// Adds one node's part of the queue.
    fileprivate mutating func add(_ queue: NodeStatus.Queue) {
        for (status, count) in zip(TaskStatus.allCases, queue.counts) where count > 0 {
            depth[status, default: 0] += Int(clamping: count)
        }
        if let age = queue.oldestAge { oldestAge = max(oldestAge ?? age, age) }
        if let part = queue.statistics { statistics.add(part) }
    }
}
