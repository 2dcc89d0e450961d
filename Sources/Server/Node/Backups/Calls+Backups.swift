import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Something for one ledger, which counts only in one view.
struct LedgerErrand<Element: Sendable>: Sendable {
    var ledger: LedgerID
    var view: UInt64
    var elements: [Element]
}

// What a node asks the primaries of ledgers for a backup, and for a restore. Each answer follows the commit of what it tells.
extension Call {
    /// Nil: the ledger is not served there in that view.
    static var export: Call<ExportRequest, ExportPart?> {
        .init(.export, from: .members, .exportRequest, .maybe(.exportPart), laterBy: \.queue) {
            queue, request, _, reply in
            queue.export(request) { reply(.some($0)) }
        }
    }

    /// In the order of the ids; nil as above.
    static var recognize: Call<LedgerErrand<TaskID>, [Acquaintance]?> {
        .init(
            .recognize, from: .members, .errand(of: .taskID),
            .maybe(.array(of: .acquaintance, upTo: Limits.partCount, "answers")), laterBy: \.queue
        ) { queue, errand, _, reply in
            queue.recognize(errand) { reply(.some($0)) }
        }
    }

    static var restore: Call<LedgerErrand<BackupEntry>, RestoreDecision> {
        .init(.restore, from: .members, .errand(of: .backupEntry), .restoreDecision, laterBy: \.queue) {
            queue, errand, _, reply in
            queue.restore(errand) { reply($0) }
        }
    }
}

extension Codec {
    fileprivate static func maybe<Wrapped>(_ wrapped: Codec<Wrapped>) -> Codec<Wrapped?> {
        Codec<Wrapped?>({ $0.optional($1, wrapped.write) }, { try $0.bool() ? try wrapped.read(&$0) : nil })
    }

    fileprivate static func errand<Element: Sendable>(of element: Codec<Element>) -> Codec<LedgerErrand<Element>> {
        let elements = Codec<[Element]>.array(of: element, upTo: Limits.partCount, "elements")
        return Codec<LedgerErrand<Element>> { writer, errand in
            writer.ledgerID(errand.ledger)
            writer.uint64(errand.view)
            elements.write(&writer, errand.elements)
        } _: { reader in
            LedgerErrand(ledger: try reader.ledgerID(), view: try reader.uint64(), elements: try elements.read(&reader))
        }
    }

    fileprivate static var backupEntry: Codec<BackupEntry> { .init({ $0.backupEntry($1) }, { try $0.backupEntry() }) }

    fileprivate static var acquaintance: Codec<Acquaintance> {
        Codec<Acquaintance> { writer, value in
            writer.uint8(value.rawValue)
        } _: { reader in
            guard let value = Acquaintance(rawValue: try reader.uint8()) else { throw WireError.invalid("answer") }
            return value
        }
    }

    fileprivate static var exportRequest: Codec<ExportRequest> {
        Codec<ExportRequest> { writer, request in
            writer.ledgerID(request.ledger)
            writer.uint64(request.view)
            writer.backupPlace(request.after)
            writer.backupPlace(request.upTo)
            writer.taskID(request.newest)
        } _: { reader in
            ExportRequest(
                ledger: try reader.ledgerID(), view: try reader.uint64(), after: try reader.backupPlace(),
                upTo: try reader.backupPlace(), newest: try reader.taskID())
        }
    }

    fileprivate static var exportPart: Codec<ExportPart> {
        let entries = Codec<[BackupEntry]>.array(of: .backupEntry, upTo: Limits.partCount, "entries")
        return Codec<ExportPart> { writer, part in
            entries.write(&writer, part.entries)
            writer.optional(part.reached) { $0.backupPlace($1) }
            writer.taskID(part.newest)
        } _: { reader in
            ExportPart(
                entries: try entries.read(&reader), reached: try reader.bool() ? try reader.backupPlace() : nil,
                newest: try reader.taskID())
        }
    }

    fileprivate static var restoreDecision: Codec<RestoreDecision> {
        Codec<RestoreDecision> { writer, decision in
            switch decision {
            case .later: writer.uint8(1)
            case .full: writer.uint8(2)
            case .done(let counts):
                writer.uint8(3)
                for count in [counts.tasks, counts.workflows, counts.keys, counts.failed] {
                    writer.varint(UInt64(clamping: count))
                }
            }
        } _: { reader in
            switch try reader.uint8() {
            case 1: return .later
            case 2: return .full
            case 3:
                var counts = RestoreDecision.Counts()
                for path in [\RestoreDecision.Counts.tasks, \.workflows, \.keys, \.failed] {
                    counts[keyPath: path] = Int(try reader.varint32("count"))
                }
                return .done(counts)
            default: throw WireError.invalid("decision")
            }
        }
    }
}

// Files of backups have these bytes, so they never change.
extension ByteWriter {
    mutating func backupEntry(_ entry: BackupEntry) {
        switch entry {
        case .key(let binding):
            uint8(1)
            keyBinding(binding)
        case .task(let record):
            uint8(2)
            taskRecord(record)
        case .opening(let record):
            uint8(3)
            taskRecord(record)
        case .step(let record):
            uint8(4)
            taskRecord(record)
        case .closing(let id, let record):
            uint8(5)
            taskID(id)
            optional(record) { $0.taskRecord($1) }
        }
    }

    mutating func backupPlace(_ place: BackupPlace) {
        switch place {
        case .key(let shard, let name):
            uint8(1)
            uint8(shard.rawValue)
            optional(name) { writer, name in
                writer.string(name.key)
                writer.optional(name.orderingKey) { $0.string($1) }
            }
        case .task(let id, let step):
            uint8(2)
            taskID(id)
            taskID(step)
        }
    }
}

extension ByteReader {
    mutating func backupEntry() throws(WireError) -> BackupEntry {
        let entry: BackupEntry
        switch try uint8() {
        case 1: entry = .key(try keyBinding())
        case 2: entry = .task(try taskRecord())
        case 3: entry = .opening(try taskRecord())
        case 4: entry = .step(try taskRecord())
        case 5:
            let id = try taskID()
            entry = .closing(id, try bool() ? try taskRecord() : nil)
        default: throw .invalid("backup entry kind")
        }
        guard entry.isPlausible else { throw .invalid("backup entry") }
        return entry
    }

    mutating func backupPlace() throws(WireError) -> BackupPlace {
        switch try uint8() {
        case 1:
            let shard = KeyShard(rawValue: try uint8())
            guard try bool() else { return .key(shard, nil) }
            var name = KeyName(key: try string(upTo: Limits.keyBytes, "key"))
            if try bool() { name.orderingKey = try string(upTo: Limits.keyBytes, "ordering key") }
            return .key(shard, name)
        case 2: return .task(try taskID(), step: try taskID())
        default: throw .invalid("backup position")
        }
    }
}

extension BackupEntry {
    /// Its record is what its kind says.
    fileprivate var isPlausible: Bool {
        switch self {
        case .key: true
        case .task(let record): !record.spec.isWorkflow && !record.isBeingRestored
        case .step(let record): !record.spec.isWorkflow && !record.isBeingRestored && record.spec.workflow != nil
        case .opening(let record): record.spec.isWorkflow
        case .closing(let id, let record): record.map { $0.id == id && $0.spec.isWorkflow } ?? true
        }
    }
}
