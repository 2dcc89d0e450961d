/// Formats and parses HTTP dates (RFC 9110, section 5.6.7), which are in UTC and have whole seconds.
extension Timestamp {
    private static let weekdays = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"]
    private static let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]

    /// The time in the only format that HTTP senders may use, such as `Sun, 06 Nov 1994 08:49:37 GMT`.
    public var httpDate: String {
        let text = rfc3339
        let parts = text.prefix { $0 != "." }.split { $0 == "-" || $0 == "T" }
        guard parts.count == 4, let month = Int(parts[1]) else { return text }
        let weekday = Self.weekdays[Int(CivilTime.weekday(ofDaySinceEpoch: dayAndMillisecond.day))]
        return "\(weekday), \(parts[2]) \(Self.months[month - 1]) \(parts[0]) \(parts[3]) GMT"
    }

    /// Parses an HTTP date, including the two obsolete formats `Sunday, 06-Nov-94 08:49:37 GMT` and `Sun Nov  6
    /// 08:49:37 1994`.
    ///
    /// - Parameter now: The current time. A two-digit year resolves to the latest year that is at most 50 years ahead.
    public init?(httpDate text: String, now: Timestamp) {
        let parts = text.split { $0 == " " || $0 == "-" || $0 == "," }.map(String.init)
        // Every HTTP date format starts with the weekday, which is redundant and is not compared with the date.
        let isAsctime = parts.count == 5
        guard isAsctime || parts.count == 6 && ["GMT", "UTC"].contains(parts[5].uppercased()),
            Self.weekdays.contains(where: { parts[0].lowercased().hasPrefix($0.lowercased()) })
        else { return nil }
        var (day, name, year, time) =
            isAsctime ? (parts[2], parts[1], parts[4], parts[3]) : (parts[1], parts[2], parts[3], parts[4])
        guard let month = Self.months.firstIndex(where: { $0.lowercased() == name.lowercased() }) else { return nil }
        if day.utf8.count == 1 { day = "0" + day }
        if year.utf8.count == 2, let short = Int(year), short >= 0 {
            let latest = (Int(now.rfc3339.prefix(4)) ?? 1970) + 50
            year = String(latest - ((latest - short) % 100 + 100) % 100)
        }
        self.init(rfc3339: "\(year)-\(month < 9 ? "0" : "")\(month + 1)-\(day)T\(time)Z")
    }
}
