import ApusEventLoop
import ApusService
import Foundation
import Glibc

/// The standard Prometheus process metrics.
enum ProcessStats {
    static var metrics: [Metric] {
        [
            Metric(
                "process_cpu_seconds_total", .counter, "Total user and system CPU time of the process.",
                [Metric.Series([], .number(seconds(onClock: CLOCK_PROCESS_CPUTIME_ID)))]),
            .gauge(
                "process_resident_memory_bytes", "Resident memory of the process.",
                ResidentMemory.bytes.map(Double.init)),
            .gauge("process_open_fds", "Open file descriptors.", openFiles),
            .gauge("process_max_fds", "Maximum number of open file descriptors.", fileLimit),
            .gauge("process_start_time_seconds", "Unix time when the process started.", startTime),
        ]
    }

    private static func seconds(onClock clock: clockid_t) -> Double {
        var time = timespec()
        clock_gettime(clock, &time)
        return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
    }

    private static var openFiles: Double? {
        guard let directory = opendir("/proc/self/fd") else { return nil }
        defer { closedir(directory) }
        var count = 0
        while readdir(directory) != nil { count += 1 }
        // Exclude the directory's own descriptor and the entries `.` and `..`.
        return Double(count - 3)
    }

    private static var fileLimit: Double? {
        var limit = rlimit()
        guard getrlimit(__rlimit_resource_t(UInt32(RLIMIT_NOFILE.rawValue)), &limit) == 0 else { return nil }
        return Double(limit.rlim_cur)
    }

    /// The process start time in Unix seconds. Computed once, so that later clock changes do not move it.
    private static let startTime: Double? = {
        // The second field is the program name in parentheses, which may contain spaces.
        guard let text = FileManager.default.contents(atPath: "/proc/self/stat"),
            let rest = String(decoding: text, as: UTF8.self).split(separator: ")").last?.split(separator: " "),
            rest.count > 19, let ticks = Double(rest[19])
        else { return nil }
        let sinceBoot = ticks / Double(sysconf(Int32(_SC_CLK_TCK)))
        return seconds(onClock: CLOCK_REALTIME) - seconds(onClock: CLOCK_BOOTTIME) + sinceBoot
    }()
}
