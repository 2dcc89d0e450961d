import ApusPrimitives

@testable import ApusTaskLedger

/// Records the history of all simulated nodes in order to detect invariant violations.
struct LedgerOracle {
    struct Run {
        var node: Int
        var process: Int
        var id: NodeID
        var token: FencingToken
    }

    struct Outcome: Equatable {
        var status: TaskStatus
        var result: TaskResult?
        var token: FencingToken?
    }

    struct LedgerTerm: Hashable {
        var ledger: LedgerID
        var term: Term
    }

    struct Grant: Hashable {
        var task: TaskID
        var token: FencingToken
    }

    /// The entries that any primary has committed, in log order.
    var committed: [LedgerID: [LedgerEntry]] = [:]
    /// The entries that any primary has written, each with the position of its predecessor.
    private var written: [LedgerID: [LogPosition: (entry: LedgerEntry, previous: LogPosition)]] = [:]
    /// The log position at which each primary started.
    var bases: [LedgerTerm: LogPosition] = [:]
    var primaries: [LedgerTerm: NodeID] = [:]
    /// The sequence number up to which each primary's commits have been checked.
    var checkedUpTo: [LedgerTerm: UInt64] = [:]
    var requests: [UInt64: [TaskID]] = [:]
    var ledgerOf: [TaskID: LedgerID] = [:]
    /// Tasks whose submission was confirmed to the client (HTTP 202).
    var accepted: Set<TaskID> = []
    /// The outcome of each run of each task.
    var outcomes: [TaskID: [UInt32: Outcome]] = [:]
    /// The number of accepted manual retries.
    var manualRetries = 0
    var grants: Set<Grant> = []
    var committedLeases: Set<Grant> = []
    struct Start: Hashable {
        var task: TaskID
        var run: UInt32
    }
    /// The runs of at-most-once tasks that have started.
    var started: Set<Start> = []
    var running: [TaskID: [Run]] = [:]
    var runs = 0

    /// Records the entries that a primary has committed. Returns a description of the first violation, or nil.
    mutating func recordCommits(_ copy: LedgerCopy, upTo committed: UInt64, by ledgerTerm: LedgerTerm, _ node: NodeID)
        -> String?
    {
        if let other = primaries.updateValue(node, forKey: ledgerTerm), other != node {
            return "\(other) and \(node) both serve \(ledgerTerm.ledger) in term \(ledgerTerm.term)"
        }
        recordWrittenEntries(copy, by: ledgerTerm)
        let from = checkedUpTo[ledgerTerm] ?? 0
        // A primary that received a full copy may know that older entries are committed without having them in its log.
        guard committed > from, var logPosition = copy.position(atSequence: committed) else { return nil }
        checkedUpTo[ledgerTerm] = committed
        var history: [LedgerEntry] = []
        while logPosition.sequence > from, let written = written[ledgerTerm.ledger]?[logPosition] {
            history.append(written.entry)
            logPosition = written.previous
        }
        for entry in history.reversed() {
            let position = Int(entry.position.sequence) - 1
            let known = self.committed[ledgerTerm.ledger]?.count ?? 0
            if position < known {
                if let other = self.committed[ledgerTerm.ledger]?[position], other != entry {
                    return "\(ledgerTerm.ledger): \(entry.position) is committed, and so is \(other.position)"
                }
                continue
            }
            if position > known {
                return "\(ledgerTerm.ledger): \(known) entries are committed, and then \(entry.position)"
            }
            self.committed[ledgerTerm.ledger, default: []].append(entry)
            if case .leased(let id, let lease) = entry.event {
                committedLeases.insert(Grant(task: id, token: lease.token))
            }
            if let fault = Self.tokenMismatch(entry.event) { return fault }
        }
        if committed > UInt64(self.committed[ledgerTerm.ledger]?.count ?? 0) {
            return "\(ledgerTerm.ledger): term \(ledgerTerm.term) committed up to \(committed), which no node wrote"
        }
        return nil
    }

    /// Records the entries that a primary has written. Only the first entry at each position is kept.
    private mutating func recordWrittenEntries(_ copy: LedgerCopy, by ledgerTerm: LedgerTerm) {
        var previous = bases[ledgerTerm] ?? .start
        for entry in copy.recentEntries {
            if entry.position.term == ledgerTerm.term, written[ledgerTerm.ledger]?[entry.position] == nil {
                written[ledgerTerm.ledger, default: [:]][entry.position] = (entry, previous)
            }
            previous = entry.position
        }
    }

    /// Describes an outcome that is attributed to the wrong attempt, or returns nil. Simulated handlers put their token
    /// in their result or error.
    private static func tokenMismatch(_ event: LedgerEvent) -> String? {
        switch event {
        case .failed(let id, let token, let failure, _, _), .rescheduled(let id, let token, let failure, _, _):
            failure.type != "e" || failure.message == "\(token)"
                ? nil : "\(id): the failure of \(failure.message) is taken for that of \(token)"
        case .completed(let id, let token, let result, _, _):
            result == .inline(Array("\(token)".utf8)) ? nil : "\(id): a result of another attempt than \(token)"
        default: nil
        }
    }

    mutating func recordGrant(_ assignment: Assignment) -> String? {
        grants.insert(Grant(task: assignment.id, token: assignment.token)).inserted
            ? nil : "\(assignment.id) was granted \(assignment.token) twice"
    }

    mutating func recordOutcome(_ record: TaskRecord) -> String? {
        let outcome = Outcome(status: record.status, result: record.result, token: record.finalToken)
        guard let first = outcomes[record.id, default: [:]].updateValue(outcome, forKey: record.run),
            first != outcome
        else { return nil }
        return "\(record.id) has two outcomes: \(first) and \(outcome)"
    }
}
