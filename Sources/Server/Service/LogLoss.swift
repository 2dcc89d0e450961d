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
            : "\(node) has dropped \(MessageText.count(lines, "log line")), because its standard error is not being read; check for "
                + "a stalled log driver or a full disk"
    }
}
