import ApusEventLoop
import ApusJournal
import ApusPrimitives
import Glibc

/// Damage to a node's data directory, and what the node has done about it.
struct DataRepair: Sendable {
    var damage: String
    /// A verb phrase whose subject is the node.
    var remedy: String
}

/// Rereads the journal and the files `node` and `view` in the background, and rewrites damaged ones from memory before
/// their other copies fail too. Also reports the repairs that the node made at startup.
///
/// A pass reads 1 MiB of the journal per second, and is followed by a pause of ten times its duration, within
/// `Limits.scrubPause`.
actor DataScrubber: NodeActor {
    nonisolated let node: NodeContext

    private var identity: DiskIdentity
    private var passStartedAt: Instant?
    private var nextPass: Instant
    private var lastRepair: (repair: DataRepair, at: Instant)?

    init(_ node: NodeContext, stored: StoredNode) {
        self.node = node
        identity = stored.identity
        nextPass = node.now + Limits.scrubPause.lowerBound
        lastRepair = stored.repairs.last.map { ($0, node.now) }
        for repair in stored.repairs { Self.log(repair, on: node) }
    }

    /// A warning about the latest repair, or nil if there was no recent one.
    var warning: String? {
        guard let (repair, at) = lastRepair, node.now - at < Limits.repairWarningPeriod else { return nil }
        return "\(node.name) found damaged data (\(repair.damage)), and \(repair.remedy); check its disk"
    }

    func recordRepair(of damage: String, by remedy: String) {
        let repair = DataRepair(damage: damage, remedy: remedy)
        node.meters.onLoop.dataRepairs += 1
        lastRepair = (repair, node.now)
        Self.log(repair, on: node)
    }

    private static func log(_ repair: DataRepair, on node: NodeContext) {
        node.logger.warning(
            "repairing damaged data", metadata: ["damage": "\(repair.damage)", "action": "\(repair.remedy)"])
    }

    /// Marks the data directory as an outdated copy, and calls `completion` once the write has ended.
    func markDirectoryOutdated(completion: @escaping @Sendable () -> Void) {
        identity.isOutdated = true
        identity.revision = (identity.revision ?? 0) + 1
        // Dropped: a write error. The next start then detects the outdated copy as this one did, or not at all.
        node.platform.volume.replaceBothCopies(of: StoredNode.identityFile, with: identity.fileBytes()) { _ in
            completion()
        }
    }

    /// Performs the next slice of scrubbing. Must be called once per second.
    func continueScrubbing() {
        if let startedAt = passStartedAt, !node.ledgerWriter.onLoop({ $0.journal.isScrubbing }) {
            passStartedAt = nil
            let pause = (node.now - startedAt) * 10
            nextPass = node.now + min(max(pause, Limits.scrubPause.lowerBound), Limits.scrubPause.upperBound)
        }
        guard node.now >= nextPass else { return }
        if passStartedAt == nil {
            passStartedAt = node.now
            verifyIdentityFiles()
            verifyViewFiles()
        }
        node.ledgerWriter.onLoop { $0.journal.scrubNextPart() }
    }

    private func verifyIdentityFiles() {
        let bytes = identity.fileBytes()
        forEachDamagedCopy(of: StoredNode.identityFile, expecting: bytes) { [self] name in
            guard identity.fileBytes() == bytes else { return }
            node.platform.volume.replace(name, with: bytes) { self.finishRewrite(of: name, result: $0) }
        }
    }

    private func verifyViewFiles() {
        let (record, writeCount) = node.views.onLoop { ($0.recordWriter.recordOnDisk, $0.recordWriter.writeCount) }
        guard let record else { return }
        forEachDamagedCopy(of: StoredNode.viewFile, expecting: record.encodedFileContents()) { [self] name in
            // A write since the read began explains the difference, and has replaced the file anyway.
            guard node.views.onLoop({ $0.recordWriter.writeCount }) == writeCount else { return }
            let finish = node.scheduler.bind { self.finishRewrite(of: name, result: $0) }
            node.views.onLoop { $0.recordWriter.replaceFile(with: record, completion: finish) }
        }
    }

    private func forEachDamagedCopy(of fileName: String, expecting bytes: [UInt8], _ repair: @escaping (String) -> Void)
    {
        for name in NodeFiles.copies(of: fileName) {
            node.platform.volume.readRange(of: name, from: 0, count: bytes.count + 1) { result in
                switch result {
                case .success(let found): if found != bytes { repair(name) }
                // Other errors, such as a lack of file descriptors, say nothing about the data.
                case .failure(let error): if error.code == EIO { repair(name) }
                }
            }
        }
    }

    private func finishRewrite(of fileName: String, result: Result<Void, SystemError>) {
        let remedy =
            switch result {
            case .success: "rewrote it"
            case .failure(let error): "could not rewrite it (\(error))"
            }
        recordRepair(of: "the file `\(fileName)` is damaged", by: remedy)
    }
}

extension Limits {
    /// The shortest and the longest pause between two passes over the data directory.
    static let scrubPause = Duration.seconds(10)...(.seconds(3600))
    /// How long a repair keeps the cluster `degraded`. The log and a counter record it permanently.
    static let repairWarningPeriod = Duration.seconds(15)
}
