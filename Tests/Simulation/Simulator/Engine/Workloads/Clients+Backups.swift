import ApusPrimitives
import ApusService

/// The client that creates backup files. The client tries the next node when a page request fails, and gives up after
/// `backupTimeout`. It then restores the backup into the same cluster, which must not recreate any task:
/// `LedgerHistory` rejects every `restored` entry.
extension Clients {
    private static let backupTimeout = Duration.seconds(40)

    func startBackup(_ operation: Operation) {
        fetchBackupPage(after: nil, at: operation.node, checker: ExportChecker(groundTruth, submissions))
    }

    private func fetchBackupPage(after cursor: String?, at node: Int, checker: ExportChecker) {
        guard world.now - checker.began < Self.backupTimeout else { return }
        guard isReachable(node) else { return retryBackupPage(after: cursor, failedOnNode: node, checker: checker) }
        callService("a backup page request", at: node) { service -> BackupPage? in
            // Dropped: any export error is safe to lose, because the client then retries on the next node.
            try? await service.backups.exportBackup(after: cursor, onlySettings: false)
        } _: { [self] response in
            guard let page = response ?? nil else {
                return retryBackupPage(after: cursor, failedOnNode: node, checker: checker)
            }
            checker.recordPage(page)
            guard page.next == nil else { return fetchBackupPage(after: page.next, at: node, checker: checker) }
            counters.backups += 1
            report(.backup(checker))
            restoreBackup(checker.lines, at: node)
        }
    }

    private func restoreBackup(_ backupBytes: [UInt8], at node: Int) {
        // Skip the restore after data loss, because it would correctly recreate the lost tasks.
        guard !plan.allowsDataLoss, groundTruth.exemptLedgers.isEmpty else { return }
        callService("a restore", at: node) { service -> Bool in
            var options = RestoreOptions()
            options.keepsSettings = true
            // Dropped: a restore error is safe to lose, because even a partial restore must change nothing.
            return (try? await service.backups.restoreBackup(backupBytes, options)) != nil
        } _: { _ in
        }
    }

    private func retryBackupPage(after cursor: String?, failedOnNode node: Int, checker: ExportChecker) {
        world.schedule(after: Self.retryDelay) { [self] in
            fetchBackupPage(after: cursor, at: (node + 1) % world.nodes.count, checker: checker)
        }
    }
}
