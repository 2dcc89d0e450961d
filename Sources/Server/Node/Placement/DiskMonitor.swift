import ApusJournal
import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Detects a slow or stalled disk from the journal's operations. While the journal is idle, it writes a small file
/// instead, so that a stall is found before a task has to wait for it.
final class DiskMonitor {
    static let probeFile = "probe"

    private let node: NodeContext
    private(set) var isStalled = false
    private var bytesWritten: UInt64 = 0
    private var lastActivity: Instant
    private var lastCheck: Instant
    private var probeStart: Instant?
    private var lastProbe: (at: Instant, duration: Duration)?

    init(_ node: NodeContext) {
        self.node = node
        (lastActivity, lastCheck) = (node.now, node.now)
    }

    /// How long the oldest unfinished operation has been waiting.
    private var waitTime: Duration {
        node.now - min(node.ledgerWriter.onLoop { $0.status.pendingSince } ?? node.now, probeStart ?? node.now)
    }

    var condition: PlacementReport.Disk {
        if isStalled { return .stalled }
        if waitTime > Limits.replicaTimeout { return .late }
        if node.isDiskFull { return .full }
        return isProbeSlow ?? (slowSyncTime != nil) ? .slow : .working
    }

    func check(on queue: isolated OwnedQueue) {
        let (now, status) = (node.now, node.ledgerWriter.onLoop { $0.status })
        // After a pause of the process, a finished operation may not have been reported yet.
        isStalled = waitTime >= Limits.diskStallThreshold && (isStalled || now - lastCheck < Limits.diskProbeInterval)
        lastCheck = now
        if status.bytesWritten != bytesWritten { (bytesWritten, lastActivity) = (status.bytesWritten, now) }
        guard probeStart == nil, status.pendingSince == nil, now - lastActivity >= Limits.diskProbeInterval else {
            return
        }
        // A single node has nobody to hand over to, and may be a laptop whose disk should rest.
        guard queue.view?.members.count ?? 0 > 1 else { return }
        probeStart = now
        // Dropped: the error. A disk that reports one is not stalled, and the journal reports its own errors.
        node.platform.volume.replace(Self.probeFile, with: [0x0A]) { _ in queue.disk.finishProbe() }
    }

    private func finishProbe() {
        lastProbe = probeStart.map { (node.now, node.now - $0) }
        (probeStart, lastActivity) = (nil, node.now)
    }

    /// Whether the last probe, which syncs twice, was slow. Nil if the journal has synced since.
    private var isProbeSlow: Bool? {
        guard let lastProbe, lastProbe.at > node.ledgerWriter.onLoop({ $0.status.lastSync }) ?? .zero else {
            return nil
        }
        return lastProbe.duration > Limits.slowResponseThreshold * 2
    }

    /// The journal's mean sync time, if it is slow and still describes the disk.
    private var slowSyncTime: Duration? {
        let status = node.ledgerWriter.onLoop { $0.status }
        guard status.averageSyncTime > Limits.slowResponseThreshold, let last = status.lastSync,
            node.now - last < Limits.slowSyncMaxAge
        else { return nil }
        if let lastProbe, lastProbe.at > last, lastProbe.duration < Limits.slowResponseThreshold { return nil }
        return status.averageSyncTime
    }

    /// Slow syncs delay the commits of every ledger that this node owns or replicates.
    var slowWarning: String? {
        slowSyncTime.map {
            "disk syncs on \(node.name) take \($0.milliseconds)ms, which delays every task that it accepts; "
                + "move its data directory (--data) to a faster or dedicated disk"
        }
    }

    var stallWarning: String? {
        guard isStalled else { return nil }
        return "the disk of \(node.name) is stalled, so the node stores and starts no tasks until the disk responds; "
            + "check the storage of its data directory (--data)"
    }
}

extension Limits {
    /// How long a disk operation may be pending before the disk counts as stalled.
    static let diskStallThreshold = Duration.seconds(5)
    /// How long the journal may be idle before the disk is probed.
    static let diskProbeInterval = Duration.seconds(3)
    /// The maximum age of the last disk sync for a slow-disk warning. Older measurements no longer indicate the disk's
    /// speed.
    fileprivate static let slowSyncMaxAge = Duration.seconds(60)
}
