/// Detects whether Redis has lost its data. Compares two values with those seen earlier: the server's run ID, which
/// changes on a restart, and a random value stored under a marker (sentinel) key.
struct DataLossDetector {
    private var hasConnectedBefore = false
    /// The server's run ID at the last handshake. Nil before the first handshake, or if the server reported none.
    private var runID: [UInt8]?
    private var sentinel: [UInt8]?

    /// Records the run ID from a handshake, and returns whether the server may have restarted since the previous
    /// handshake.
    ///
    /// The run ID is nil if an ACL denies `INFO` or a Redis-compatible server omits the ID. In that case, every
    /// reconnection counts as a restart.
    mutating func detectRestart(runID current: [UInt8]?) -> Bool {
        defer { (hasConnectedBefore, runID) = (true, current) }
        return hasConnectedBefore && (current == nil || current != runID)
    }

    /// Records the value of the sentinel key, and returns whether it differs from a previously recorded value.
    @discardableResult
    mutating func detectSentinelChange(newValue current: [UInt8]) -> Bool {
        defer { sentinel = current }
        return sentinel != nil && sentinel != current
    }
}
