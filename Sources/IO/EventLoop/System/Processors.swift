import ApusCLibuv

/// Determines how many CPUs this process may use, from its affinity mask and its cgroup CPU quotas. In a container, the
/// host may have many more.
public enum Processors {
    public static let available = availableCPUCount(fileSystemRoot: "")

    /// Returns the number of CPUs that this process may use, which is at least 1.
    ///
    /// - Parameter fileSystemRoot: The directory that contains `/proc` and `/sys`. Empty means the real root.
    static func availableCPUCount(fileSystemRoot: String) -> Int {
        let affinityCount = Int(apus_available_parallelism())
        let allowed = cgroupDirectories(fileSystemRoot: fileSystemRoot).compactMap {
            cpuQuota(ofCgroup: $0, fileSystemRoot: fileSystemRoot)
        }.min()
        return max(1, min(affinityCount, allowed ?? affinityCount))
    }

    /// Returns the directories of this process's cgroups and of all their ancestors, because each of them may set a CPU
    /// quota. Inside a container, `/proc/self/cgroup` may list the container's root cgroup under the path that it has
    /// on the host.
    private static func cgroupDirectories(fileSystemRoot: String) -> [String] {
        var directories: [String] = []
        for line in readText(at: "/proc/self/cgroup", fileSystemRoot: fileSystemRoot).split(separator: "\n") {
            let parts = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
            guard parts.count == 3 else { continue }
            let mounts: [String]
            if parts[0] == "0" && parts[1].isEmpty {
                mounts = ["/sys/fs/cgroup"]
            } else if parts[1].split(separator: ",").contains("cpu") {
                mounts = ["/sys/fs/cgroup/cpu", "/sys/fs/cgroup/\(parts[1])"]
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

    /// Returns a cgroup's CPU quota in CPUs, rounded up. Returns nil if the cgroup has no quota.
    private static func cpuQuota(ofCgroup group: String, fileSystemRoot: String) -> Int? {
        var numbers = readText(at: group + "/cpu.max", fileSystemRoot: fileSystemRoot).split(
            whereSeparator: \.isWhitespace
        ).map { Double($0) }
        if numbers.isEmpty {
            numbers = ["quota", "period"].map { name in
                readText(at: group + "/cpu.cfs_\(name)_us", fileSystemRoot: fileSystemRoot).split(
                    whereSeparator: \.isWhitespace
                ).first.flatMap {
                    Double($0)
                }
            }
        }
        // Without a quota, the first value is `max` (cgroup v2) or -1 (cgroup v1).
        guard numbers.count == 2, let time = numbers[0], let period = numbers[1], time > 0, period > 0 else {
            return nil
        }
        return Int(min((time / period).rounded(.up), 1e6))
    }

    /// Returns a file's content, or an empty string if it cannot be read. Not every system has all cgroup files.
    private static func readText(at path: String, fileSystemRoot: String) -> String {
        // Dropped: any read error, because an unreadable cgroup file is treated as having no quota.
        guard let bytes = try? DurableFile.read(fileSystemRoot + path, upTo: 1 << 16) else { return "" }
        return String(decoding: bytes, as: UTF8.self)
    }
}
