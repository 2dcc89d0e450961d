import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Judges one backup that has come to its last line.
///
/// It has each task that was committed before it began, and that a ledger still holds. Each workflow in it is closed. That holds while ledgers
/// change owners, too. A ledger that has lost what it had committed may get it back at any time, also behind the cursor. So after a loss of
/// power without syncs, the loss of all copies, or a forced view, nothing is judged.
///
/// `@unchecked`: only touched by the world's thread.
final class ExportChecker: @unchecked Sendable {
    let began: Instant
    private let groundTruth: GroundTruth
    private let submissions: Submissions
    /// What ledgers had in which all was committed: also workflows, firings and deliveries. Never iterated.
    private var committed: Set<TaskID> = []
    /// Never iterated.
    private var exported: Set<TaskID> = []
    private var openWorkflow: TaskID?
    private var formatError: String?
    /// All pages so far.
    private(set) var lines: [UInt8] = []

    /// Before the first page is asked for.
    init(_ groundTruth: GroundTruth, _ submissions: Submissions) {
        self.groundTruth = groundTruth
        self.submissions = submissions
        began = groundTruth.world.now
        StepMeter.withoutCounting {
            for node in groundTruth.world.nodes {
                for served in node.inspect({ $0.servedLedgers }) ?? []
                where served.committed == served.copy.last.sequence {
                    committed.formUnion(served.copy.state.tasks.lazy.map(\.id))
                }
            }
        }
    }

    func recordPage(_ page: BackupPage) {
        lines += page.lines
        for line in page.lines.split(separator: 0x0A) {
            // As in `{"kind":"task","id":"...",`.
            let words = line.prefix(80).split(separator: UInt8(ascii: "\"")).map { String(decoding: $0, as: UTF8.self) }
            guard words.count > 7, words[5] == "id", words[3] != "key", let id = TaskID(words[7]) else { continue }
            switch words[3] {
            case "workflow":
                if let openWorkflow { formatError = "the workflow \(openWorkflow) is not closed" }
                openWorkflow = id
            case "workflow_end":
                if openWorkflow != id { formatError = "the workflow \(id) is closed, and was not opened" }
                openWorkflow = nil
            default: break
            }
            exported.insert(id)
        }
        if page.next == nil, let openWorkflow { formatError = "the workflow \(openWorkflow) is not closed" }
    }

    /// After the last page.
    func firstViolation() -> Violation? {
        let world = groundTruth.world
        let views = world.nodes.compactMap { $0.inspect { $0.view } ?? nil } + [groundTruth.view].compactMap(\.self)
        guard groundTruth.damagedLedgers.isEmpty, groundTruth.exemptLedgers.isEmpty,
            groundTruth.machines.allSatisfy(\.damagedLedgers.isEmpty),
            let newest = views.max(by: { $0.number < $1.number }), newest.number < Limits.minimumForcedLead,
            views.allSatisfy({ $0.cluster == newest.cluster })
        else { return nil }
        if let formatError { return Violation(.notExported, "in a backup \(formatError)", at: world.now) }
        // A primary that was deposed may hold what its successor has forgotten.
        for node in world.nodes where node.isUp && !groundTruth.wasAffectedByFault(node.index, since: began) {
            for served in node.inspect({ $0.servedLedgers }) ?? []
            where newest.ledger(served.copy.id)?.term == served.term {
                let state = served.copy.state
                guard let missing = StepMeter.withoutCounting({ state.tasks.first { isMissing($0, state) } }) else {
                    continue
                }
                return Violation(
                    .notExported,
                    "\(missing.id) is \(missing.status.name) in \(served.copy.id) at node \(node.index), and is not among the "
                        + "\(exported.count) tasks of a backup that began at \(began)", at: world.now)
            }
        }
        return nil
    }

    private func isMissing(_ record: TaskRecord, _ state: LedgerState) -> Bool {
        guard !exported.contains(record.id) else { return false }
        // A task that has ended may go from the backup together with its workflow.
        if let root = record.spec.workflow?.workflow, state[root] == nil { return false }
        return committed.contains(record.id) || submissions[record.id]?.acceptedAt.map { $0 < began } ?? false
    }
}
