import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// A backup or restore request to one ledger. The receiver serves the request only if its current view (cluster
/// configuration) has the number in `view`.
struct LedgerRequest<Element: Sendable>: Sendable {
    var ledger: LedgerID
    var view: UInt64
    var elements: [Element]
}

// RPCs to the primaries of ledgers for backup and restore. Each reply is sent only after the state that it reports is
// committed.
extension Call {
    /// Returns the next part of a ledger's backup. The reply is nil if the node does not serve the ledger in the
    /// request's view.
    static var export: Call<ExportRequest, ExportPart?> {
        .init(.export, from: .members, .exportRequest, .exportPart.optional, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.handleExportRequest(request) { reply(.some($0)) }
        }
    }

    /// Returns, for each task ID in request order, whether the ledger has or once had that task. The reply is nil if
    /// the node does not serve the ledger in the request's view.
    static var recognize: Call<LedgerRequest<TaskID>, [TaskPresence]?> {
        .init(
            .recognize, from: .members, .ledgerRequest(of: .taskID),
            Codec<TaskPresence>.enumCase("task presence").array(upTo: Limits.partCount, "tasks").optional,
            deferredBy: \.queue
        ) { queue, request, _, reply in
            queue.reportWhichTasksExist(request) { reply(.some($0)) }
        }
    }

    static var restore: Call<LedgerRequest<BackupEntry>, RestoreDecision> {
        .init(
            .restore, from: .members, .ledgerRequest(of: .backupEntry), .restoreDecision,
            deferredBy: \.queue
        ) {
            queue, request, _, reply in
            queue.restoreBackupEntries(request) { reply($0) }
        }
    }
}

extension Codec {
    fileprivate static func ledgerRequest<Element: Sendable>(of element: Codec<Element>) -> Codec<
        LedgerRequest<Element>
    > {
        .record {
            try LedgerRequest(
                ledger: $0.next(\.ledger, .ledgerID), view: $0.next(\.view, .uint64),
                elements: $0.next(\.elements, element.array(upTo: Limits.partCount, "elements")))
        }
    }

    fileprivate static var exportRequest: Codec<ExportRequest> {
        .record {
            try ExportRequest(
                ledger: $0.next(\.ledger, .ledgerID), view: $0.next(\.view, .uint64),
                after: $0.next(\.after, .backupPosition), upTo: $0.next(\.upTo, .backupPosition),
                newest: $0.next(\.newest, .taskID))
        }
    }

    fileprivate static var exportPart: Codec<ExportPart> {
        .record {
            try ExportPart(
                entries: $0.next(\.entries, .backupEntry.array(upTo: Limits.partCount, "entries")),
                stoppedAt: $0.next(\.stoppedAt, .backupPosition.optional), newest: $0.next(\.newest, .taskID))
        }
    }

    private static var backupPosition: Codec<BackupPosition> {
        .init({ $0.writeBackupPosition($1) }, { try $0.readBackupPosition() })
    }

    fileprivate static var backupEntry: Codec<BackupEntry> {
        .init({ $0.writeBackupEntry($1) }, { try $0.readBackupEntry() })
    }

    fileprivate static var restoreDecision: Codec<RestoreDecision> {
        Codec<RestoreDecision> { writer, decision in
            switch decision {
            case .retryLater: writer.writeUInt8(1)
            case .full: writer.writeUInt8(2)
            case .done(let counts):
                writer.writeUInt8(3)
                for count in [counts.tasks, counts.workflows, counts.keys, counts.failed] {
                    writer.writeVarint(UInt64(clamping: count))
                }
            }
        } _: { reader in
            switch try reader.readUInt8() {
            case 1: return .retryLater
            case 2: return .full
            case 3:
                var counts = RestoreDecision.Counts()
                for path in [\RestoreDecision.Counts.tasks, \.workflows, \.keys, \.failed] {
                    counts[keyPath: path] = Int(try reader.readVarint32("count"))
                }
                return .done(counts)
            default: throw WireError.invalid("decision")
            }
        }
    }
}

// These encodings are stored in backup files, so they must never change.
extension ByteWriter {
    mutating func writeBackupEntry(_ entry: BackupEntry) {
        switch entry {
        case .key(let binding):
            writeUInt8(1)
            writeKeyBinding(binding)
        case .task(let record):
            writeUInt8(2)
            writeTaskRecord(record)
        case .workflowHeader(let record):
            writeUInt8(3)
            writeTaskRecord(record)
        case .step(let record):
            writeUInt8(4)
            writeTaskRecord(record)
        case .workflowTrailer(let id, let record):
            writeUInt8(5)
            writeTaskID(id)
            writeOptional(record) { $0.writeTaskRecord($1) }
        }
    }

    mutating func writeBackupPosition(_ position: BackupPosition) {
        switch position {
        case .key(let shard, let name):
            writeUInt8(1)
            writeUInt8(shard.number)
            writeOptional(name ?? (shard.isOrdering ? .beforeOrderingKeys : nil)) { writer, name in
                writer.writeString(name.key)
                writer.writeOptional(name.orderingKey) { $0.writeString($1) }
            }
        case .task(let id, let step):
            writeUInt8(2)
            writeTaskID(id)
            writeTaskID(step)
        }
    }
}

extension ByteReader {
    mutating func readBackupEntry() throws(WireError) -> BackupEntry {
        let entry: BackupEntry
        switch try readUInt8() {
        case 1: entry = .key(try readKeyBinding())
        case 2: entry = .task(try readTaskRecord())
        case 3: entry = .workflowHeader(try readTaskRecord())
        case 4: entry = .step(try readTaskRecord())
        case 5:
            let id = try readTaskID()
            entry = .workflowTrailer(id, try readBool() ? try readTaskRecord() : nil)
        default: throw .invalid("backup entry kind")
        }
        guard entry.isConsistent else { throw .invalid("backup entry") }
        return entry
    }

    mutating func readBackupPosition() throws(WireError) -> BackupPosition {
        switch try readUInt8() {
        case 1:
            let number = try readUInt8()
            guard try readBool() else { return .key(KeyShard(number: number, isOrdering: false), nil) }
            var name = KeyName(key: try readString(upTo: Limits.keyBytes, "key"))
            if try readBool() { name.orderingKey = try readString(upTo: Limits.keyBytes, "ordering key") }
            return .key(
                KeyShard(number: number, isOrdering: name.orderingKey != nil), name == .beforeOrderingKeys ? nil : name)
        case 2: return .task(try readTaskID(), step: try readTaskID())
        default: throw .invalid("backup position")
        }
    }
}

extension BackupEntry {
    /// Whether the entry holds the kind of task record that its enum case requires. For example, a `.workflowHeader`
    /// must hold a workflow and not an ordinary task.
    fileprivate var isConsistent: Bool {
        switch self {
        case .key: true
        case .task(let record): record.spec.kind != .workflow && !record.isBeingRestored
        case .step(let record):
            record.spec.kind != .workflow && !record.isBeingRestored
                && record.spec.workflow?.workflow ?? record.spec.owningTask?.workflow != nil
        case .workflowHeader(let record): record.spec.kind == .workflow
        case .workflowTrailer(let id, let record): record.map { $0.id == id && $0.spec.kind == .workflow } ?? true
        }
    }
}

extension KeyName {
    /// Stands for the start of an ordering shard in an encoded position, which has only the shard's number. It sorts after
    /// all plain keys and before all others, so Apus 1.4 continues at the same place.
    fileprivate static let beforeOrderingKeys = KeyName(key: "\u{0}", orderingKey: "\u{0}")
}
