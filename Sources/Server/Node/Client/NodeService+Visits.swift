import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Visits of a worker to the owners of tasks.
extension NodeService {
    /// What a worker has asked for, and what its owners have said.
    struct Round {
        let request: LeaseRequest
        let held: [WorkerLease]
        /// Every owner has to know that it has nothing else.
        let isAll: Bool
        let view: View
        var tasks: [LeasedTask] = []
        var stopped: [StoppedLease] = []

        init(_ request: LeaseRequest, _ held: [WorkerLease], isAll: Bool, _ view: View) {
            self.request = request
            self.held = held
            self.isAll = isAll
            self.view = view
            stopped = held.filter { lease in
                lease.attempt.ledger < view.nextLedger && view.ledger(lease.attempt.ledger) == nil
            }.map { StoppedLease($0, .lost) }
        }

        /// - Parameter isNews: the owner has to hear that the worker is there.
        func visit(_ portion: OfferBook.Portion, isNews: Bool) -> WorkerVisit {
            WorkerVisit(
                worker: request.worker, silence: UInt32(clamping: request.silence.milliseconds),
                wanted: UInt32(clamping: max(0, portion.wanted)),
                taskTypes: portion.wanted > 0 ? request.taskTypes : [],
                queues: request.queues, held: isNews ? held(of: portion.owner) : [], isAll: isNews && isAll,
                chosen: portion.chosen, bound: portion.bound, offers: portion.offers)
        }

        func held(of owner: NodeName) -> [WorkerLease] {
            held.filter { view.ledger($0.attempt.ledger)?.primary.name == owner }
        }

        mutating func add(_ grant: WorkerGrant) {
            stopped += grant.stopped
            tasks += grant.assignments.map { assignment in
                LeasedTask(
                    lease: WorkerLease(attempt: assignment.attempt, holder: grant.holder), spec: assignment.spec,
                    parents: assignment.parents, checkpoint: assignment.checkpoint, awaited: assignment.awaited,
                    isLastAttempt: assignment.isLastAttempt)
            }
        }
    }

    /// Gets the worker the best tasks of the cluster, from all their owners at the same time, until it has what it wants.
    ///
    /// - Parameters:
    ///   - isNews: owners have to hear that the worker is there.
    ///   - isAll: `held` is all that it has: every owner has to know.
    ///   - isExpecting: it has waited for tasks before.
    func visitOwners(
        _ request: LeaseRequest, _ held: [WorkerLease], wanted: Int, isNews: Bool, isAll: Bool, isExpecting: Bool
    ) async -> (tasks: [LeasedTask], stopped: [StoppedLease]) {
        guard let view = node.view else { return ([], []) }
        var round = Round(request, held, isAll: isAll, view)
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        var news = Set(view.ledgers.map(\.primary.name)).filter { isAll || isNews && !round.held(of: $0).isEmpty }
        var isMore = wanted > 0
        var visits = 0
        while isMore || !news.isEmpty {
            visits += 1
            let rest = wanted - round.tasks.count
            var portions =
                isMore ? await actors.desk.choose(rest, for: interest, isExpecting: isExpecting) : []
            isMore = !portions.isEmpty
            for owner in news.sorted() where !portions.contains(where: { $0.owner == owner }) {
                portions.append(OfferBook.Portion(owner: owner, wanted: 0))
            }
            await visit(portions, for: interest, news, &round)
            news = []
            // What was chosen may be gone, or more than one answer holds.
            isMore = isMore && round.tasks.count < wanted && visits < Limits.visitRounds && !Task.isCancelled
        }
        // Owners of an earlier version, one after the other.
        for owner in await actors.desk.muteOwners(for: interest) where round.tasks.count < wanted {
            let portion = OfferBook.Portion(
                owner: owner, wanted: wanted - round.tasks.count, offers: Limits.offers.lowerBound)
            await visit([portion], for: interest, [], &round)
        }
        return (round.tasks, round.stopped)
    }

    /// Asks every owner for its ready tasks now, bypassing the cached offers, so that a poll sees each task that was accepted or
    /// released before it started.
    func visitOwnersWithFreshOffers(_ request: LeaseRequest, wanted: Int) async -> [LeasedTask] {
        guard let view = node.view else { return [] }
        let interest = OfferInterest(types: request.taskTypes, queues: request.queues)
        let question = WorkerVisit(
            worker: node.name, silence: 0, taskTypes: interest.types, queues: interest.queues, offers: 1)
        let best = await together(Set(view.ledgers.map(\.primary.name)).sorted()) { [self] owner in
            let answer = await node.call(
                .visit, question, at: owner, within: Limits.freshOfferTimeout + node.distances.allowance(to: owner))
            return node.value(
                of: answer, at: .question, "this lease request gives the worker no tasks from node \(owner)")?.offers?
                .tasks.first
                .map {
                    (owner: owner, offer: $0)
                }
        }.compactMap(\.self).sorted {
            ($1.offer.priority, $0.offer.enqueuedAt) < ($0.offer.priority, $1.offer.enqueuedAt)
        }
        var round = Round(request, [], isAll: false, view)
        for (owner, _) in best where round.tasks.count < wanted {
            let portion = OfferBook.Portion(
                owner: owner, wanted: wanted - round.tasks.count, offers: Limits.offers.lowerBound)
            await visit([portion], for: interest, [], &round)
        }
        return round.tasks
    }

    func visit(
        _ portions: [OfferBook.Portion], for interest: OfferInterest, _ news: Set<NodeName>, _ round: inout Round
    ) async {
        let visits = portions.map { ($0, round.visit($0, isNews: news.contains($0.owner))) }
        let grants = await together(visits) { [self] portion, visit in
            let answer = await node.call(.visit, visit, at: portion.owner, within: Limits.visitPatience)
            let grant = node.value(
                of: answer, at: .question, "this lease request gives the worker no tasks from node \(portion.owner)")
            if portion.wanted > 0 { await actors.desk.visited(portion, for: interest, grant) }
            return grant
        }
        for grant in grants { if let grant { round.add(grant) } }
    }

    /// Does the same for all at the same time, and returns what comes of it in their order.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func together<Element: Sendable, Value: Sendable>(
        _ elements: [Element], _ work: @escaping @Sendable (Element) async -> Value
    ) async -> [Value] {
        guard elements.count > 1 else {
            guard let only = elements.first else { return [] }
            return [await work(only)]
        }
        return await withTaskGroup(of: (Int, Value).self) { group in
            for (place, element) in elements.enumerated() { group.addTask { (place, await work(element)) } }
            var values: [(Int, Value)] = []
            for await value in group { values.append(value) }
            return values.sorted { $0.0 < $1.0 }.map(\.1)
        }
    }
}

extension Limits {
    /// How often owners are visited for one answer to a worker.
    static let visitRounds = 8
    /// How long a short poll waits for an owner's offers.
    static let freshOfferTimeout = Duration.milliseconds(500)
}
