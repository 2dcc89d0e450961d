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
        let allowed = ControlGroups(fileSystemRoot: fileSystemRoot).lowestCPUQuota
        return max(1, min(affinityCount, allowed ?? affinityCount))
    }
}
