import ApusPrimitives
import ApusTaskLedger

/// Workers, which ask at any node, and tasks of this one.
extension OwnedQueue {
    /// - Parameter desk: the node at which the worker is. It may only want to hear what this node would give.
    func visited(_ visit: WorkerVisit, by desk: NodeID, _ reply: @escaping @Sendable (WorkerGrant?) -> Void) {
        guard visit.wanted > 0 || !visit.held.isEmpty || visit.isAll else {
            return reply(WorkerGrant(holder: node.identity, assignments: [], stopped: [], offers: offers(for: visit)))
        }
        let stopped = owner.heard(of: visit, at: desk.name, now: node.now, timestamp: node.timestamp)
        let holder = NodeID(name: visit.worker, generation: Generation(secrets.next()))
        let tasks = owner.lease(
            for: visit, as: holder, at: desk.name, bytes: Limits.leasedBytes, now: node.now, timestamp: node.timestamp)
        turn()
        let extended = owner.ledgersWithUncommittedExtensions(of: visit.held)
        guard !tasks.isEmpty || !extended.isEmpty else {
            return reply(WorkerGrant(holder: holder, assignments: [], stopped: stopped, offers: offers(for: visit)))
        }
        let ledgers = extended.union(tasks.map(\.ledger)).sorted()
        let gathering = Gathering(Set<LedgerID>(), of: ledgers.count) { [self] committed in
            let lost = tasks.filter { !committed.contains($0.ledger) }
            if !lost.isEmpty { onLoop { $0.takeBack(lost) } }
            let given = tasks.filter { committed.contains($0.ledger) }
            if given.isEmpty, !extended.isSubset(of: committed) { return reply(nil) }
            let offers = onLoop {
                $0.takeovers.began(given.lazy.map(\.ledger), at: $0.node.timestamp)
                return $0.offers(for: visit, given: given.count)
            }
            reply(WorkerGrant(holder: holder, assignments: given, stopped: stopped, offers: offers))
        }
        for ledger in ledgers {
            let request = commits.newRequest()
            owner.whenCommitted(request, in: ledger)
            whenCommitted(request) { isCommitted in gathering.add { if isCommitted { $0.insert(ledger) } } }
        }
    }

    /// What a worker has chosen may be gone: then its node has to know what there is instead.
    private func offers(for visit: WorkerVisit, given: Int = 0) -> Offers? {
        let isShort = !visit.chosen.isEmpty && given < Int(visit.wanted)
        let limit = max(visit.offers, isShort ? Limits.offers.lowerBound : 0)
        return limit > 0 ? owner.offers(for: visit, limit: limit, at: node.now) : nil
    }

    private func takeBack(_ tasks: [Assignment]) {
        owner.neverGiven(tasks.map(\.attempt), timestamp: node.timestamp)
        turn()
    }

    /// Workers wait at that node.
    func awaited(_ interest: WorkerInterest, by desk: NodeID) {
        desks.wait(desk, for: interest, until: node.now + Limits.interestLife)
        turn()
    }

    /// Tells nodes whose workers may find something here, or have to hear of something.
    func callWorkers() {
        for (desk, workers) in owner.takeCalledWorkers() {
            guard let process = node.process(desk) else { continue }
            node.tell(.ready, WorkerCall(workers: workers, taskTypes: []), to: process)
        }
        for (desk, types) in desks.take(upTo: owner.readyCount, at: node.now, where: { owner.mayHaveReady([$0]) }) {
            node.tell(.ready, WorkerCall(workers: [], taskTypes: types), to: desk)
        }
    }

    /// How attempts of workers ended.
    func finished(_ reports: [WorkerReport], _ reply: @escaping @Sendable ([WorkerVerdict?]?) -> Void) {
        let verdicts = Gathering([WorkerVerdict?](repeating: nil, count: reports.count), of: reports.count) {
            reply($0)
        }
        for (place, report) in reports.enumerated() {
            let request = commits.newRequest()
            let isTaken = owner.receive(
                report.report, of: report.holder, request: request, at: node.now, timestamp: node.timestamp,
                into: &effects)
            guard isTaken else {
                verdicts.add { _ in }
                continue
            }
            whenCommitted(request) { isCommitted in
                let verdict = isCommitted ? self.verdict(on: report.report) : nil
                verdicts.add { $0[place] = verdict }
            }
        }
        turn()
    }

    /// - Parameter reply: a checkpoint is committed; nil: this node cannot say what becomes of it.
    func noted(_ news: HolderNews, _ reply: @escaping @Sendable (AttemptNews.Answer?) -> Void) {
        let answer = owner.note(news.news, of: news.holder, at: node.now, timestamp: node.timestamp)
        if answer == .noted, news.news.checkpoint != nil {
            let request = commits.newRequest()
            owner.whenCommitted(request, in: news.news.attempt.ledger)
            whenCommitted(request) { isCommitted in reply(isCommitted ? .noted : nil) }
        } else {
            reply(answer)
        }
        turn()
    }

    private func verdict(on report: AttemptReport) -> WorkerVerdict {
        let record = owner.task(report.attempt.id)
        return WorkerVerdict(
            isRecorded: report.outcome == .released || owner.hasRecorded(report.attempt), status: record?.status,
            due: record?.due)
    }
}

/// What comes one after the other, and is handed on together. Only on the loop.
private final class Gathering<Value>: @unchecked Sendable {
    private var value: Value
    private var open: Int
    private let done: (Value) -> Void

    init(_ value: Value, of count: Int, _ done: @escaping (Value) -> Void) {
        self.value = value
        open = count
        self.done = done
    }

    func add(_ change: (inout Value) -> Void) {
        change(&value)
        open -= 1
        if open == 0 { done(value) }
    }
}

extension Limits {
    /// Tasks that one answer to a worker has, but for a single one that is larger.
    static let leasedBytes = 4 << 20
    /// How long a node counts on workers that wait at another one without hearing of them.
    static let interestLife = Duration.seconds(3)
}
