import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Forwards the submissions that this node cannot accept because it is full, is draining or has no permit.
///
/// A submission is forwarded once, to the least loaded member that accepts work. If that member does not respond and
/// may have accepted the task, no other member is tried, and the client gets 504 with the task's ID.
extension NodeService {
    /// One hop: the least loaded member that takes work; what it has no room for, the next one. If one does not answer in
    /// time the tasks may have been accepted there, so nobody else is tried for them. A node whose disk is full says so at
    /// once, and is not asked again for a moment: it costs no try, nor does one whose share of a queue's length is used up.
    func forward(_ specs: [TaskSpec], after refusal: SubmissionRefusal) async -> [SubmissionOutcome] {
        var outcomes: [SubmissionOutcome] = []
        for part in specs.parts(within: .forwarded, cost: \.cost).map(Array.init) {
            outcomes += await forward(part.count, isWhole: false, after: refusal) { range, _ in Array(part[range]) }
        }
        return outcomes
    }

    /// - Parameters:
    ///   - isWhole: one node takes all or nothing.
    ///   - make: some of the tasks, under the ids that they are to have there.
    func forward(
        _ count: Int, isWhole: Bool, after refusal: SubmissionRefusal, _ make: (Range<Int>, [TaskID]) -> [TaskSpec]
    ) async -> [SubmissionOutcome] {
        let deadline = node.now + Limits.ownerPatience
        while true {
            let outcomes = await forwardOnce(count, isWhole: isWhole, after: refusal, make)
            // While a node hands its ledgers over, the others may be between two views for a moment.
            guard case .refused(.unavailable)? = outcomes.first, node.now < deadline, !Task.isCancelled,
                await actors.queue.isHandingOver
            else { return outcomes }
            await sleep(Limits.ownerPause)
        }
    }

    private func forwardOnce(
        _ count: Int, isWhole: Bool, after refusal: SubmissionRefusal, _ make: (Range<Int>, [TaskID]) -> [TaskSpec]
    ) async -> [SubmissionOutcome] {
        var refusal = refusal
        var outcomes: [SubmissionOutcome] = []
        var tries = 0
        for target in await forwardTargets() where tries < Limits.forwardTries {
            if let folder = knownFullDisk(of: target.id.name) {
                refusal = refusal.weighed(against: .diskFull([FullDisk(node: target.id.name, folder: folder)]))
                continue
            }
            var portion = outcomes.count..<count
            var isFirst = true
            asking: while !portion.isEmpty {
                switch await forward(portion, to: target, make) {
                case .settled(let settled):
                    outcomes += settled
                    break asking
                case .full(let fitting, let retryAfter):
                    refusal = refusal.weighed(against: .full(retryAfter: retryAfter))
                    if isFirst { tries += 1 }
                    guard isFirst, !isWhole, fitting > 0, fitting < portion.count else { break asking }
                    // Once: its room may be gone by then.
                    isFirst = false
                    portion = portion.prefix(fitting)
                case .queueFull(let fitting, let queue):
                    refusal = refusal.weighed(against: queueFull(queue))
                    guard isFirst, !isWhole, fitting > 0, fitting < portion.count else { break asking }
                    isFirst = false
                    portion = portion.prefix(fitting)
                case .diskFull(let folder):
                    fullDisks.withLock { [now = node.now] in _ = $0.set(target.id.name, to: folder, at: now) }
                    refusal = refusal.weighed(against: .diskFull([FullDisk(node: target.id.name, folder: folder)]))
                    break asking
                case .unavailable:
                    tries += 1
                    break asking
                }
            }
            if outcomes.count == count { return outcomes }
        }
        return outcomes + (outcomes.count..<count).map { _ in .refused(refusal) }
    }

    private enum Forwarded {
        /// Accepted, or nobody knows.
        case settled([SubmissionOutcome])
        case full(fitting: Int, retryAfter: Int)
        case queueFull(fitting: Int, queue: String)
        case diskFull(folder: String)
        case unavailable
    }

    private func forward(
        _ range: Range<Int>, to target: Target, _ make: (Range<Int>, [TaskID]) -> [TaskSpec]
    ) async -> Forwarded {
        let ids = await actors.queue.idsFor(target.ledger, count: range.count)
        let specs = make(range, ids)
        let unconfirmed = Forwarded.settled(ids.map { .refused(.unconfirmed($0)) })
        let request = ForwardRequest(ids: ids, specs: specs)
        switch await node.call(.forward, request, of: target.id, within: .seconds(5)) {
        case .success(.accepted(let accepted, let holders)) where accepted.count == specs.count:
            node.meters.forwarded.add(accepted.count)
            return .settled(zip(accepted, specs).map { .accepted(accept($0, $1, at: target, holders)) })
        case .success(.accepted): return unconfirmed
        case .success(.full(let fitting, let retryAfter)):
            let bound = 1...UInt32(Limits.retryAfterSeconds)
            return .full(
                fitting: Int(fitting), retryAfter: Int(min(max(retryAfter, bound.lowerBound), bound.upperBound)))
        case .success(.queueFull(let fitting)):
            let first = specs[min(Int(clamping: fitting), specs.count - 1)]
            return .queueFull(fitting: Int(fitting), queue: first.queue)
        case .success(.diskFull(let folder)): return .diskFull(folder: folder)
        case .success(.unavailable): return .unavailable
        case .failure(let error):
            return error.mayHaveArrived ? unconfirmed : .unavailable
        }
    }

    // MARK: Full queues

    /// This node takes `room` more tasks of the queue; the others have shares of their own.
    func submit(_ specs: [TaskSpec], beyond room: Int, in queue: String) async -> [SubmissionOutcome] {
        var taken = 0
        let isBeyond = specs.map { spec in
            guard spec.queue == queue else { return false }
            taken += 1
            return taken > room
        }
        let mine = zip(specs, isBeyond).filter { !$0.1 }.map(\.0)
        let others = zip(specs, isBeyond).filter(\.1).map(\.0)
        // Somebody else may have taken the room meanwhile: then it is less, and this ends all the same.
        let near = mine.isEmpty ? [] : await take(mine)
        return merged(await forward(others, after: queueFull(queue)), near, isFirst: isBeyond)
    }

    func queueFull(_ queue: String) -> SubmissionRefusal {
        let settings = settings?.queue(queue)
        return .queueFull(
            queue, limit: QueueBounds(length: settings?.maxLength, bytes: settings?.maxBytes), retryAfter: 1)
    }

    private func knownFullDisk(of name: NodeName) -> String? {
        fullDisks.withLock { [now = node.now] in $0.value(of: name, at: now) }
    }

    private func accept(_ id: TaskID, _ spec: TaskSpec, at target: Target, _ holders: [NodeName]) -> AcceptedTask {
        AcceptedTask(
            id: id, status: spec.statusAtFirst, owner: target.id.name,
            durability: target.copies <= 1 ? .local : holders.count >= target.copies ? .replicated : .degraded,
            holders: holders, createdAt: id.createdAt)
    }

    private struct Target: Sendable {
        let id: NodeID
        let ledger: LedgerID
        let copies: Int
    }

    /// Members with a ledger of their own that take work, the least loaded first.
    private func forwardTargets() async -> [Target] {
        guard let view = node.view else { return [] }
        let members = await actors.membership.members
        let loads = Dictionary(members.map { ($0.id, $0.load) }, uniquingKeysWith: { first, _ in first })
        return view.ledgers.compactMap { ledger -> (Target, UInt32)? in
            guard ledger.primary == ledger.founder, let member = view.member(ledger.primary.name),
                member.id.name != node.name, let load = loads[member.id], !load.isDraining, node.isLinked(member.id)
            else { return nil }
            return (Target(id: member.id, ledger: ledger.id, copies: Int(view.settings.copies)), load.open)
        }.sorted { ($0.1, $0.0.id) < ($1.1, $1.0.id) }.map(\.0)
    }
}

extension Bound {
    /// Tasks of one message.
    fileprivate static let forwarded = Bound(count: Limits.batchTasks, bytes: Limits.frameBytes / 2)
}

extension Limits {
    /// Nodes that a submission is sent to before it is refused.
    static let forwardTries = 3
    /// How long a node that had no room on its disk is not asked again.
    static let fullDiskMemory = Duration.seconds(1)
}

extension TaskSpec {
    /// As its owner will tell it, unless others with its ordering key come first.
    var statusAtFirst: TaskStatus {
        !dependencies.isEmpty || isHeldAtFirst && !isWorkflow ? .blocked : delay > 0 ? .scheduled : .pending
    }
}
