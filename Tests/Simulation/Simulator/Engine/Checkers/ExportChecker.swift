import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Foundation

/// Checks one backup file after its last page has arrived.
///
/// The backup must contain every task that was committed before the backup began and that a ledger still holds, and
/// every workflow in the backup must have an end marker. Both rules also hold during a failover. A ledger that has lost
/// committed entries may regain them at any time, even behind the backup's cursor. The check is therefore skipped after
/// a power loss without syncs, the loss of all replicas, or a forced view.
///
/// `@unchecked`: used only on the simulation thread.
final class ExportChecker: @unchecked Sendable {
    let began: Instant
    private let groundTruth: GroundTruth
    private let submissions: Submissions
    /// The IDs of the tasks that were known to be committed when the backup began, including workflows, tasks created
    /// by schedules, and callback deliveries. Never iterated, because set order is not deterministic.
    private var committed: Set<TaskID> = []
    /// The IDs of the tasks that the backup contains so far. Never iterated, because set order is not deterministic.
    private var exported: Set<TaskID> = []
    /// The reservations among `committed`. A retry makes another one with the same ID.
    private var reservations: Set<Reservation> = []  // Bound: one entry per unfinished task.
    /// The number of unfinished tasks of `TenantClients` in the backup.
    private(set) var tenantTaskCount = 0
    private var openWorkflow: TaskID?
    private var formatError: String?
    /// The concatenated bytes of all pages received so far.
    private(set) var lines: [UInt8] = []

    /// Records the committed tasks. Must be called before the first page is requested.
    init(_ groundTruth: GroundTruth, _ submissions: Submissions) {
        self.groundTruth = groundTruth
        self.submissions = submissions
        began = groundTruth.world.now
        SliceMeter.withoutCounting {
            for node in groundTruth.world.nodes {
                for served in node.inspect({ $0.servedLedgers }) ?? []
                where served.committed == served.copy.last.sequence {
                    committed.formUnion(served.copy.state.tasks.lazy.map(\.id))
                    reservations.formUnion(served.copy.state.tasks.compactMap(\.spec.reservation))
                }
            }
        }
    }

    func recordPage(_ page: BackupPage) {
        lines += page.lines
        for line in page.lines.split(separator: 0x0A) {
            // A line begins with `{"kind":"task","id":"...",`.
            let words = line.prefix(80).split(separator: UInt8(ascii: "\"")).map { String(decoding: $0, as: UTF8.self) }
            guard words.count > 7, words[5] == "id", words[3] != "key", let id = TaskID(words[7]) else { continue }
            switch words[3] {
            case "workflow":
                if let openWorkflow { formatError = "the workflow \(openWorkflow) is not closed" }
                openWorkflow = id
            case "workflow_end":
                if openWorkflow != id { formatError = "the workflow \(id) is closed but was never opened" }
                openWorkflow = nil
            default: break
            }
            exported.insert(id)
            if words[3] == "task" { recordPayload(of: id, inLine: Array(line)) }
        }
        if page.next == nil, let openWorkflow { formatError = "the workflow \(openWorkflow) is not closed" }
    }

    private func recordPayload(of id: TaskID, inLine line: [UInt8]) {
        let quoted = JSONPullParser.rawValue(atPath: ["data"], in: line) ?? []
        var reader = ByteReader(Array(Data(base64Encoded: Data(quoted.dropFirst().dropLast())) ?? Data()))
        do {
            // The record follows the format version, the cluster, the ledger and the kind of entry.
            _ = try (reader.readUInt16(), reader.readClusterID(), reader.readLedgerID(), reader.readUInt8())
            let record = try reader.readTaskRecord()
            if record.spec.isTenantTask, !record.status.isFinal { tenantTaskCount += 1 }
            groundTruth.world.observations.recordPayload(record.spec.payload, of: id, readBy: .backup)
        } catch {
            formatError = "the record of \(id) is unreadable: \(error)"
        }
    }

    /// Returns the first violation in the backup, if any. Must be called after the last page.
    func firstViolation() -> Violation? {
        let world = groundTruth.world
        let views = world.nodes.compactMap { $0.inspect { $0.view } ?? nil } + [groundTruth.view].compactMap(\.self)
        guard groundTruth.exemptLedgers.isEmpty,
            let newest = views.max(by: { $0.number < $1.number }), newest.number < Limits.minimumForcedLead,
            views.allSatisfy({ $0.cluster == newest.cluster })
        else { return nil }
        if let formatError { return Violation(.notExported, "malformed backup: \(formatError)", at: world.now) }
        // Skip deposed primaries, which may hold tasks that their successors have evicted.
        for node in world.nodes where node.isUp && !groundTruth.wasAffectedByFault(node.index, since: began) {
            for served in node.inspect({ $0.servedLedgers }) ?? []
            where newest.ledger(served.copy.id)?.term == served.term {
                let state = served.copy.state
                guard
                    let missing = SliceMeter.withoutCounting({
                        state.tasks.first { isMissingFromBackup($0, ledgerState: state) }
                    })
                else {
                    continue
                }
                return Violation(
                    .notExported,
                    "\(missing.id) is \(missing.status.name) in \(served.copy.id) at node \(node.index), but is missing from the "
                        + "\(exported.count) tasks of a backup that started at \(began)", at: world.now)
            }
        }
        return nil
    }

    private func isMissingFromBackup(_ record: TaskRecord, ledgerState state: LedgerState) -> Bool {
        guard !exported.contains(record.id) else { return false }
        if let reservation = record.spec.reservation { return reservations.contains(reservation) }
        // The backup may omit a finished step whose workflow has been evicted.
        if let root = record.spec.workflow?.workflow, state[root] == nil { return false }
        return committed.contains(record.id) || submissions[record.id]?.acceptedAt.map { $0 < began } ?? false
    }
}
