import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Forwards the submissions that this node cannot accept because it is full, is draining or has no permit.
///
/// A submission is forwarded once, to the least loaded member that accepts work. If that member does not respond and
/// may have accepted the task, no other member is tried, and the client gets 504 with the task's ID.
struct SubmissionForwarder: Sendable {
    let node: NodeContext

    /// Forwards tasks to the least loaded member that accepts work, and offers any that do not fit to the next member.
    /// Members do not forward the tasks again.
    ///
    /// If a member does not respond in time, it may have accepted the tasks, so no other member is tried for them. A
    /// member whose disk is full is skipped for `Limits.fullDiskCacheTTL`. A rejection because of a full disk or a full
    /// queue does not count against `Limits.forwardAttempts`.
    func forwardSubmission(_ specs: [TaskSpec], after rejection: SubmissionRejection) async -> [SubmissionOutcome] {
        var outcomes: [SubmissionOutcome] = []
        for part in specs.splitIntoBatches(within: .forwardRequest, byteSize: \.cost).map(Array.init) {
            outcomes += await forwardBatch(taskCount: part.count, isAtomic: false, after: rejection) { range, _ in
                Array(part[range])
            }
        }
        return outcomes
    }

    /// Forwards a batch of tasks that fits in one message, and returns one outcome per task.
    ///
    /// - Parameters:
    ///   - isAtomic: whether a single node must accept all of the tasks.
    ///   - makeSpecs: returns the specs for a range of the tasks, given the IDs that they will have on the target node.
    func forwardBatch(
        taskCount count: Int, isAtomic: Bool, after rejection: SubmissionRejection,
        makeSpecs: (Range<Int>, [TaskID]) -> [TaskSpec]
    ) async -> [SubmissionOutcome] {
        let deadline = node.now + Limits.ownerRetryTimeout
        while true {
            let outcomes = await forwardToLeastLoadedPeers(
                taskCount: count, isAtomic: isAtomic, after: rejection, makeSpecs: makeSpecs)
            // If no peer was available and ledgers are moving from or to this node, retry until the
            // deadline. The handover changes the cluster view, so the peers may be unavailable only briefly.
            guard case .rejected(.unavailable)? = outcomes.first, node.now < deadline, !Task.isCancelled,
                await node.queue.isChangingLedgers
            else { return outcomes }
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
    }

    private func forwardToLeastLoadedPeers(
        taskCount count: Int, isAtomic: Bool, after rejection: SubmissionRejection,
        makeSpecs: (Range<Int>, [TaskID]) -> [TaskSpec]
    ) async -> [SubmissionOutcome] {
        var rejection = rejection
        var outcomes: [SubmissionOutcome] = []
        var tries = 0
        for target in await forwardingTargets() where tries < Limits.forwardAttempts {
            if let directory = node.fullDisks.fullDataDirectory(of: target.id.name, at: node.now) {
                rejection = rejection.combined(with: .diskFull([FullDisk(node: target.id.name, directory: directory)]))
                continue
            }
            var portion = outcomes.count..<count
            var isFirst = true
            forwarding: while !portion.isEmpty {
                switch await sendForwardRequest(forTasksAt: portion, to: target, makeSpecs: makeSpecs) {
                case .settled(let settled):
                    outcomes += settled
                    break forwarding
                case .full(let fitting, let retryAfter):
                    rejection = rejection.combined(with: .full(retryAfter: retryAfter))
                    if isFirst { tries += 1 }
                    guard isFirst, !isAtomic, fitting > 0, fitting < portion.count else { break forwarding }
                    // The target has capacity for only some of the tasks, so resend just those. Resend only once,
                    // because that capacity may be gone by the time the tasks arrive.
                    isFirst = false
                    portion = portion.prefix(fitting)
                case .queueFull(let fitting, let queue):
                    rejection = rejection.combined(with: .queueFull(queue, in: node.settings))
                    guard isFirst, !isAtomic, fitting > 0, fitting < portion.count else { break forwarding }
                    isFirst = false
                    portion = portion.prefix(fitting)
                case .diskFull(let directory):
                    node.fullDisks.recordFullDisk(directory: directory, of: target.id.name, at: node.now)
                    rejection = rejection.combined(
                        with: .diskFull([FullDisk(node: target.id.name, directory: directory)]))
                    break forwarding
                case .unavailable:
                    tries += 1
                    break forwarding
                }
            }
            if outcomes.count == count { return outcomes }
        }
        return outcomes + (outcomes.count..<count).map { _ in .rejected(rejection) }
    }

    private enum ForwardOutcome {
        /// The tasks were accepted, or may have been. In both cases, they must not be sent to another node.
        case settled([SubmissionOutcome])
        case full(fitting: Int, retryAfter: Int)
        case queueFull(fitting: Int, queue: String)
        case diskFull(directory: String)
        case unavailable
    }

    private func sendForwardRequest(
        forTasksAt range: Range<Int>, to target: Target, makeSpecs: (Range<Int>, [TaskID]) -> [TaskSpec]
    ) async -> ForwardOutcome {
        let ids = await node.queue.makeTaskIDs(for: target.ledger, count: range.count)
        let specs = makeSpecs(range, ids)
        let unconfirmed = ForwardOutcome.settled(ids.map { .rejected(.unconfirmed($0)) })
        let request = ForwardRequest(ids: ids, specs: specs)
        switch await node.rpc.call(.forward, request, of: target.id, within: .seconds(5)) {
        case .success(.accepted(let accepted, let holders)) where accepted.count == specs.count:
            node.meters.forwarded.add(accepted.count)
            return .settled(
                zip(accepted, specs).map {
                    .accepted(makeAcceptedTask(id: $0, spec: $1, at: target, replicaNodes: holders))
                })
        case .success(.accepted): return unconfirmed
        case .success(.full(let fitting, let retryAfter)):
            let bound = 1...UInt32(Limits.retryAfterSeconds)
            return .full(
                fitting: Int(fitting), retryAfter: Int(min(max(retryAfter, bound.lowerBound), bound.upperBound)))
        case .success(.queueFull(let fitting)):
            let first = specs[min(Int(clamping: fitting), specs.count - 1)]
            return .queueFull(fitting: Int(fitting), queue: first.queue)
        case .success(.diskFull(let directory)): return .diskFull(directory: directory)
        case .success(.unavailable): return .unavailable
        case .failure(let error):
            return error.mayHaveArrived ? unconfirmed : .unavailable
        }
    }

    private func makeAcceptedTask(id: TaskID, spec: TaskSpec, at target: Target, replicaNodes holders: [NodeName])
        -> AcceptedTask
    {
        AcceptedTask(
            id: id, status: spec.initialStatus, owner: target.id.name,
            durability: target.copies <= 1 ? .local : holders.count >= target.copies ? .replicated : .degraded,
            holders: holders, createdAt: id.createdAt)
    }

    private struct Target: Sendable {
        let id: NodeID
        let ledger: LedgerID
        let copies: Int
    }

    /// Returns the members that have their own ledger and accept work, least loaded first.
    private func forwardingTargets() async -> [Target] {
        guard let view = node.view else { return [] }
        let members = await node.membership.members
        let loads = Dictionary(members.map { ($0.id, $0.load) }, uniquingKeysWith: { first, _ in first })
        let homes = view.homeLedgers
        return view.ledgers.compactMap { ledger -> (Target, UInt32)? in
            guard homes[ledger.primary] == ledger.id, let member = view.member(ledger.primary.name),
                member.id.name != node.name, let load = loads[member.id], !load.isDraining,
                node.links.isLinked(member.id), !node.links.isLossy(member.id.name), !member.isImpaired
            else { return nil }
            return (Target(id: member.id, ledger: ledger.id, copies: Int(view.settings.copies)), load.unfinished)
        }.indexSorted { ($0.1, $0.0.id) < ($1.1, $1.0.id) }.map(\.0)
    }
}

extension Bound {
    /// The maximum count and size of the tasks in one forwarding request.
    fileprivate static let forwardRequest = Bound(count: Limits.batchTasks, bytes: Limits.frameBytes / 2)
}

extension Limits {
    /// The maximum number of peers to which a submission is forwarded before it is rejected.
    static let forwardAttempts = 3
    /// How long a node that reported a full disk is skipped as a forwarding target.
    static let fullDiskCacheTTL = Duration.seconds(1)
}
