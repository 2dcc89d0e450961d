public import ApusPrimitives
public import ApusViews
public import Logging

/// Administrative operations on nodes: draining, changing log levels, and forced recovery.
public protocol AdminService: Sendable {
    /// Reports which voters and replicas are missing, and what a forced recovery would lose. Returns nil if this node
    /// has not joined a cluster yet.
    func recoveryReport() async -> RecoveryPreview?

    /// Forces the cluster to continue without its missing voters and replicas, after an operator has confirmed that
    /// they will not return.
    ///
    /// - Parameter abandoningLedgers: if true, the recovery also runs when the cluster still has a quorum, and abandons
    ///   the ledgers that have no available replica.
    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome

    /// Stops accepting new work on this node, and finishes or hands over its existing work. If `thenLeave` is true, the
    /// process then exits.
    func drain(thenLeave: Bool) async

    /// Makes the member `node` stop accepting new work, and finish or hand over its existing work. If `thenLeave` is
    /// true, its process then exits.
    func drainNode(_ node: NodeName, thenLeave: Bool) async -> NodeAdminOutcome

    /// Sets the log level of the member `node`. The previous level is restored after `duration`, unless `duration` is
    /// nil.
    func setLogLevel(_ level: Logger.Level, for duration: Duration?, on node: NodeName) async -> NodeAdminOutcome
}

public enum RecoveryOutcome: Sendable, Hashable {
    /// This node has installed a new view without the voters and replicas that the report lists as missing.
    case forced(viewNumber: UInt64, RecoveryPreview)
    /// Nothing was changed, for the given reason (HTTP 409).
    case rejected(String)
    /// The recovery has not finished, so the client should retry (HTTP 503).
    case unavailable(String)
}

/// The outcome of an administrative request to a node: drain, leave, or change the log level.
public enum NodeAdminOutcome: Sendable, Hashable {
    /// The node has started to perform the request.
    case accepted
    /// No member has the requested name. The payload lists the known members.
    case unknownNode([NodeName])
    /// The node did not respond, for the given reason. The request is safe to repeat.
    case unavailable(String)
    /// The node is embedded in an application, and only that application may perform the operation.
    case unsupported
}
