import ApusPrimitives
import ApusViews

/// Forces a view at an operator's request, to continue without voters and replicas that are permanently lost.
extension ViewDriver {
    /// The reason why a view cannot be forced.
    enum ForceRejection: Error, Sendable, CustomStringConvertible {
        /// This node has not joined a cluster.
        case noView
        /// Enough voters are alive for the cluster to choose views itself.
        case notNeeded(living: Int, needed: Int)
        /// No recovery is needed, because a majority of the voters is alive and every ledger has a replica.
        case nothingLost
        /// A member has a newer view, which this node is fetching.
        case behind(number: UInt64, at: NodeName)
        /// A member that this node considers dead responded to a probe.
        case deadMemberResponded(Member)
        /// This node is already forcing a view.
        case inProgress
        /// The recovery had no effect, because the cluster changed or the disk did not respond.
        case failed(String)
        case stopped

        var description: String {
            switch self {
            case .noView: "this node has not joined a cluster"
            case .notNeeded(let living, let needed):
                "recovery is not needed: the cluster has quorum (voters alive: \(living), required: \(needed))"
            case .nothingLost: "recovery is not needed: every task has a replica that is available or coming back"
            case .behind(let number, let name):
                "this node is fetching a newer cluster configuration (version \(number)) from \(name); try again"
            case .deadMemberResponded(let member):
                "\(member.id.name) responds at \(member.profile.peer), although this node considers it dead; either gossip "
                    + "between them is blocked (UDP, \(member.profile.gossip)) or the cluster is running without this node, "
                    + "so check the status of \(member.id.name)"
            case .inProgress: "a recovery is already in progress"
            case .failed(let reason): reason
            case .stopped: "this node is shutting down"
            }
        }
    }

    struct ForcedRecovery {
        /// The number of the current view, which the forced view will replace.
        var view: UInt64
        /// Whether to abandon the ledgers that have no replica left, even though a majority of the voters is alive.
        var isGivingUp: Bool
        /// The number of the forced view, or nil while waiting for the replicas' log positions.
        var number: UInt64?
        var deadline: Instant
        var completion: @Sendable (Result<View, ForceRejection>) -> Void
    }

    /// Returns a report of the missing voters and of the ledgers that a forced recovery would abandon. Nil if this node
    /// has not joined a cluster.
    func recoveryPreview() -> RecoveryPreview? {
        view.map { RecoveryPreview($0, plannerObservations(for: $0)) }
    }

    /// Forces a view without the nodes that the recovery report lists as missing. `completion` is called once on the
    /// event loop. On success it receives the new view, which this node has installed and is sending to its peers.
    ///
    /// - Parameter abandoningLedgers: Whether to proceed even if a majority of the voters is alive. Ledgers without a
    ///   replica are then abandoned, and any of their tasks that other nodes still hold are recovered
    ///   (`Replicas+Orphans`).
    func forceView(abandoningLedgers: Bool, completion: @escaping @Sendable (Result<View, ForceRejection>) -> Void) {
        guard let view else { return completion(.failure(.noView)) }
        guard forcedRecovery == nil else { return completion(.failure(.inProgress)) }
        if let rejection = reasonToRejectForcedRecovery(after: view, abandoningLedgers: abandoningLedgers) {
            return completion(.failure(rejection))
        }
        probeDeadMembers(of: view) { [self] responder in
            if let responder { return completion(.failure(.deadMemberResponded(responder))) }
            startForcedRecovery(after: view, abandoningLedgers: abandoningLedgers, completion: completion)
        }
    }

    /// Probes the dead members over TCP, since gossip may be wrong. `completion` receives the first member that
    /// responds, or nil if none does.
    private func probeDeadMembers(of view: View, _ completion: @escaping (Member?) -> Void) {
        let living = Set(node.membership.onLoop { $0.members }.filter { $0.state.isLiving }.map(\.id.name))
        let dead = view.members.filter { !living.contains($0.id.name) }
        guard !dead.isEmpty else { return completion(nil) }
        var (awaited, completion) = (dead.count, Optional(completion))
        for member in dead {
            node.transport.request(viewRequest, at: member.profile.peer, within: Limits.deadMemberProbeTimeout) {
                result in
                // Dropped: the probe's error. Any failure means that the member counts as dead.
                let hasResponded = (try? result.get())?.peer.name == member.id.name
                awaited -= 1
                if hasResponded || awaited == 0 { completion.take()?(hasResponded ? member : nil) }
            }
        }
    }

    private func startForcedRecovery(
        after view: View, abandoningLedgers: Bool,
        completion: @escaping @Sendable (Result<View, ForceRejection>) -> Void
    ) {
        guard forcedRecovery == nil else { return completion(.failure(.inProgress)) }
        node.logger.warning("an operator started a forced recovery", metadata: ["after": "\(view.number)"])
        let deadline = node.now + Limits.forcedRecoveryTimeout
        forcedRecovery = ForcedRecovery(
            view: view.number, isGivingUp: abandoningLedgers, deadline: deadline, completion: completion)
        _ = node.scheduler.schedule(after: Limits.forcedRecoveryTimeout) { [self] in
            guard forcedRecovery?.deadline == deadline else { return }
            finishForcedRecovery(.failure(.failed("the recovery timed out; try again")))
        }
        continueForcedRecovery()
    }

    private func reasonToRejectForcedRecovery(after view: View, abandoningLedgers isGivingUp: Bool) -> ForceRejection? {
        let members = node.membership.onLoop { $0.members }
        if let ahead = members.first(where: { $0.state.isLiving && $0.viewNumber > view.number }) {
            return .behind(number: ahead.viewNumber, at: ahead.id.name)
        }
        let report = RecoveryPreview(view, plannerObservations(for: view))
        if report.isNeeded { return nil }
        guard isGivingUp else { return .notNeeded(living: report.livingVoters, needed: report.majority) }
        return report.lostLedgers.isEmpty && report.waitingLedgers.isEmpty ? .nothingLost : nil
    }

    /// Forces the view once the replicas' log positions are known or their requests have timed out.
    func continueForcedRecovery() {
        guard let view, let forcedRecovery, forcedRecovery.number == nil else { return }
        guard view.number == forcedRecovery.view else {
            return finishForcedRecovery(.failure(.failed("the cluster changed during the recovery; check its status")))
        }
        if let rejection = reasonToRejectForcedRecovery(after: view, abandoningLedgers: forcedRecovery.isGivingUp) {
            return finishForcedRecovery(.failure(rejection))
        }
        var observed = plannerObservations(for: view)
        guard surveyReplicas(after: view, into: &observed, isForced: true) else { return }
        guard var forced = ViewPlanner.recoveryView(after: view, given: observed, randomSalt: planning.salt) else {
            return finishForcedRecovery(.failure(.failed("no live node is available to recover the cluster")))
        }
        // The operator has declared that the missing nodes will not return.
        forced.missing = MissingMembers()
        self.forcedRecovery?.number = forced.number
        handle(.force(forced))
    }

    func finishForcedRecovery(with view: View) {
        guard let forcedRecovery else { return }
        guard view.number == forcedRecovery.number else {
            return finishForcedRecovery(
                .failure(
                    .failed(
                        "the cluster changed during the recovery (now at configuration version \(view.number)); check its status"
                    )))
        }
        finishForcedRecovery(.success(view))
    }

    func finishForcedRecovery(_ result: Result<View, ForceRejection>) {
        guard let completion = forcedRecovery?.completion else { return }
        forcedRecovery = nil
        completion(result)
    }
}

extension Limits {
    /// The timeout for probing the members that are presumed dead, before a view without them is forced.
    static let deadMemberProbeTimeout = Duration.seconds(3)
    /// The timeout for a forced recovery that an operator started.
    static let forcedRecoveryTimeout = Duration.seconds(10)
}
