import ApusEventLoop
import ApusPrimitives
import ApusSchedules
import ApusViews

extension ScheduleTiming {
    /// When a schedule fires. Reads the file of its time zone, where this system has them.
    ///
    /// - Parameter zones: those that were read before.
    init(_ schedule: ScheduleSettings, zones: inout [String: TimeZoneRules]) throws(ScheduleError) {
        switch schedule.timing {
        case .interval(let milliseconds):
            self = .interval(milliseconds: Int64(clamping: milliseconds), from: schedule.since)
        case .cron(let text, let zone):
            let rules: TimeZoneRules
            if let known = zones[zone] {
                rules = known
            } else {
                rules = try .load(zone)
                zones[zone] = rules
            }
            self = .cron(CronTimes(try CronExpression(text), in: rules))
        }
    }
}

extension TimeZoneRules {
    /// Folders with the files of the IANA time zone database, as systems have them.
    private static let directories = [
        "/usr/share/zoneinfo", "/usr/lib/zoneinfo", "/usr/share/lib/zoneinfo", "/etc/zoneinfo",
    ]

    /// As this system knows it. UTC is known everywhere.
    static func load(_ name: String) throws(ScheduleError) -> TimeZoneRules {
        if name == "UTC" || name == "Etc/UTC" { return .utc }
        guard isValid(name) else { throw ScheduleError("\"\(name)\" is not a valid time zone name") }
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
    /// The file of a time zone: the largest takes 4 KiB.
    static let zoneFileBytes = 256 << 10
}
