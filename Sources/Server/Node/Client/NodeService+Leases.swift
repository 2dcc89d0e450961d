import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Workers: programs of users that ask any node for tasks, keep what they have by asking again, and say how it ended.
///
/// The owner of a task keeps the lease (`TaskOwner`, `Workers`); a node only passes on what both say. So it may end at any time, and the
/// worker goes on with another one.
extension NodeService {
    /// `lease`, without the records for people.
    func grant(_ request: LeaseRequest) async -> LeaseAnswer {
        if let reason = await unreadiness() { return .unavailable(reason) }
        var request = request
        let known = await actors.desk.serves(request.taskTypes, renewing: !request.isForEndpoints)
        if known.isEmpty, !request.taskTypes.isEmpty { return .tooManyTypes }
        request.taskTypes = known
        guard let visitor = await actors.desk.enter(request.worker) else {
            return .unavailable("too many workers are polling this node; use another node")
        }
        let answer = await lease(request, for: visitor)
        await actors.desk.leave(visitor)
        if request.isForEndpoints, case .tasks(let tasks, _) = answer, !tasks.isEmpty {
            _ = await actors.desk.serves(tasks.map(\.spec.type))
        }
        return answer
    }

    private func lease(_ request: LeaseRequest, for visitor: WorkerRequests.Visitor) async -> LeaseAnswer {
        let deadline = node.now + request.wait
        var held = request.holding ?? []
        // Between two requests of a busy worker its owners hear nothing new.
        var isNews = await !actors.desk.remembers(request.worker, held)
        var isAll = request.holding != nil && isNews
        // If the worker has polled another node in between, its owners notify that node until they hear from this one.
        var needsRenewal = !isNews && !held.isEmpty
        /// How often in a row owners had nothing for it: what they have may be for others, of another queue, say.
        var misses = 0
        while true {
            let wanted = max(0, request.limit - held.count)
            var (tasks, stopped) = await visitOwners(
                request, held, wanted: wanted, isNews: isNews, isAll: isAll, isExpecting: misses > 0)
            // A longer poll is woken by the owners, so it can start from cached offers.
            if misses == 0, tasks.count < wanted, request.wait < Limits.interestRenewal,
                tasks.isEmpty || request.wait == .zero
            {
                tasks += await visitOwnersWithFreshOffers(request, wanted: wanted - tasks.count)
            }
            guard !Task.isCancelled else { return await lose(visitor, held, tasks, request) }
            if request.holding != nil {
                await actors.desk.remember(visitor, held + tasks.map(\.lease), isRenewed: isNews)
            }
            isAll = false
            misses += 1
            let isOver = request.limit == 0 && held.isEmpty
            let left = deadline - node.now
            guard tasks.isEmpty, stopped.isEmpty, !isOver, left > .zero, await actors.desk.isPresent(visitor) else {
                return .tasks(tasks, stopped: stopped)
            }
            let interest = WorkerInterest(taskTypes: request.taskTypes, wanted: UInt32(clamping: wanted))
            needsRenewal = needsRenewal && !isNews
            let timeout = min(left, request.silence / 3, needsRenewal ? Limits.deskMemory : left)
            await actors.desk.wait(visitor, for: interest, atMost: timeout, isEager: misses <= Limits.eagerMisses)
            let news = await actors.desk.takeNews(visitor)
            if !news.finished.isEmpty { misses = 0 }
            held.removeAll { news.finished.contains($0) }
            isNews = news.isNewsDue
            // Nobody is heard of by a connection that is closed.
            guard !Task.isCancelled else { return await lose(visitor, held, [], request) }
        }
    }

    /// The client has gone, and perhaps the worker with it.
    private func lose(
        _ visitor: WorkerRequests.Visitor, _ held: [WorkerLease], _ tasks: [LeasedTask], _ request: LeaseRequest
    ) async -> LeaseAnswer {
        await actors.desk.lost(visitor, held, after: request.silence)
        _ = await settle(tasks.map { ($0.lease, .released) })
        return .tasks([], stopped: [])
    }

    // MARK: Outcomes

    func settle(_ outcomes: [(lease: WorkerLease, outcome: LeaseOutcome)]) async -> [LeaseVerdict] {
        guard !outcomes.isEmpty else { return [] }
        var reports: [(place: Int, report: WorkerReport)] = []
        var verdicts = [LeaseVerdict](
            repeating: .unavailable("the task's owner is unreachable; resend the same request"),
            count: outcomes.count)
        for (place, entry) in outcomes.enumerated() {
            let outcome: AttemptOutcome
            switch entry.outcome {
            case .completed(let result) where result.count > node.configuration.inlineResultBytes:
                guard let detached = await keep(result, of: entry.lease.attempt) else {
                    verdicts[place] = .unavailable(
                        "no node has enough disk space for a result of \(result.count) bytes; see `apus status`")
                    continue
                }
                outcome = .completed(.detached(detached))
            case .completed(let result): outcome = .completed(.inline(result))
            case .failed(let failure): outcome = .failed(failure)
            case .released: outcome = .released
            case .waits(let suspension):
                guard let prepared = await self.outcome(of: suspension) else { continue }
                outcome = prepared
            }
            let report = AttemptReport(attempt: entry.lease.attempt, outcome: outcome)
            reports.append((place, WorkerReport(holder: entry.lease.holder, report: report)))
        }
        let deadline = node.now + Limits.ownerPatience
        while !reports.isEmpty {
            reports = await tell(reports, &verdicts)
            guard !reports.isEmpty, node.now < deadline, !Task.isCancelled else { break }
            // It may just be changing owners.
            await sleep(Limits.ownerPause)
        }
        await actors.desk.finished(
            zip(outcomes, verdicts).compactMap { entry, verdict in
                if case .settled = verdict { entry.lease } else { nil }
            })
        return verdicts
    }

    /// - Returns: those that nobody could decide about.
    private func tell(
        _ reports: [(place: Int, report: WorkerReport)], _ verdicts: inout [LeaseVerdict]
    ) async -> [(place: Int, report: WorkerReport)] {
        guard let view = node.view else { return reports }
        var left: [(place: Int, report: WorkerReport)] = []
        let owners = Dictionary(grouping: reports) { view.ledger($0.report.report.attempt.ledger)?.primary.name }
        // A ledger that was deleted had no open task any more.
        for (place, report) in owners[nil] ?? [] {
            if report.report.attempt.ledger < view.nextLedger {
                verdicts[place] = .settled(isRecorded: false, status: nil, next: nil)
            } else {
                left.append((place, report))
            }
        }
        let parts = owners.sorted { ($0.key?.rawValue ?? "") < ($1.key?.rawValue ?? "") }.flatMap { owner, reports in
            owner.map { owner in
                reports.parts(within: .reports, cost: \.report.report.cost).map { (owner: owner, reports: Array($0)) }
            } ?? []
        }
        let answers = await together(parts) { [self] part in
            let told = await node.call(
                .finish, part.reports.map(\.report), at: part.owner, within: Limits.commitDeadline + .seconds(1))
            return node.value(of: told, at: .question, "the worker must resend its task results")
        }
        for (part, answer) in zip(parts, answers) {
            for (index, (place, report)) in part.reports.enumerated() {
                guard let answer, index < answer.count, let verdict = answer[index] else {
                    left.append((place, report))
                    continue
                }
                verdicts[place] = .settled(
                    isRecorded: verdict.isRecorded, status: verdict.status,
                    next: verdict.due.map {
                        Timestamp(milliseconds: node.timestamp.milliseconds + ($0 - node.now).milliseconds)
                    })
            }
        }
        return left
    }

    // MARK: Types

    func taskTypeReports() async -> [TaskTypeReport] { await taskTypeReports(await everybody()) }

    func taskTypeReports(_ all: Everybody) async -> [TaskTypeReport] {
        var reports: [String: TaskTypeReport] = [:]
        let answers = all.answers.sorted { $0.key < $1.key }
        for (name, status) in answers {
            for type in status.taskTypes where !type.hasPrefix(TaskSpec.reservedTypes) {
                reports[type, default: TaskTypeReport(name: type)].nodes.append(name)
            }
        }
        for entry in await actors.desk.knownTypes {
            if entry.isDeclared {
                reports[entry.name, default: TaskTypeReport(name: entry.name)].declaredAt = entry.at
            } else {
                reports[entry.name, default: TaskTypeReport(name: entry.name)].workersSince = entry.at
            }
        }
        for type in settings?.types ?? [] {
            reports[type.name, default: TaskTypeReport(name: type.name)].settings = type
        }
        for (name, status) in answers {
            for breaker in status.breakers {
                let until = breaker.rest.map { Timestamp(milliseconds: node.timestamp.milliseconds + $0.milliseconds) }
                reports[breaker.taskType]?.breakers.append((name, until))
            }
            for figures in status.types {
                let others = reports[figures.name]?.figures
                reports[figures.name]?.figures = others?.adding(figures) ?? figures
            }
        }
        return reports.values.sorted { $0.name < $1.name }
    }

    func forgetTaskType(_ name: String) async -> Bool { await actors.desk.forget(name) }

    // MARK: Leases

    func note(_ news: AttemptNews, of lease: WorkerLease) async -> AttemptNews.Answer? {
        await note(news, of: lease.holder)
    }

    /// What the holder of a lease says of its attempt: a worker, or a slot of this node.
    ///
    /// - Returns: once a checkpoint is safe; nil: the owner cannot be asked.
    func note(_ news: AttemptNews, of holder: NodeID) async -> AttemptNews.Answer? {
        let deadline = node.now + Limits.ownerPatience
        let ledger = news.attempt.ledger
        while let view = node.view {
            if ledger < view.nextLedger, view.ledger(ledger) == nil { return .stop(.lost) }
            if let owner = view.ledger(ledger)?.primary.name {
                let told = await node.call(
                    .note, HolderNews(holder: holder, news: news), at: owner,
                    within: Limits.commitDeadline + .seconds(1))
                if let answer = node.value(of: told, at: .question, "the progress update is delayed") {
                    return answer
                }
            }
            // How far it is will be said again, and soon be something else.
            guard news.checkpoint != nil, node.now < deadline, !Task.isCancelled else { return nil }
            await sleep(Limits.ownerPause)
        }
        return nil
    }

    /// Keeps leases for longer, or for less long.
    ///
    /// - Returns: those that are not the worker's any more; nil: an owner cannot be asked.
    func extend(_ leases: [WorkerLease], by silence: Duration) async -> [StoppedLease]? {
        guard let worker = leases.first?.holder.name, let view = node.view else { return nil }
        var stopped: [StoppedLease] = []
        for (owner, ours) in Dictionary(grouping: leases, by: { view.ledger($0.attempt.ledger)?.primary.name }) {
            guard let owner else {
                stopped += ours.map { StoppedLease($0, .lost) }
                continue
            }
            let visit = WorkerVisit(worker: worker, silence: UInt32(clamping: silence.milliseconds), held: ours)
            let answer = await node.call(.visit, visit, at: owner, within: Limits.visitPatience)
            guard let grant = node.value(of: answer, at: .question, "the worker must repeat its lease request") else {
                return nil
            }
            stopped += grant.stopped
        }
        return stopped
    }
}

extension Limits {
    /// Visits without a task after which a worker is told of ready tasks only once a second.
    static let eagerMisses = 2
    /// How long an owner may take to answer a worker's visit.
    static let visitPatience = Duration.seconds(3)
    /// How often a node says again what its workers wait for, while any do.
    static let interestRenewal = Duration.seconds(1)
}
