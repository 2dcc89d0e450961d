import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Foundation

/// Writes one page of a backup as JSON lines, each of which has a `kind` field.
///
/// A restore reads the `data` field, and the other fields are for human readers. `data` uses the encoding of peer
/// messages, so it automatically includes every new field of a task:
///
///     format (2 bytes) · a change of settings, or: cluster, ledger, entry · CRC-32C
///
/// Peer messages encode instants relative to the current time. A backup encodes them relative to the Unix epoch, so
/// that they stay correct however old the backup is.
struct BackupWriter {
    private enum Key: String, CodingKey {
        case kind, version, cluster, name, key, id, workflow, queue, status, data, result, after
        case settings, keys, tasks, workflows, crc32
        case startedAt = "started_at"
        case taskType = "task_type"
        case missingResults = "missing_results"
    }

    /// The version of the line format. Increment it when an older reader would misread the lines.
    static let version = 1

    var cursor: ExportPageCursor
    /// The Unix epoch on this node's monotonic clock.
    private let epoch: Instant
    private var json = JSONWriter(reserving: 1 << 16)

    /// Creates a writer for the first page, and writes the header line.
    init(cluster: ClusterID, newest: TaskID, epoch: Instant, at now: Timestamp) {
        cursor = ExportPageCursor(cluster: cluster, newest: newest)
        self.epoch = epoch
        writeLine(kind: "backup") {
            $0.writeMember(.version, Self.version)
            $0.writeMember(.cluster, cluster.description)
            $0.writeMember(.startedAt, now)
        }
    }

    /// Creates a writer for the page that follows `cursor`.
    init(_ cursor: ExportPageCursor, epoch: Instant) {
        self.cursor = cursor
        self.epoch = epoch
        // The previous page ended with a line that contains this cursor. The checksum inside the cursor cannot cover
        // that line, so rebuild the line and add it to the running checksum now.
        self.cursor.checksum.addBytes(Self.continuationLine(cursorText: cursor.text)[...])
    }

    private static func continuationLine(cursorText cursor: String) -> [UInt8] {
        Array("{\"kind\":\"more\",\"after\":\"\(cursor)\"}\n".utf8)
    }

    private mutating func writeLine(kind: String, writeFields: (inout JSONObjectWriter<Key>) -> Void) {
        json.writeObject(keyedBy: Key.self) { object in
            object.writeMember(.kind, kind)
            writeFields(&object)
        }
        json.writeRaw("\n".utf8)
    }

    /// Returns the value of a line's `data` field: the format version, the bytes that `writeContents` produces and a
    /// checksum, encoded as base64.
    private func base64DataField(writtenBy writeContents: (inout ByteWriter) -> Void) -> Data {
        var writer = ByteWriter(now: epoch, reserving: 256)
        writer.writeUInt16(Format.current)
        writeContents(&writer)
        return Data(writer.checksummed).base64EncodedData()
    }

    mutating func writeSetting(_ setting: BackupSetting) {
        let data = base64DataField {
            $0.writeSettingsChange(SettingsChange(id: 0, view: 0, operation: setting.operation))
        }
        cursor.counts.settings &+= 1
        writeLine(kind: setting.kind) {
            $0.writeMember(.name, setting.name)
            $0.writeMember(.data) { $0.writeQuoted(data) }
        }
    }

    /// Writes the line for a ledger entry.
    ///
    /// - Parameter largeResult: The task's separately stored result, or nil if it has none or the result is lost.
    mutating func writeLedgerEntry(_ entry: BackupEntry, of ledger: LedgerID, largeResult: [UInt8]? = nil) {
        guard !entry.isOpenBackupTask else { return }
        let data = base64DataField { [cluster = cursor.cluster] writer in
            writer.writeClusterID(cluster)
            writer.writeLedgerID(ledger)
            writer.writeBackupEntry(entry)
        }
        // Omit the result if the line would not fit in a restore request.
        let result = largeResult.flatMap { $0.count + data.count + 4096 <= Limits.bodyBytes ? $0 : nil }
        if result == nil, entry.record?.result?.detached != nil { cursor.counts.missingResults &+= 1 }
        writeLine(kind: countEntryAndReturnKind(entry)) { object in
            if case .key(let binding) = entry {
                object.writeMember(.id, binding.task)
                object.writeMember(.key, binding.name.key)
            } else {
                object.writeMember(.id, entry.record?.id ?? entry.position.id)
            }
            if let record = entry.record {
                object.writeMember(.taskType, record.spec.type)
                object.writeMember(.queue, record.spec.queue)
                object.writeMember(.status, record.status.name)
            }
            if case .step = entry { object.writeMember(.workflow, entry.position.id) }
            object.writeMember(.data) { $0.writeQuoted(data) }
            // Replace the line breaks in the result with spaces, so that the entry stays on one line. This is safe,
            // because valid JSON has raw line breaks only between tokens.
            if let result {
                object.writeMember(.result) { $0.writeRaw(result.map { $0 == 0x0A || $0 == 0x0D ? 0x20 : $0 }) }
            }
        }
    }

    /// Adds `entry` to the cursor's counts, and returns the `kind` of its line.
    private mutating func countEntryAndReturnKind(_ entry: BackupEntry) -> String {
        switch entry {
        case .key:
            cursor.counts.keys &+= 1
            return "key"
        case .task, .step:
            if entry.isReservation { return "reservation" }
            cursor.counts.tasks &+= 1
            return "task"
        case .workflowHeader:
            cursor.counts.workflows &+= 1
            return "workflow"
        case .workflowTrailer: return "workflow_end"
        }
    }

    mutating func finishPage(isLast: Bool) -> BackupPage {
        cursor.checksum.addBytes(json.bytes[...])
        guard isLast else {
            let next = cursor.text
            json.writeRaw(Self.continuationLine(cursorText: next))
            return BackupPage(lines: json.bytes, next: next)
        }
        let (counts, checksum) = (cursor.counts, cursor.checksum)
        writeLine(kind: "end") {
            $0.writeMember(.settings, counts.settings)
            $0.writeMember(.keys, counts.keys)
            $0.writeMember(.tasks, counts.tasks)
            $0.writeMember(.workflows, counts.workflows)
            $0.writeMember(.missingResults, counts.missingResults)
            $0.writeMember(.crc32, UInt64(checksum.value))
        }
        return BackupPage(lines: json.bytes, next: nil)
    }
}

extension JSONWriter {
    /// Writes base64 data as a JSON string, which needs no escaping.
    fileprivate mutating func writeQuoted(_ base64: Data) {
        writeRaw("\"".utf8)
        base64.withUnsafeBytes { writeRaw($0) }
        writeRaw("\"".utf8)
    }
}

extension BackupEntry {
    /// Whether the entry holds a task's place at the home of its key. Counts that users see exclude such entries.
    var isReservation: Bool { record?.spec.kind == .reservation }

    /// Whether the entry is an unfinished backup task. Such a task is neither exported nor restored, because it would
    /// back up the restored cluster to the destination of the original cluster.
    var isOpenBackupTask: Bool { record.map { $0.spec.type == TaskSpec.backupType && !$0.status.isFinal } ?? false }
}
