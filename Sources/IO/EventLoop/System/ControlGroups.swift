/// Reads the resource limits that a container or a service manager sets for this process, with cgroup v1 or v2.
public struct ControlGroups {
    /// The directory that contains `/proc` and `/sys`. Empty means the real root.
    let fileSystemRoot: String

    /// This process's memory limit in bytes, or nil if it has none.
    public static let memoryLimit = ControlGroups(fileSystemRoot: "").lowestMemoryLimit

    /// The lowest limit at which the kernel kills the process, or throttles it (`memory.high`).
    var lowestMemoryLimit: Int? {
        directories(ofController: "memory").flatMap { group in
            ["max", "high", "limit_in_bytes"].flatMap { readWords(at: "\(group)/memory.\($0)") }
        }
        // Without a limit, the value is `max` (cgroup v2) or nearly `Int64.max` (cgroup v1).
        .compactMap { Int($0) }.filter { $0 > 0 && $0 < 1 << 60 }.min()
    }

    /// The lowest CPU quota in CPUs, rounded up. Nil if there is none.
    var lowestCPUQuota: Int? { directories(ofController: "cpu").compactMap(cpuQuota).min() }

    /// Returns the directories of this process's cgroups and of all their ancestors, because each of them may set a
    /// limit. Inside a container, `/proc/self/cgroup` may list the container's root cgroup under the path that it has
    /// on the host.
    private func directories(ofController controller: Substring) -> [String] {
        var directories: [String] = []
        for line in readText(at: "/proc/self/cgroup").split(separator: "\n") {
            let parts = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
            guard parts.count == 3 else { continue }
            let mounts: [String]
            if parts[0] == "0" && parts[1].isEmpty {
                mounts = ["/sys/fs/cgroup"]
            } else if parts[1].split(separator: ",").contains(controller) {
                mounts = ["/sys/fs/cgroup/\(controller)", "/sys/fs/cgroup/\(parts[1])"]
            } else {
                continue
            }
            var names = parts[2].split(separator: "/")
            // A path with `..` means that the cgroup is outside this process's cgroup namespace, so only the root is
            // checked.
            if names.contains("..") { names = [] }
            for length in 0...names.count {
                let path = names.prefix(length).map { "/" + $0 }.joined()
                directories += mounts.map { $0 + path }
            }
        }
        return directories
    }

    private func cpuQuota(ofCgroup group: String) -> Int? {
        let numbers = ["max", "cfs_quota_us", "cfs_period_us"].flatMap { readWords(at: "\(group)/cpu.\($0)") }
            .map { Double($0) }
        // Without a quota, the first value is `max` (cgroup v2) or -1 (cgroup v1).
        guard numbers.count == 2, let time = numbers[0], let period = numbers[1], time > 0, period > 0 else {
            return nil
        }
        return Int(min((time / period).rounded(.up), 1e6))
    }

    private func readWords(at path: String) -> [Substring] { readText(at: path).split(whereSeparator: \.isWhitespace) }

    /// Returns a file's content, or an empty string if it cannot be read. Not every system has all cgroup files.
    private func readText(at path: String) -> String {
        // Dropped: any read error, because an unreadable cgroup file is treated as having no limit.
        guard let bytes = try? DurableFile.read(fileSystemRoot + path, upTo: 1 << 16) else { return "" }
        return String(decoding: bytes, as: UTF8.self)
    }
}
