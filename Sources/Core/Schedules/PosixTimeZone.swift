import ApusPrimitives

/// Parses the POSIX `TZ` string at the end of a TZif file, such as `CET-1CEST,M3.5.0,M10.5.0/3`, which defines future
/// clock changes.
struct PosixTimeZone {
    private enum Day {
        /// A day of the year from 1 to 365, not counting February 29.
        case julian(Int64)
        /// A day of the year from 0 to 365, counting February 29.
        case ofYear(Int64)
        /// The `week`th occurrence of a weekday (0 is Sunday) in the month. Week 5 means the last occurrence.
        case weekday(Int64, week: Int64, month: Int64)

        /// Returns this day of `year`, in days since 1970.
        func daysSinceEpoch(inYear year: Int64) -> Int64 {
            let first = CivilTime.daysSinceEpoch(year: year, month: 1, day: 1)
            switch self {
            case .julian(let day):
                let isLeap = CivilTime.daysSinceEpoch(year: year + 1, month: 1, day: 1) - first == 366
                return first + day - 1 + (isLeap && day >= 60 ? 1 : 0)
            case .ofYear(let day): return first + day
            case .weekday(let weekday, let week, let month):
                let begin = CivilTime.daysSinceEpoch(year: year, month: month, day: 1)
                let end = CivilTime.daysSinceEpoch(
                    year: month == 12 ? year + 1 : year, month: month == 12 ? 1 : month + 1, day: 1)
                var day =
                    begin + CivilTime.flooredModulo(weekday - CivilTime.weekday(ofDaySinceEpoch: begin), by: 7) + 7
                    * (week - 1)
                while day >= end { day -= 7 }
                return day
            }
        }
    }

    private let text: [UInt8]
    private var position = 0

    init(_ text: [UInt8]) { self.text = text }

    /// Returns the clock changes that the TZ string defines after `last`, the time of the TZif file's last listed
    /// change. `last` is in seconds since 1970, or nil if the file lists no changes.
    mutating func clockChanges(afterSecond last: Int64?) throws(ScheduleError) -> [TimeZoneRules.Change] {
        guard !text.isEmpty else { return [] }
        try skipZoneName()
        let standard = -(try parseTimeAsSeconds())
        guard position < text.count else {
            // The TZ string ends here, so the zone has no daylight saving time. The last change listed in the TZif
            // file, if any, has already set the standard offset.
            return last.map { [TimeZoneRules.Change(at: $0 + 1, offset: standard)] } ?? []
        }
        try skipZoneName()
        var summer = standard + 3600
        if position < text.count, text[position] != UInt8(ascii: ",") { summer = -(try parseTimeAsSeconds()) }
        let start = try parseTransitionRule()
        let end = try parseTransitionRule()
        guard position == text.count else {
            throw ScheduleError("unexpected characters after the TZ rule on its last line")
        }
        var changes: [TimeZoneRules.Change] = []
        let firstYear = CivilTime.date(ofDaySinceEpoch: CivilTime.daysSinceEpoch(ofSecondSinceEpoch: last ?? 0)).year
        for year in firstYear...max(firstYear, Limits.zoneYear) {
            let begins = start.day.daysSinceEpoch(inYear: year) * CivilTime.daySeconds + start.time - standard
            let ends = end.day.daysSinceEpoch(inYear: year) * CivilTime.daySeconds + end.time - summer
            changes.append(TimeZoneRules.Change(at: begins, offset: summer))
            changes.append(TimeZoneRules.Change(at: ends, offset: standard))
        }
        return changes.filter { change in last.map { change.at > $0 } ?? true }.indexSorted { $0.at < $1.at }
    }

    private mutating func skipZoneName() throws(ScheduleError) {
        let start = position
        if position < text.count, text[position] == UInt8(ascii: "<") {
            while position < text.count, text[position] != UInt8(ascii: ">") { position += 1 }
            position += 1
        } else {
            while position < text.count, isLetter(text[position]) { position += 1 }
        }
        guard position <= text.count, position - start >= 3 else {
            throw ScheduleError("the TZ rule on its last line has no zone abbreviation")
        }
    }

    private func isLetter(_ byte: UInt8) -> Bool { (0x41...0x5A).contains(byte) || (0x61...0x7A).contains(byte) }

    private mutating func parseTransitionRule() throws(ScheduleError) -> (day: Day, time: Int64) {
        try consumeRequired(",")
        let day: Day
        if consumeIfPresent("M") {
            let month = try parseNumber(in: 1...12)
            try consumeRequired(".")
            let week = try parseNumber(in: 1...5)
            try consumeRequired(".")
            day = .weekday(try parseNumber(in: 0...6), week: week, month: month)
        } else if consumeIfPresent("J") {
            day = .julian(try parseNumber(in: 1...365))
        } else {
            day = .ofYear(try parseNumber(in: 0...365))
        }
        return (day, consumeIfPresent("/") ? try parseTimeAsSeconds() : 7200)
    }

    /// Parses `[+-]hh[:mm[:ss]]`, and returns the value in seconds.
    private mutating func parseTimeAsSeconds() throws(ScheduleError) -> Int64 {
        let isNegative = consumeIfPresent("-")
        if !isNegative { _ = consumeIfPresent("+") }
        var seconds = try parseNumber(in: 0...167) * 3600
        if consumeIfPresent(":") {
            seconds += try parseNumber(in: 0...59) * 60
            if consumeIfPresent(":") { seconds += try parseNumber(in: 0...59) }
        }
        return isNegative ? -seconds : seconds
    }

    private mutating func parseNumber(in range: ClosedRange<Int64>) throws(ScheduleError) -> Int64 {
        var value: Int64?
        while position < text.count, (0x30...0x39).contains(text[position]), (value ?? 0) < 1000 {
            value = (value ?? 0) * 10 + Int64(text[position] - 0x30)
            position += 1
        }
        guard let value, range.contains(value) else {
            throw ScheduleError(
                """
                the TZ rule on its last line has a number outside the range \(range.lowerBound) to \
                \(range.upperBound)
                """)
        }
        return value
    }

    private mutating func consumeIfPresent(_ character: Unicode.Scalar) -> Bool {
        guard position < text.count, text[position] == UInt8(ascii: character) else { return false }
        position += 1
        return true
    }

    private mutating func consumeRequired(_ character: Unicode.Scalar) throws(ScheduleError) {
        guard consumeIfPresent(character) else {
            throw ScheduleError("the TZ rule on its last line is missing \"\(character)\"")
        }
    }
}
