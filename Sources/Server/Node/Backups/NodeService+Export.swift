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
    private typealias Told = (entry: BackupEntry, ledger: LedgerID)

    /// 1970, on the clock of this node.
    var epoch: Instant { node.now - .milliseconds(node.timestamp.milliseconds) }

    func export(after text: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        guard let text else { return try await firstPage(onlySettings: onlySettings) }
        let cursor: BackupCursor
        do throws(WireError) {
            cursor = try BackupCursor(text)
        } catch {
            throw .invalid("?after", "must be the \"after\" value from the last line of the previous page")
        }
        return try await inOneView { (view) async throws(BackupFailure) in
            guard view.cluster == cursor.cluster else {
                throw .invalid("?after", "belongs to a different cluster; restart the export from the first page")
            }
            return try await page(after: cursor, in: view)
        }
    }

    private func firstPage(onlySettings: Bool) async throws(BackupFailure) -> BackupPage {
        try await inOneView { (view) async throws(BackupFailure) in
            var newest = TaskID(high: 0, low: 0)
            if !onlySettings {
                try await requireBackups(in: view)
                let nothing = BackupPlace.after(TaskID(high: .max, low: .max))
                for ledger in view.ledgers {
                    let request = ExportRequest(
                        ledger: ledger.id, view: view.number, after: nothing, upTo: nothing, newest: newest)
                    newest = max(newest, try await ask(ledger, .export, request).newest)
                }
            }
            guard let settings = await currentSettings() else {
                throw .unavailable(await unreadiness() ?? "cluster membership is changing; try again")
            }
            var writer = BackupWriter(cluster: view.cluster, newest: newest, epoch: epoch, at: node.timestamp)
            for setting in BackupSetting.all(of: settings) { writer.add(setting) }
            return writer.finish(isLast: onlySettings)
        }
    }

    private func page(after cursor: BackupCursor, in view: View) async throws(BackupFailure) -> BackupPage {
        var writer = BackupWriter(cursor, epoch: epoch)
        var told: [Told] = []
        var reached: BackupPlace?
        let first = view.ledgers.filter { $0.id == cursor.slowest }
        for ledger in first + view.ledgers.filter({ $0.id != cursor.slowest }) {
            let request = ExportRequest(
                ledger: ledger.id, view: view.number, after: cursor.place, upTo: reached ?? .after(cursor.newest),
                newest: cursor.newest)
            let part = try await ask(ledger, .export, request)
            told += part.entries.map { ($0, ledger.id) }
            guard let place = part.reached else { continue }
            (reached, writer.cursor.slowest) = (place, ledger.id)
            told.removeAll { place.precedes($0.entry.place) }
        }
        told.sort { $0.entry.place.precedes($1.entry.place) }
        if let root = cursor.place.openWorkflow, told.first?.entry.place.id != root, reached?.id != root {
            // Its ledger has forgotten it since the last page, so it is not known which ledger that was.
            told.insert((.closing(root, nil), view.ledgers.first?.id ?? cursor.slowest), at: 0)
        }
        var room = Bound.backupPage.room
        // Each large result may wait for a node that does not answer.
        let deadline = node.now + Limits.partPatience
        for (entry, ledger) in told {
            let cost = entry.cost + Int(entry.record?.result?.detached?.byteCount ?? 0)
            guard room.count == 0 || node.now < deadline, room.take(cost) else {
                return writer.finish(isLast: false)
            }
            writer.add(entry, of: ledger, result: try await largeResult(of: entry))
            writer.cursor.place = entry.place
        }
        if let reached { writer.cursor.place = reached }
        return writer.finish(isLast: reached == nil)
    }

    /// Nil: it has none, or that is lost.
    private func largeResult(of entry: BackupEntry) async throws(BackupFailure) -> [UInt8]? {
        guard let (id, detached) = entry.record?.detachedResult else { return nil }
        switch await load(id, detached) {
        case .here(let bytes): return bytes
        case .lost: return nil
        case .away: throw .unavailable("no node that stores the result of task \(id.task) is reachable")
        }
    }

    // MARK: Shared with restores

    /// Begins anew while the cluster is changing, for a moment.
    func inOneView<Value>(
        _ work: (View) async throws(BackupFailure) -> Value
    ) async throws(BackupFailure) -> Value {
        let began = node.now
        while true {
            guard let view = node.view else {
                throw .unavailable(await unreadiness() ?? "\(node.name) has not joined a cluster yet")
            }
            do {
                return try await work(view)
            } catch {
                guard case .unavailable = error, node.now - began < Limits.ownerPatience else { throw error }
            }
            await sleep(Limits.lookupPause)
        }
    }

    /// An earlier version would not even refuse the questions, and could not read what a restore writes.
    func requireBackups(in view: View) async throws(BackupFailure) {
        switch await hindrance(to: Limits.vocabularyOfWaits, in: view) {
        case nil: break
        case .tooOld(let name): throw .tooOld(name)
        case .silent(let name): throw .unavailable("\(name) is not responding")
        }
    }

    /// Asks the primary of a ledger.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func ask<Request, Reply>(
        _ ledger: LedgerAssignment, _ call: Call<Request, Reply?>, _ request: Request
    ) async throws(BackupFailure) -> Reply {
        guard let reply = try await answer(of: ledger, call, request) else { throw .changing(ledger) }
        return reply
    }

    func answer<Request, Reply>(
        of ledger: LedgerAssignment, _ call: Call<Request, Reply>, _ request: Request
    ) async throws(BackupFailure) -> Reply {
        switch await node.call(call, request, at: ledger.primary.name, within: Limits.partPatience) {
        case .success(let reply): return reply
        case .failure(let error):
            throw .unavailable(
                "cannot reach \(ledger.primary.name), which owns some of the tasks (\(error.sentence))")
        }
    }
}

extension BackupFailure {
    static func changing(_ ledger: LedgerAssignment) -> BackupFailure {
        .unavailable(
            "tasks on \(ledger.primary.name) (ledger \(ledger.id)) are moving to another node or still being written to disk"
        )
    }
}

extension Bound {
    /// A page has one entry at least, and that may have a result of nearly `Limits.bodyBytes`.
    fileprivate static let backupPage = Bound(count: 10_000, bytes: 4 << 20)
}
