import ApusCLibuv

/// How many processors this process may use: those that it may run on, and no more than the time that its control groups allow. In
/// a container the machine may have many more.
public enum Processors {
    public static let available = availableCount(in: "")

    /// - Parameter root: where `/proc` and `/sys` are.
    static func availableCount(in root: String) -> Int {
        let affinityCount = Int(uv_available_parallelism())
        let allowed = cgroupDirectories(in: root).compactMap { cpuQuota(of: $0, in: root) }.min()
        return max(1, min(affinityCount, allowed ?? affinityCount))
    }

    /// The folders of the groups that this process is in, with all around them: each may have a limit. What a container calls its
    /// outermost one may be listed by its name outside.
    private static func cgroupDirectories(in root: String) -> [String] {
        var directories: [String] = []
        for line in readText("/proc/self/cgroup", in: root).split(separator: "\n") {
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
            // Outside of what this process sees.
            if names.contains("..") { names = [] }
            for length in 0...names.count {
                let path = names.prefix(length).map { "/" + $0 }.joined()
                directories += mounts.map { $0 + path }
            }
        }
        return directories
    }

    /// Rounded up. Nil: the group has no limit.
    private static func cpuQuota(of group: String, in root: String) -> Int? {
        var numbers = readText(group + "/cpu.max", in: root).split(whereSeparator: \.isWhitespace).map { Double($0) }
        if numbers.isEmpty {
            numbers = ["quota", "period"].map { name in
                readText(group + "/cpu.cfs_\(name)_us", in: root).split(whereSeparator: \.isWhitespace).first.flatMap {
                    Double($0)
                }
            }
        }
        // Without a limit the first is `max`, or -1.
        guard numbers.count == 2, let time = numbers[0], let period = numbers[1], time > 0, period > 0 else {
            return nil
        }
        return Int(min((time / period).rounded(.up), 1e6))
    }

    /// Empty if it cannot be read: not every system has all of these.
    private static func readText(_ path: String, in root: String) -> String {
        // Dropped: as above.
        guard let bytes = try? DurableFile.read(root + path, upTo: 1 << 16) else { return "" }
        return String(decoding: bytes, as: UTF8.self)
    }
}
