public import ApusPrimitives
public import Logging

/// The operations of an operator on nodes: draining, changing log levels, and forced recovery.
public protocol AdminService: Sendable {
    /// Reports which voters and replicas are missing, and what a forced recovery would lose. Returns nil if this node
    /// has not joined a cluster yet.
    func recoveryReport() async -> RecoveryReport?

    /// Continues without the missing voters and replicas, because an operator has confirmed that they will not return.
    ///
    /// - Parameter abandoningLedgers: if true, also proceeds when the cluster has a quorum and only replicas are
    ///   missing.
    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome

    /// Stops accepting new work on this node, and finishes or hands over its existing work. With `leave`, the process
    /// then exits.
    func drain(leave: Bool) async

    /// Drains any member of the cluster. See `drain(leave:)`.
    func drainNode(_ node: NodeName, leave: Bool) async -> NodeAdminOutcome

    /// Sets the log level of any member. If `time` is given, the previous level is restored after that time.
    func setLogLevel(_ level: Logger.Level, for time: Duration?, on node: NodeName) async -> NodeAdminOutcome
}
