import ApusPrimitives
import ApusViews

/// Going on without voters and copies that will not come back, as an operator says.
extension ViewDriver {
    /// Why a view is not forced.
    enum ForceRejection: Error, Sendable, CustomStringConvertible {
        /// This node knows of no cluster.
        case noView
        /// Enough voters are there: the cluster decides by itself.
        case notNeeded(living: Int, needed: Int)
        /// A majority is there, and so is a copy of every ledger.
        case nothingLost
        /// A member has a later view, which this node is fetching.
        case behind(number: UInt64, at: NodeName)
        /// A member that this node holds dead has answered.
        case deadMemberResponded(Member)
        /// One is being forced by this node already.
        case inProgress
        /// It has no effect: something has changed meanwhile, or the disk does not answer.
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
        /// Of the view that is to be replaced.
        var view: UInt64
        /// Though a majority is there.
        var isGivingUp: Bool
        /// Nil: the lengths of the replicas are waited for.
        var number: UInt64?
        var deadline: Instant
        var completion: @Sendable (Result<View, ForceRejection>) -> Void
    }

    /// What is missing, and what would be given up; nil: this node knows of no cluster.
    func recoveryReport() -> ApusViews.RecoveryReport? { view.map { ApusViews.RecoveryReport($0, observations($0)) } }

    /// An operator says that what the report calls missing will not come back. `completion` is called once, on the
    /// loop: with the view that is installed here then, and that the others are told of.
    ///
    /// - Parameter givingUp: only copies are missing: the ledgers that have none are given up, and what others still hold of
    ///   them is adopted (`Replicas+Orphans`).
    func forceView(givingUp: Bool, _ completion: @escaping @Sendable (Result<View, ForceRejection>) -> Void) {
        guard let view else { return completion(.failure(.noView)) }
        guard forcedRecovery == nil else { return completion(.failure(.inProgress)) }
        if let rejection = reasonNotToForce(after: view, givingUp) { return completion(.failure(rejection)) }
        probeDeadMembers(of: view) { [self] responder in
            if let responder { return completion(.failure(.deadMemberResponded(responder))) }
            startForcedRecovery(after: view, givingUp, completion)
        }
    }

    /// Who answers by TCP is not gone, whatever gossip says. `completion` is told who does; nil: nobody.
    private func probeDeadMembers(of view: View, _ completion: @escaping @Sendable (Member?) -> Void) {
        let living = Set(node.components.membership.onLoop { $0.members }.filter { $0.state.isLiving }.map(\.id.name))
        let dead = view.members.filter { !living.contains($0.id.name) }
        guard !dead.isEmpty else { return completion(nil) }
        let collector = ProbeCollector(awaited: dead.count, completion)
        for member in dead {
            node.transport.request(viewRequest, at: member.profile.peer, within: Limits.deadMemberProbeTimeout) {
                result in
                // Dropped: who does not answer is gone.
                collector.record((try? result.get())?.peer.name == member.id.name ? member : nil)
            }
        }
    }

    private func startForcedRecovery(
        after view: View, _ givingUp: Bool, _ completion: @escaping @Sendable (Result<View, ForceRejection>) -> Void
    ) {
        guard forcedRecovery == nil else { return completion(.failure(.inProgress)) }
        node.logger.warning("an operator started a forced recovery", metadata: ["after": "\(view.number)"])
        let deadline = node.now + Limits.forcedRecoveryTimeout
        forcedRecovery = ForcedRecovery(
            view: view.number, isGivingUp: givingUp, deadline: deadline, completion: completion)
        positionSurvey = PositionSurvey()
        _ = node.scheduler.schedule(after: Limits.forcedRecoveryTimeout) { [self] in
            guard forcedRecovery?.deadline == deadline else { return }
            finishForcedRecovery(.failure(.failed("the recovery timed out; try again")))
        }
        continueForcedRecovery()
    }

    private func reasonNotToForce(after view: View, _ isGivingUp: Bool) -> ForceRejection? {
        let members = node.components.membership.onLoop { $0.members }
        if let ahead = members.first(where: { $0.state.isLiving && $0.viewNumber > view.number }) {
            return .behind(number: ahead.viewNumber, at: ahead.id.name)
        }
        let report = ApusViews.RecoveryReport(view, observations(view))
        if report.isNeeded { return nil }
        guard isGivingUp else { return .notNeeded(living: report.livingVoters, needed: report.majority) }
        return report.lostLedgers.isEmpty ? .nothingLost : nil
    }

    /// Once the lengths of the replicas are known, or took too long.
    func continueForcedRecovery() {
        guard let view, let forcedRecovery, forcedRecovery.number == nil else { return }
        guard view.number == forcedRecovery.view else {
            return finishForcedRecovery(.failure(.failed("the cluster changed during the recovery; check its status")))
        }
        if let rejection = reasonNotToForce(after: view, forcedRecovery.isGivingUp) {
            return finishForcedRecovery(.failure(rejection))
        }
        let observed = observations(view)
        let wanted = ViewPlanner.replicasToQueryBeforeForcing(view, observed)
        guard ensurePositions(of: wanted, timeout: Limits.coldPositionSurveyTimeout) else { return }
        guard let forced = ViewPlanner.recoveryView(after: view, observations(view), salt: salt) else {
            return finishForcedRecovery(.failure(.failed("no live node is available to recover the cluster")))
        }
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

/// Calls back with the first that answers, or when nobody is left who may. `@unchecked`: only touched on the loop.
private final class ProbeCollector: @unchecked Sendable {
    private var awaited: Int
    private var completion: (@Sendable (Member?) -> Void)?

    init(awaited: Int, _ completion: @escaping @Sendable (Member?) -> Void) {
        self.awaited = awaited
        self.completion = completion
    }

    func record(_ member: Member?) {
        awaited -= 1
        guard member != nil || awaited == 0, let completion else { return }
        self.completion = nil
        completion(member)
    }
}

extension Limits {
    /// How long members that are held dead may take to answer before a view is forced without them.
    static let deadMemberProbeTimeout = Duration.seconds(3)
    /// How long an operator waits for a view that is forced.
    static let forcedRecoveryTimeout = Duration.seconds(10)
}
