import ApusMembership
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Reports of the whole cluster, put together from what every node says of itself.
extension NodeService {
    struct Everybody: Sendable {
        var answers: [NodeName: NodeStatus]  // Bound: members.
        var missing: [NodeName]
        var view: View?
        var members: [MemberRecord]
    }

    func everybody(within limit: Duration = Limits.statusPatience) async -> Everybody {
        let (answers, missing) = await callAll(.status, (), within: limit)
        return Everybody(
            answers: answers, missing: missing, view: node.view, members: await actors.membership.members)
    }

    func workers() async -> [NodeWorkers] { workers(await everybody()) }
    func queues() async -> [QueueSummary] { queues(await everybody()) }

    func scaling(at now: Timestamp) async -> ScalingReport {
        let all = await everybody(within: Limits.scalingPatience)
        return ScalingReport(queues(all), workers(all), at: now)
    }

    func workers(_ all: Everybody) -> [NodeWorkers] {
        Set(all.answers.keys).union(all.missing).sorted().map { name in
            guard let status = all.answers[name] else {
                return NodeWorkers(node: name, isReachable: false, slots: [], taskTypes: [])
            }
            return NodeWorkers(
                node: name, isReachable: true,
                slots: (0..<Int(status.slotCount)).map { index in
                    guard let busy = status.busy.first(where: { Int($0.index) == index }) else {
                        return NodeWorkers.Slot(index: index)
                    }
                    return NodeWorkers.Slot(
                        index: index, task: busy.task, taskType: busy.taskType, queue: busy.queue,
                        owner: all.view?.ledger(busy.ledger)?.primary.name, since: busy.since)
                }, taskTypes: status.taskTypes)
        }
    }

    func queues(_ all: Everybody) -> [QueueSummary] {
        let settings = all.view?.settings ?? ClusterSettings()
        var found: [String: QueueSummary] = [:]
        for name in ["default"] + settings.queues.map(\.name) {
            found[name] = QueueSummary(
                name: name, depth: [:], oldestAge: nil, settings: settings.queue(name), missing: all.missing)
        }
        for status in all.answers.values {
            for queue in status.queues {
                var summary =
                    found[queue.name]
                    ?? QueueSummary(
                        name: queue.name, depth: [:], oldestAge: nil, settings: settings.queue(queue.name),
                        missing: all.missing)
                for (value, count) in zip(TaskStatus.allCases, queue.counts) where count > 0 {
                    summary.depth[value, default: 0] += Int(clamping: count)
                }
                summary.oldestAge = [summary.oldestAge, queue.oldestAge].compactMap(\.self).max()
                if let statistics = queue.statistics { summary.statistics.add(statistics) }
                found[queue.name] = summary
            }
        }
        for breaker in all.answers.values.flatMap(\.breakers) where breaker.rest != nil {
            for queue in breaker.queues where found[queue]?.heldTypes.contains(breaker.taskType) == false {
                found[queue]?.heldTypes.append(breaker.taskType)
                found[queue]?.heldTypes.sort()
            }
        }
        if all.answers.values.allSatisfy({ $0.waiting != nil }) {
            let rows = Dictionary(grouping: waiting(all), by: \.queue)
            for name in found.keys { found[name]?.waiting = rows[name]?.byReason ?? [:] }
        }
        return found.values.sorted { $0.name < $1.name }
    }

    func health() async -> NodeHealth {
        let members = await actors.membership.members
        let queue = actors.queue
        let pending = await queue.load()
        let others = members.filter { $0.state.isLiving && $0.id.name != node.name }
        let unready = await unreadiness()
        let status: NodeHealth.Status =
            await queue.isDraining
            ? .draining : unready != nil ? .starting : members.contains { $0.state == .suspect } ? .degraded : .healthy
        return NodeHealth(
            status: status, node: node.name, members: others.count + 1, workers: node.configuration.slots,
            pendingTasks: others.reduce(UInt64(pending.ready)) { $0 + UInt64($1.load.ready) },
            completedTasks: await queue.completedCount, timestamp: node.timestamp)
    }

    func cluster() async -> ClusterReport { await cluster(await everybody()) }

    func cluster(_ all: Everybody) async -> ClusterReport {
        let view = all.view
        let mine = all.answers[node.name]
        let digests = Set(all.answers.values.map { [$0.viewNumber, $0.viewDigest] })
        let ledgers = (view?.ledgers ?? []).map { ledger in
            ClusterReport.LedgerReport(
                id: ledger.id, term: ledger.term, primary: ledger.primary.name, backups: ledger.backups.map(\.name),
                founder: ledger.founder.name, isAvailable: isAvailable(ledger, view),
                isFullyReplicated: ledger.replicas.count >= Int(view?.settings.copies ?? 1),
                openTasks: all.answers[ledger.primary.name]?.ledgers.first { $0.id == ledger.id }?.open)
        }
        let takeovers = Set(all.answers.values.flatMap(\.takeovers)).sorted {
            ($0.at, $0.ledger, $0.term) < ($1.at, $1.ledger, $1.term)
        }
        let losses = (view?.losses ?? []).map { loss in
            // With every copy of it, the number of its tasks is gone.
            ClusterReport.Loss(ledger: loss.ledger, primary: loss.primary, view: loss.view, tasks: nil)
        }
        let members = (all.members.map { self.report($0, all) } + absent(all)).sorted { $0.name < $1.name }
        let warnings = await warnings(all, ledgers, members)
        var report = ClusterReport(
            name: node.configuration.cluster, id: view?.cluster, answeredBy: node.name, viewNumber: view?.number ?? 0,
            viewDigest: mine?.viewDigest ?? 0, viewsAgree: digests.count <= 1, voters: view?.voters.map(\.name) ?? [],
            copies: Int(view?.settings.copies ?? 0), members: members, ledgers: ledgers,
            takeovers: takeovers, losses: losses, letters: letters(all), retention: retention(all), warnings: warnings)
        report.notices += await node.loop.run { [node] in node.openNotices }
        report.tasks = sums(all)
        return report
    }

    private func letters(_ all: Everybody) -> NodeStatus.Letters {
        all.answers.values.map(\.letters).reduce(into: NodeStatus.Letters()) { total, letters in
            total.count &+= letters.count
            total.bytes &+= letters.bytes
            total.dropped &+= letters.dropped
            total.oldest = [total.oldest, letters.oldest].compactMap(\.self).min()
        }
    }

    private func retention(_ all: Everybody) -> NodeStatus.Retention {
        all.answers.values.map(\.retention).reduce(into: NodeStatus.Retention()) { total, retention in
            total.outcomes &+= retention.outcomes
            total.outcomeBytes &+= retention.outcomeBytes
            total.cut &+= retention.cut
            total.queuedBytes &+= retention.queuedBytes
        }
    }

    /// A process that has just started hears of the others one by one, and of those that are gone never.
    private func absent(_ all: Everybody) -> [ClusterReport.MemberReport] {
        (all.view?.members ?? []).filter { member in !all.members.contains { $0.id.name == member.id.name } }.map {
            ClusterReport.MemberReport(
                name: $0.id.name, state: .absent, since: node.timestamp, generation: $0.id.generation,
                incarnation: Incarnation(0), profile: $0.profile, load: LoadDigest(),
                isVoter: all.view?.voters.contains($0.voter) ?? false)
        }
    }

    private func report(_ record: MemberRecord, _ all: Everybody) -> ClusterReport.MemberReport {
        let status = all.answers[record.id.name].flatMap { $0.node == record.id ? $0 : nil }
        let now = node.now
        let wall = node.timestamp
        return ClusterReport.MemberReport(
            name: record.id.name, state: node.state(of: record, in: all.view),
            since: Timestamp(milliseconds: wall.milliseconds - (now - record.since).milliseconds),
            generation: record.id.generation, incarnation: record.incarnation, profile: record.profile,
            load: status?.load ?? record.load,
            isVoter: all.view?.voters.contains { $0.name == record.id.name } ?? false,
            dataAge: status != nil ? .zero : record.heardAt.map { now - $0 } ?? (now - record.since), status: status)
    }
}

extension Limits {
    /// How long a report waits for a node's answer; `status` has to answer within a second.
    static let statusPatience = Duration.milliseconds(400)
    /// The same for what programs ask for, which do without the answer if somebody is missing. Those wait for 3 s and longer.
    fileprivate static let scalingPatience = Duration.seconds(2)
}
