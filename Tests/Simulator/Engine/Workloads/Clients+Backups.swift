import ApusPrimitives
import ApusService

/// A client that makes a backup. It tries the next node when it gets no page, and gives up after a while. Then it restores
/// the backup into the same cluster, which must bring no task back: `LedgerHistory` rejects each `restored` entry.
extension Clients {
    private static let backupTimeout = Duration.seconds(40)

    func startBackup(_ operation: Operation) {
        fetchBackupPage(after: nil, at: operation.node, ExportChecker(groundTruth, submissions))
    }

    private func fetchBackupPage(after cursor: String?, at node: Int, _ checker: ExportChecker) {
        guard world.now - checker.began < Self.backupTimeout else { return }
        guard isReachable(node) else { return retryBackupPage(after: cursor, failedAt: node, checker) }
        call("a page of a backup", at: node) { service -> BackupPage? in
            // Dropped: whatever is wrong, the client asks the next node.
            try? await service.exportBackup(after: cursor, onlySettings: false)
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
        // Tasks that were lost with their copies rightly come back.
        guard !plan.allowsDataLoss, groundTruth.damagedLedgers.isEmpty, groundTruth.exemptLedgers.isEmpty,
            groundTruth.machines.allSatisfy(\.damagedLedgers.isEmpty)
        else { return }
        call("a restore", at: node) { service -> Bool in
            var options = RestoreOptions()
            options.keepsSettings = true
            // Dropped: a restore that is cut off must do no harm either.
            return (try? await service.restoreBackup(lines, options)) != nil
        } _: { _ in
        }
    }

    private func retryBackupPage(after cursor: String?, failedAt node: Int, _ checker: ExportChecker) {
        world.after(Self.retryDelay) { [self] in
            fetchBackupPage(after: cursor, at: (node + 1) % world.nodes.count, checker)
        }
    }
}
