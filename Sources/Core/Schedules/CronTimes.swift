public import ApusPrimitives

/// Computes the firing times of a cron expression in a time zone.
///
/// Clock changes are handled as in Vixie cron (and as in systemd for skipped times):
///
/// - An expression with a *fixed* hour and minute fires once for each matching local time. A skipped time fires at the
///   moment when the clock moves forward. A repeated time fires only at its first occurrence.
/// - An expression whose hour or minute starts with `*` fires whenever the clock shows a matching time. Skipped times
///   do not fire, and repeated times fire twice.
///
/// Thus `30 2 * * *` fires once a day, and `*/10 * * * *` every ten minutes, even on days with a clock change.
public struct CronTimes: Hashable, Sendable {
    public let expression: CronExpression
    public let zone: TimeZoneRules

    public init(_ expression: CronExpression, in zone: TimeZoneRules) {
        self.expression = expression
        self.zone = zone
    }

    /// Returns the first firing time after `time`, or nil if there is none according to the known time zone rules.
    public func nextFiring(after time: Timestamp) -> Timestamp? {
        let second = (time.milliseconds - CivilTime.flooredModulo(time.milliseconds, by: 1000)) / 1000
        return nextFiringSecond(atOrAfter: second + 1).map { Timestamp(milliseconds: $0 * 1000) }
    }

    /// Returns the first firing time at or after `start`, in seconds since 1970, or nil if there is none. Searches one
    /// period with a constant UTC offset at a time.
    private func nextFiringSecond(atOrAfter start: Int64) -> Int64? {
        let horizon = start + Limits.cronHorizonDays * CivilTime.daySeconds
        var from = start
        while from < horizon {
            let span = zone.offsetSpan(containingSecond: from)
            let end = min(span.end ?? horizon, horizon)
            var local = from + span.offset
            if !expression.hasWildcardTime, let change = span.start {
                let before = change + span.previousOffset
                let after = change + span.offset
                // If the clock jumped forward over a matching time, the schedule fires at the moment of the jump.
                if from == change, before < after,
                    expression.firstMatchingLocalTime(fromSecond: before, beforeSecond: after) != nil
                {
                    return from
                }
                // If the clock was set back, skip the repeated local times, because they have already fired.
                if after < before { local = max(local, before) }
            }
            if let found = expression.firstMatchingLocalTime(fromSecond: local, beforeSecond: end + span.offset) {
                return found - span.offset
            }
            from = end
        }
        return nil
    }
}
