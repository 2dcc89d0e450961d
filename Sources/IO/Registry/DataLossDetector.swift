/// Detects whether Redis has lost its data, by comparing the server's run ID and the value of the sentinel key with their
/// previous values.
struct DataLossDetector {
    private var hasConnectedBefore = false
    /// The server's run ID at the last handshake.
    private var runID: [UInt8]?
    private var sentinel: [UInt8]?

    /// Records the run ID from a handshake, and returns whether the server may have restarted since the previous one.
    ///
    /// An ACL may deny INFO, and compatible servers may omit the run ID. Every reconnection then counts as a restart.
    mutating func detectRestart(runID current: [UInt8]?) -> Bool {
        defer { (hasConnectedBefore, runID) = (true, current) }
        return hasConnectedBefore && (current == nil || current != runID)
    }

    /// Records the value of the sentinel key, and returns whether it differs from a previously recorded value.
    @discardableResult
    mutating func detectSentinelChange(_ current: [UInt8]) -> Bool {
        defer { sentinel = current }
        return sentinel != nil && sentinel != current
    }
}
