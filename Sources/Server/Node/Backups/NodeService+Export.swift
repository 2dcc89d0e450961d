import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Making the pages of a backup.
///
/// For each page all ledgers of one view are asked what follows the cursor. The page ends where the first of them stopped, so nothing
/// before its end is missing. If one cannot be asked there is no page.
extension NodeService {
    private typealias ExportedEntry = (entry: BackupEntry, ledger: LedgerID)

    /// 1970, on the clock of this node.
    var epoch: Instant { node.now - .milliseconds(node.timestamp.milliseconds) }

    func exportBackup(after text: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        guard let text else { return try await firstPage(onlySettings: onlySettings) }
        let cursor: ExportPageCursor
        do throws(WireError) {
            cursor = try ExportPageCursor(text)
        } catch {
            throw .invalid("?after", "must be the \"after\" value from the last line of the previous page")
        }
        return try await retryingInStableView { (view) async throws(BackupFailure) in
            guard view.cluster == cursor.cluster else {
                throw .invalid("?after", "belongs to a different cluster; restart the export from the first page")
            }
            return try await nextPage(after: cursor, in: view)
        }
    }

    private func firstPage(onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        try await retryingInStableView { (view) async throws(BackupFailure) in
            var newest = TaskID(high: 0, low: 0)
            if !onlySettings {
                try await requireBackupSupport(in: view)
                let endPosition = BackupPosition.after(TaskID(high: .max, low: .max))
                for ledger in view.ledgers {
                    let request = ExportRequest(
                        ledger: ledger.id, view: view.number, after: endPosition, upTo: endPosition, newest: newest)
                    newest = max(newest, try await requestFromPrimary(ledger, .export, request).newest)
                }
            }
            guard let settings = await currentSettings() else {
                throw .unavailable(await notReadyReason() ?? "cluster membership is changing; try again")
            }
            var writer = BackupWriter(cluster: view.cluster, newest: newest, epoch: epoch, at: node.timestamp)
            for setting in BackupSetting.all(of: settings) { writer.add(setting) }
            return writer.finish(isLast: onlySettings)
        }
    }

    private func nextPage(after cursor: ExportPageCursor, in view: View) async throws(BackupFailure) -> BackupPage {
        var writer = BackupWriter(cursor, epoch: epoch)
        var entries: [ExportedEntry] = []
        var reached: BackupPosition?
        let first = view.ledgers.filter { $0.id == cursor.slowestLedger }
        for ledger in first + view.ledgers.filter({ $0.id != cursor.slowestLedger }) {
            let request = ExportRequest(
                ledger: ledger.id, view: view.number, after: cursor.position, upTo: reached ?? .after(cursor.newest),
                newest: cursor.newest)
            let part = try await requestFromPrimary(ledger, .export, request)
            entries += part.entries.map { ($0, ledger.id) }
            guard let position = part.stoppedAt else { continue }
            (reached, writer.cursor.slowestLedger) = (position, ledger.id)
            entries.removeAll { position.precedes($0.entry.position) }
        }
        entries.sort { $0.entry.position.precedes($1.entry.position) }
        if let root = cursor.position.incompleteWorkflow, entries.first?.entry.position.id != root, reached?.id != root
        {
            // Its ledger has forgotten it since the last page, so it is not known which ledger that was.
            entries.insert((.workflowTrailer(root, nil), view.ledgers.first?.id ?? cursor.slowestLedger), at: 0)
        }
        var budget = Bound.backupPage.budget
        // Each large result may wait for a node that does not answer.
        let deadline = node.now + Limits.resultPartTimeout
        for (entry, ledger) in entries {
            let cost = entry.cost + Int(entry.record?.result?.detached?.byteCount ?? 0)
            guard budget.count == 0 || node.now < deadline, budget.reserve(cost) else {
                return writer.finish(isLast: false)
            }
            writer.add(entry, of: ledger, result: try await largeResult(of: entry))
            writer.cursor.position = entry.position
        }
        if let reached { writer.cursor.position = reached }
        return writer.finish(isLast: reached == nil)
    }

    /// Nil: it has none, or that is lost.
    private func largeResult(of entry: BackupEntry) async throws(BackupFailure) -> [UInt8]? {
        guard let (id, detached) = entry.record?.detachedResult else { return nil }
        switch await loadLargeResult(id, detached) {
        case .available(let bytes): return bytes
        case .lost: return nil
        case .unreachable: throw .unavailable("no node that stores the result of task \(id.task) is reachable")
        }
    }

    // MARK: Shared with restores

    /// Begins anew while the cluster is changing, for a moment.
    func retryingInStableView<Value>(
        _ work: (View) async throws(BackupFailure) -> Value
    ) async throws(BackupFailure) -> Value {
        let startedAt = node.now
        while true {
            guard let view = node.view else {
                throw .unavailable(await notReadyReason() ?? "\(node.name) has not joined a cluster yet")
            }
            do {
                return try await work(view)
            } catch {
                guard case .unavailable = error, node.now - startedAt < Limits.ownerRetryTimeout else { throw error }
            }
            await sleep(Limits.lookupRetryDelay)
        }
    }

    /// An earlier version would not even refuse the questions, and could not read what a restore writes.
    func requireBackupSupport(in view: View) async throws(BackupFailure) {
        switch await upgradeBlocker(for: Limits.waitsFeatureLevel, in: view) {
        case nil: break
        case .memberTooOld(let name): throw .memberTooOld(name)
        case .unresponsive(let name): throw .unavailable("\(name) is not responding")
        }
    }

    /// Asks the primary of a ledger.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func requestFromPrimary<Request, Reply>(
        _ ledger: LedgerAssignment, _ call: Call<Request, Reply?>, _ request: Request
    ) async throws(BackupFailure) -> Reply {
        guard let reply = try await callPrimary(of: ledger, call, request) else { throw .ledgerChanging(ledger) }
        return reply
    }

    func callPrimary<Request, Reply>(
        of ledger: LedgerAssignment, _ call: Call<Request, Reply>, _ request: Request
    ) async throws(BackupFailure) -> Reply {
        switch await node.call(call, request, at: ledger.primary.name, within: Limits.resultPartTimeout) {
        case .success(let reply): return reply
        case .failure(let error):
            throw .unavailable(
                "cannot reach \(ledger.primary.name), which owns some of the tasks (\(error.explanation))")
        }
    }
}

extension BackupFailure {
    static func ledgerChanging(_ ledger: LedgerAssignment) -> BackupFailure {
        .unavailable(
            "tasks on \(ledger.primary.name) (ledger \(ledger.id)) are moving to another node or still being written to disk"
        )
    }
}

extension Bound {
    /// A page has one entry at least, and that may have a result of nearly `Limits.bodyBytes`.
    fileprivate static let backupPage = Bound(count: 10_000, bytes: 4 << 20)
}
