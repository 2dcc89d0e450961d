package import ApusPrimitives

/// Lines of the log that were dropped, since nobody has read them in time.
public struct DroppedLogLines: Sendable {
    /// Since the process began.
    public var lines: UInt64
    /// Nobody reads now.
    public var isOngoing: Bool

    public init(lines: UInt64, isOngoing: Bool) {
        self.lines = lines
        self.isOngoing = isOngoing
    }

    package func warning(for node: NodeName) -> String? {
        !isOngoing
            ? nil
            : "\(node) has dropped \(MessageText.count(lines, "log line")), because its standard error is not being read; check for "
                + "a stalled log driver or a full disk"
    }
}
