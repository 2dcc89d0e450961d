import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Exports the pages of a backup.
///
/// For each page, all ledgers of one view return their entries after the cursor. The page ends at the earliest position
/// at which a ledger stopped, so it has no gaps. The request fails if any ledger is unreachable.
extension NodeBackupService {
    private typealias ExportedEntry = (entry: BackupEntry, ledger: LedgerID)

    func exportBackup(after cursorText: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        guard let cursorText else { return try await exportFirstPage(onlySettings: onlySettings) }
        let cursor: ExportPageCursor
        do throws(WireError) {
            cursor = try ExportPageCursor(cursorText)
        } catch {
            throw .invalid("?after", "must be the \"after\" value from the last line of the previous page")
        }
        return try await withLatestViewRetrying { (view) async throws(BackupFailure) in
            guard view.cluster == cursor.cluster else {
                throw .invalid("?after", "belongs to a different cluster; restart the export from the first page")
            }
            return try await exportPage(after: cursor, in: view)
        }
    }

    private func exportFirstPage(onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        try await withLatestViewRetrying { (view) async throws(BackupFailure) in
            var newest = TaskID(high: 0, low: 0)
            if !onlySettings {
                let endPosition = BackupPosition.afterTask(TaskID(high: .max, low: .max))
                for ledger in view.ledgers {
                    let request = ExportRequest(
                        ledger: ledger.id, view: view.number, after: endPosition, upTo: endPosition, newest: newest)
                    newest = max(newest, try await callPrimaryRequiringReply(of: ledger, .export, request).newest)
                }
            }
            guard let settings = await node.settingsService.currentSettings() else {
                throw .unavailable(
                    await node.healthService.notReadyReason() ?? "cluster membership is changing; try again")
            }
            var writer = BackupWriter(cluster: view.cluster, newest: newest, epoch: epoch, at: node.timestamp)
            for setting in BackupSetting.settingsToBackUp(from: settings) { writer.writeSetting(setting) }
            return writer.finishPage(isLast: onlySettings)
        }
    }

    private func exportPage(after cursor: ExportPageCursor, in view: View) async throws(BackupFailure) -> BackupPage {
        var writer = BackupWriter(cursor, epoch: epoch)
        var entries: [ExportedEntry] = []
        var reached: BackupPosition?
        let first = view.ledgers.filter { $0.id == cursor.slowestLedger }
        for ledger in first + view.ledgers.filter({ $0.id != cursor.slowestLedger }) {
            let request = ExportRequest(
                ledger: ledger.id, view: view.number, after: cursor.position,
                upTo: reached ?? .afterTask(cursor.newest),
                newest: cursor.newest)
            let part = try await callPrimaryRequiringReply(of: ledger, .export, request)
            entries += part.entries.map { ($0, ledger.id) }
            guard let position = part.stoppedAt else { continue }
            (reached, writer.cursor.slowestLedger) = (position, ledger.id)
            entries.removeAll { position.precedes($0.entry.position) }
        }
        entries.sort { $0.entry.position.precedes($1.entry.position) }
        if let root = cursor.position.incompleteWorkflow, entries.first?.entry.position.id != root, reached?.id != root
        {
            // The previous page ended in the middle of a workflow, and that workflow has since been deleted from its
            // ledger. Write the workflow's closing entry anyway, because the backup needs one. The workflow's ledger is
            // no longer known, so attribute the entry to any ledger.
            entries.insert((.workflowTrailer(root, nil), view.ledgers.first?.id ?? cursor.slowestLedger), at: 0)
        }
        var budget = Bound.backupPage.budget
        // Limit the time per page, because each large result may have to wait for an unresponsive node.
        let deadline = node.now + Limits.resultPartTimeout
        for (entry, ledger) in entries {
            let cost = entry.cost + Int(entry.record?.result?.detached?.byteCount ?? 0)
            guard budget.count == 0 || node.now < deadline, budget.tryReserve(bytes: cost) else {
                return writer.finishPage(isLast: false)
            }
            writer.writeLedgerEntry(entry, of: ledger, largeResult: try await fetchLargeResult(of: entry))
            writer.cursor.position = entry.position
        }
        if let reached { writer.cursor.position = reached }
        return writer.finishPage(isLast: reached == nil)
    }

    /// Fetches the large result of the entry's task. Returns nil if the task has none, or the result is lost.
    private func fetchLargeResult(of entry: BackupEntry) async throws(BackupFailure) -> [UInt8]? {
        guard let (id, detached) = entry.record?.detachedResult else { return nil }
        switch await node.largeResults.loadLargeResult(id, location: detached) {
        case .available(let bytes): return bytes
        case .lost: return nil
        case .unreachable: throw .unavailable("no node that stores the result of task \(id.task) is reachable")
        }
    }
}

extension Bound {
    /// The size limit of one backup page. A page can exceed the limit, because it always holds at least one entry, and
    /// one result may be almost as large as `Limits.bodyBytes`.
    fileprivate static let backupPage = Bound(count: 10_000, bytes: 4 << 20)
}
