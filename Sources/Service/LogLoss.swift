package import ApusPrimitives

/// Lines of the log that were dropped, since nobody has read them in time.
public struct LogLoss: Sendable {
    /// Since the process began.
    public var lines: UInt64
    /// Nobody reads now.
    public var isGoingOn: Bool

    public init(lines: UInt64, isGoingOn: Bool) {
        self.lines = lines
        self.isGoingOn = isGoingOn
    }

    package func complaint(of node: NodeName) -> String? {
        !isGoingOn
            ? nil
            : "nobody reads the log of \(node): \(lines) lines of it are lost, and the node goes on; look at what takes its "
                + "standard error (a log driver that stands still, or a full disk)"
    }
}
