package import ApusPrimitives

/// Counts the log lines that were dropped because standard error was not read in time.
public struct DroppedLogLines: Sendable {
    /// The number of lines dropped since the process started.
    public var lines: UInt64
    /// Whether lines are still being dropped.
    public var isOngoing: Bool

    public init(lines: UInt64, isOngoing: Bool) {
        self.lines = lines
        self.isOngoing = isOngoing
    }

    package func warning(for node: NodeName) -> String? {
        !isOngoing
            ? nil
            : "\(node) has dropped \(MessageText.formatCount(lines, "log line")), because its standard error is not being read; check for "
                + "a stalled log driver or a full disk"
    }
}
