import ApusEventLoop
import ApusPrimitives
import ApusSchedules
import ApusViews

extension ScheduleTiming {
    /// Creates the timing of a schedule, loading its time zone from the system's database if needed.
    ///
    /// - Parameter zones: A cache of the time zones that are already loaded.
    init(_ schedule: ScheduleSettings, zones: inout [String: TimeZoneRules]) throws(ScheduleError) {
        switch schedule.timing {
        case .interval(let milliseconds):
            self = .interval(milliseconds: Int64(clamping: milliseconds), from: schedule.since)
        case .cron(let text, let zone):
            let rules: TimeZoneRules
            if let known = zones[zone] {
                rules = known
            } else {
                rules = try .load(zoneNamed: zone)
                zones[zone] = rules
            }
            self = .cron(CronTimes(try CronExpression(text), in: rules))
        }
    }
}

extension TimeZoneRules {
    /// The usual locations of the IANA time zone database.
    private static let directories = [
        "/usr/share/zoneinfo", "/usr/lib/zoneinfo", "/usr/share/lib/zoneinfo", "/etc/zoneinfo",
    ]

    /// Loads a time zone from the system's database. UTC is available without the database.
    static func load(zoneNamed name: String) throws(ScheduleError) -> TimeZoneRules {
        if name == "UTC" || name == "Etc/UTC" { return .utc }
        guard isValidZoneName(name) else { throw ScheduleError("\"\(name)\" is not a valid time zone name") }
        for directory in directories {
            var bytes: [UInt8]?
            do throws(SystemError) {
                bytes = try DurableFile.read("\(directory)/\(name)", upTo: Limits.zoneFileBytes)
            } catch {
                throw ScheduleError("cannot read time zone \(name): \(error)")
            }
            if let bytes { return try TimeZoneRules(name: name, file: bytes) }
        }
        throw ScheduleError(
            "unknown time zone \(name); use a name such as Europe/Zurich that is installed in \(directories[0]) on this node"
        )
    }
}

extension Limits {
    /// The size limit for a time zone file. The largest real file is 4 KiB.
    static let zoneFileBytes = 256 << 10
}
