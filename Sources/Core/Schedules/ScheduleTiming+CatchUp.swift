public import ApusPrimitives

/// Limits how far back a node searches for a schedule's missed firings.
extension ScheduleTiming {
    /// Returns the time after which to search for due firings. The result is `lastEvaluated`, moved forward if
    /// necessary so that:
    ///
    /// - It is at most `Limits.catchUpWindow` before `now`.
    /// - With the catch-up policy `all`, at most `Limits.caughtUpFirings` firings are due after it.
    func catchUpStart(after lastEvaluated: Timestamp, at now: Timestamp, policy: CatchUpPolicy) -> Timestamp {
        let earliest = max(lastEvaluated, Timestamp(milliseconds: now.milliseconds - Limits.catchUpWindow))
        let isLate = now.milliseconds - earliest.milliseconds > Limits.scheduleGrace
        guard policy == .all, isLate, hasMoreFirings(than: Limits.caughtUpFirings, after: earliest, upTo: now) else {
            return earliest
        }
        if case .interval(let milliseconds, _) = self {
            return Timestamp(milliseconds: now.milliseconds - milliseconds * Int64(Limits.caughtUpFirings))
        }
        // The binary search can stop at one second, which is the resolution of cron expressions.
        var (low, high) = (earliest.milliseconds, now.milliseconds)
        while high - low > 1000 {
            let middle = low + (high - low) / 2
            if hasMoreFirings(than: Limits.caughtUpFirings, after: Timestamp(milliseconds: middle), upTo: now) {
                low = middle
            } else {
                high = middle
            }
        }
        return Timestamp(milliseconds: high)
    }

    private func hasMoreFirings(than count: Int, after time: Timestamp, upTo limit: Timestamp) -> Bool {
        var time = time
        for _ in 0...count {
            guard let found = nextFiring(after: time), found <= limit else { return false }
            time = found
        }
        return true
    }
}

extension Limits {
    /// The maximum age of a missed firing that can be caught up, in milliseconds.
    public static let catchUpWindow: Int64 = 7 * 86_400_000
    /// The maximum number of missed firings that one schedule catches up. The most recent firings are chosen.
    public static let caughtUpFirings = 100
}
