import ApusPrimitives
import ApusService

/// The client that creates backup files. The client tries the next node when a page request fails, and gives up after
/// `backupTimeout`. It then restores the backup into the same cluster, which must not recreate any task:
/// `LedgerHistory` rejects every `restored` entry.
extension Clients {
    private static let backupTimeout = Duration.seconds(40)

    func startBackup(_ operation: Operation) {
        fetchBackupPage(after: nil, at: operation.node, ExportChecker(groundTruth, submissions))
    }

    private func fetchBackupPage(after cursor: String?, at node: Int, _ checker: ExportChecker) {
        guard world.now - checker.began < Self.backupTimeout else { return }
        guard isReachable(node) else { return retryBackupPage(after: cursor, failedAt: node, checker) }
        callService("a backup page request", at: node) { service -> BackupPage? in
            // Dropped: after any error, the client tries the next node.
            try? await service.backups.exportBackup(after: cursor, onlySettings: false)
        } _: { [self] response in
            guard let page = response ?? nil else { return retryBackupPage(after: cursor, failedAt: node, checker) }
            checker.recordPage(page)
            guard page.next == nil else { return fetchBackupPage(after: page.next, at: node, checker) }
            counters.backups += 1
            report(.backup(checker))
            restoreBackup(checker.lines, at: node)
        }
    }

    private func restoreBackup(_ lines: [UInt8], at node: Int) {
        // Skip the restore after data loss, because it would correctly recreate the lost tasks.
        guard !plan.allowsDataLoss, groundTruth.damagedLedgers.isEmpty, groundTruth.exemptLedgers.isEmpty,
            groundTruth.machines.allSatisfy(\.damagedLedgers.isEmpty)
        else { return }
        callService("a restore", at: node) { service -> Bool in
            var options = RestoreOptions()
            options.keepsSettings = true
            // Dropped: an interrupted restore must be harmless too.
            return (try? await service.backups.restoreBackup(lines, options)) != nil
        } _: { _ in
        }
    }

    private func retryBackupPage(after cursor: String?, failedAt node: Int, _ checker: ExportChecker) {
        world.schedule(after: Self.retryDelay) { [self] in
            fetchBackupPage(after: cursor, at: (node + 1) % world.nodes.count, checker)
        }
    }
}
