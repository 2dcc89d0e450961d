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
        writeLine("backup") {
            $0.put(.version, Self.version)
            $0.put(.cluster, cluster.description)
            $0.put(.startedAt, now)
        }
    }

    /// Creates a writer for the page that follows `cursor`.
    init(_ cursor: ExportPageCursor, epoch: Instant) {
        self.cursor = cursor
        self.epoch = epoch
        // The previous page's last line contains the cursor, so the cursor's checksum could not include that line.
        self.cursor.checksum.update(Self.continuationLine(cursor.text)[...])
    }

    private static func continuationLine(_ cursor: String) -> [UInt8] {
        Array("{\"kind\":\"more\",\"after\":\"\(cursor)\"}\n".utf8)
    }

    private mutating func writeLine(_ kind: String, _ members: (inout JSONObjectWriter<Key>) -> Void) {
        json.writeObject(Key.self) { object in
            object.put(.kind, kind)
            members(&object)
        }
        json.writeRaw("\n".utf8)
    }

    /// Returns the base64-encoded `data` field for the bytes that `write` produces.
    private func encodeData(_ write: (inout ByteWriter) -> Void) -> Data {
        var writer = ByteWriter(now: epoch, reserving: 256)
        writer.writeUInt16(Format.current)
        write(&writer)
        return Data(writer.checksummed).base64EncodedData()
    }

    mutating func add(_ setting: BackupSetting) {
        let data = encodeData { $0.writeSettingsChange(SettingsChange(id: 0, view: 0, operation: setting.operation)) }
        cursor.counts.settings &+= 1
        writeLine(setting.kind) {
            $0.put(.name, setting.name)
            $0.put(.data) { $0.writeQuoted(data) }
        }
    }

    /// Writes the line for a ledger entry.
    ///
    /// - Parameter result: the task's large result, or nil if it has none or the result is lost.
    mutating func add(_ entry: BackupEntry, of ledger: LedgerID, result: [UInt8]? = nil) {
        guard !entry.isOpenBackupTask else { return }
        let data = encodeData { [cluster = cursor.cluster] writer in
            writer.writeClusterID(cluster)
            writer.writeLedgerID(ledger)
            writer.writeBackupEntry(entry)
        }
        // Omit the result if the line would not fit in a restore request.
        let result = result.flatMap { $0.count + data.count + 4096 <= Limits.bodyBytes ? $0 : nil }
        if result == nil, entry.record?.result?.detached != nil { cursor.counts.missingResults &+= 1 }
        writeLine(countEntryAndReturnKind(entry)) { object in
            if case .key(let binding) = entry {
                object.put(.id, binding.task)
                object.put(.key, binding.name.key)
            } else {
                object.put(.id, entry.record?.id ?? entry.position.id)
            }
            if let record = entry.record {
                object.put(.taskType, record.spec.type)
                object.put(.queue, record.spec.queue)
                object.put(.status, record.status.name)
            }
            if case .step = entry { object.put(.workflow, entry.position.id) }
            object.put(.data) { $0.writeQuoted(data) }
            // In valid JSON, line breaks occur only between tokens, so they can be replaced by spaces.
            if let result { object.put(.result) { $0.writeRaw(result.map { $0 == 0x0A || $0 == 0x0D ? 0x20 : $0 }) } }
        }
    }

    /// Adds `entry` to the cursor's counts, and returns the `kind` of its line.
    private mutating func countEntryAndReturnKind(_ entry: BackupEntry) -> String {
        switch entry {
        case .key:
            cursor.counts.keys &+= 1
            return "key"
        case .task, .step:
            cursor.counts.tasks &+= 1
            return "task"
        case .workflowHeader:
            cursor.counts.workflows &+= 1
            return "workflow"
        case .workflowTrailer: return "workflow_end"
        }
    }

    mutating func finishPage(isLast: Bool) -> BackupPage {
        cursor.checksum.update(json.bytes[...])
        guard isLast else {
            let next = cursor.text
            json.writeRaw(Self.continuationLine(next))
            return BackupPage(lines: json.bytes, next: next)
        }
        let (counts, checksum) = (cursor.counts, cursor.checksum)
        writeLine("end") {
            $0.put(.settings, counts.settings)
            $0.put(.keys, counts.keys)
            $0.put(.tasks, counts.tasks)
            $0.put(.workflows, counts.workflows)
            $0.put(.missingResults, counts.missingResults)
            $0.put(.crc32, UInt64(checksum.value))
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
    /// Whether the entry is an unfinished backup task. Such a task is neither exported nor restored, because it would
    /// back up the restored cluster to the destination of the original cluster.
    var isOpenBackupTask: Bool { record.map { $0.spec.type == TaskSpec.backupType && !$0.status.isFinal } ?? false }
}
