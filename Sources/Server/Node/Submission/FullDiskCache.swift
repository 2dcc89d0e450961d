import ApusPrimitives
import Synchronization

/// The peers that recently rejected a forwarded submission because their disk is full. Thread-safe.
final class FullDiskCache: Sendable {
    /// The path of the data directory of each peer whose disk is full.
    private let directories = Mutex(
        BoundedTable<NodeName, String>(
            "full_disks", limit: Limits.members, age: Limits.fullDiskCacheTTL, whenFull: .dropOldest))

    func recordFullDisk(directory: String, of name: NodeName, at now: Instant) {
        directories.withLock { _ = $0.set(name, to: directory, at: now) }
    }

    /// Returns the node's data directory, or nil if the node has not reported a full disk recently.
    func fullDataDirectory(of name: NodeName, at now: Instant) -> String? {
        directories.withLock { $0.value(of: name, at: now) }
    }

    func tableStats(at now: Instant) -> TableStats { directories.withLock { $0.stats(at: now) } }
}
