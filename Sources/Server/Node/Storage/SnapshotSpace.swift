/// Keeps enough of the disk free for a snapshot.
///
/// Only a snapshot frees journal space, and it first needs as much space as the live data. A backlog on disk could
/// otherwise fill the disk so far that the space never returns, even after all tasks have finished.
struct SnapshotSpace {
    /// The free disk space. Nil if it is unknown, or if the backlog is too small to have payloads on disk.
    var freeBytes: Int?
    /// The approximate size of a snapshot.
    var liveBytes = 0
    /// The bytes that the snapshot in progress has written. They are free again once it has replaced the old segments.
    var snapshotBytes = 0
    /// The value of `liveBytes` when the last complete snapshot of this process ended.
    var liveBytesAtLastSnapshot = Int.max

    /// Whether new tasks must be rejected. The margin is for outcomes and for the submissions in progress.
    var isShort: Bool { freeBytes.map { $0 + snapshotBytes < liveBytes + liveBytes / 4 } ?? false }
    var fitsSnapshot: Bool { freeBytes.map { $0 >= liveBytes } ?? true }
    var hasShrunk: Bool { liveBytes < liveBytesAtLastSnapshot / 4 * 3 }

    /// The size to pass to `Journal.needsSnapshot`. While space is short, a snapshot is worthwhile once a fifth of the
    /// journal is obsolete, instead of a half.
    var snapshotThresholdBytes: Int { isShort ? liveBytes / 8 * 5 : liveBytes }

    /// Updates the estimates between two measurements.
    mutating func recordWrite(bytes: Int, isSnapshotPart: Bool) {
        freeBytes? -= bytes
        if isSnapshotPart { snapshotBytes += bytes } else { liveBytes += bytes }
    }
}
