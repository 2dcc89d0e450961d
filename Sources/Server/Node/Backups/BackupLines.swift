import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Foundation

/// Parsed lines of a backup in the format of `BackupWriter`. All lines are parsed before any is restored, so a batch
/// with a corrupt line changes nothing.
struct BackupLines: Sendable {
    struct Item: Sendable {
        var entry: BackupEntry
        /// The cluster and the ledger from which the entry was exported.
        var cluster: ClusterID
        var ledger: LedgerID
        var result: ArraySlice<UInt8>?
    }

    private(set) var settings: [BackupSetting] = []
    private(set) var items: [Item] = []
    /// Files of Apus 1.2 contain the task that made them: see `BackupEntry.isOpenBackupTask`.
    private(set) var skippedTasks = 0

    private struct Line {
        var kind: String?
        var data: String?
        /// The fields that repeat parts of `data` for human readers.
        var labels: (name: String?, queue: String?, taskType: String?)
        var numbers: (version: Double?, checksum: Double?)
        var result: Range<Int>?
    }

    /// Parses backup lines.
    ///
    /// - Parameters:
    ///   - epoch: the Unix epoch on this node's monotonic clock.
    ///   - firstLine: the number of the first line, for error messages.
    init(_ bytes: [UInt8], epoch: Instant, firstLine: Int = 1) throws(BackupFailure) {
        var (start, number) = (0, firstLine - 1)
        // The offset of the file's header line. Nil if these lines do not include the header.
        var head: Int?
        while start < bytes.count {
            let end = bytes[start...].firstIndex(of: 0x0A) ?? bytes.count
            defer { start = end + 1 }
            number += 1
            guard bytes[start..<end].contains(where: { $0 > 0x20 }) else { continue }
            let line: Line
            do throws(JSONError) {
                line = try Self.parseLine(bytes, start..<end)
            } catch {
                throw .invalid(
                    "line \(number)", "is not a valid backup line (\(error.reason)); expected a file from `apus backup`"
                )
            }
            if line.kind == "backup" { head = start }
            if let problem = addLine(line, of: bytes, after: head.map { bytes[$0..<start] }, epoch) {
                throw .invalid("line \(number)", problem)
            }
        }
        sortTasksWithinOrderingKeys()
    }

    private static func parseLine(_ bytes: [UInt8], _ range: Range<Int>) throws(JSONError) -> Line {
        // Allow deeper nesting, because a handler may wrap an accepted payload in its result.
        var parser = JSONPullParser(bytes, in: range, maximumDepth: 4 * Limits.jsonDepth + 1)
        var (line, isFirst) = (Line(), true)
        guard try parser.peekValueKind() == .object else { throw parser.syntaxError("expected an object") }
        try parser.beginObject()
        while let key = try parser.nextKey(isFirst: &isFirst) {
            switch (key, try parser.peekValueKind()) {
            case ("kind", .string): line.kind = try parser.readString()
            case ("data", .string): line.data = try parser.readString()
            case ("name", .string): line.labels.name = try parser.readString()
            case ("queue", .string): line.labels.queue = try parser.readString()
            case ("task_type", .string): line.labels.taskType = try parser.readString()
            case ("version", .number): line.numbers.version = try parser.readNumber()
            case ("crc32", .number): line.numbers.checksum = try parser.readNumber()
            case ("result", _): line.result = try parser.skipValue()
            default: try parser.skipValue()
            }
        }
        try parser.expectEndOfInput()
        return line
    }

    /// Decodes one line and adds its setting or item.
    ///
    /// - Parameter before: the whole file up to this line, or nil if these lines do not include the start of the file.
    /// - Returns: an error message, or nil if the line is valid.
    private mutating func addLine(
        _ line: Line, of bytes: [UInt8], after before: ArraySlice<UInt8>?, _ epoch: Instant
    ) -> String? {
        switch line.kind {
        case "more": return nil
        case "backup":
            return line.numbers.version == Double(BackupWriter.version)
                ? nil
                : "has an unsupported backup version (this node reads version \(BackupWriter.version)); upgrade the nodes"
        case "end":
            guard let before else { return nil }
            var checksum = BackupChecksum()
            checksum.update(before)
            if line.numbers.checksum == Double(checksum.value) { return nil }
            let isCRLF = before.dropLast().last == 0x0D
            return "has a checksum that does not match the preceding lines: "
                + (isCRLF
                    ? "their line endings were changed to CRLF; convert them to LF" : "some were modified or removed")
        case "key", "task", "workflow", "workflow_end":
            return Self.decodeData(line, epoch) { (reader) throws(WireError) in
                let (cluster, ledger) = (try reader.readClusterID(), try reader.readLedgerID())
                let entry = try reader.readBackupEntry()
                if entry.isOpenBackupTask {
                    skippedTasks += 1
                } else {
                    items.append(
                        Item(entry: entry, cluster: cluster, ledger: ledger, result: line.result.map { bytes[$0] }))
                }
                return Self.labelMismatchMessage(
                    member: "queue", label: line.labels.queue, encoded: entry.record?.spec.queue)
                    ?? Self.labelMismatchMessage(
                        member: "task_type", label: line.labels.taskType, encoded: entry.record?.spec.type)
            }
        case let kind? where BackupSetting.kinds.contains(kind):
            return Self.decodeData(line, epoch) { (reader) throws(WireError) in
                guard let setting = BackupSetting(try reader.readSettingsChange().operation) else {
                    throw .invalid("setting")
                }
                settings.append(setting)
                return Self.labelMismatchMessage(member: "kind", label: kind, encoded: setting.kind)
                    ?? Self.labelMismatchMessage(member: "name", label: line.labels.name, encoded: setting.name)
            }
        default: return "has a missing or unknown \"kind\"; expected a line from `apus backup` or GET /api/export"
        }
    }

    /// Only `data` is restored, so an edited label would be ignored silently.
    private static func labelMismatchMessage(member: String, label: String?, encoded: String?) -> String? {
        guard let label, let encoded, label != encoded else { return nil }
        return "has \"\(member)\": \"\(label.prefix(Limits.nameBytes))\", but its \"data\" is for \"\(encoded)\"; "
            + "backup lines cannot be edited, so undo the edit and make the change in the cluster"
    }

    /// Verifies a line's `data` field and passes it to `decode`. Both functions return an error message, or nil if the
    /// data is valid.
    private static func decodeData(
        _ line: Line, _ epoch: Instant, _ decode: (inout ByteReader) throws(WireError) -> String?
    ) -> String? {
        guard let data = line.data.flatMap({ Data(base64Encoded: $0) }) else {
            return "must have a base64-encoded \"data\" field"
        }
        do throws(WireError) {
            guard data.count <= Limits.backupEntryBytes else { throw .tooLarge("data") }
            let bytes = try ByteReader.verifyingChecksum([UInt8](data))
            var head = ByteReader(bytes, now: epoch)
            let format = try head.readUInt16()
            guard (Format.first + 1...Format.current).contains(format) else { throw .invalid("format") }
            var reader = ByteReader(bytes.dropFirst(2), now: epoch, format: format)
            let problem = try decode(&reader)
            try reader.finish()
            return problem
        } catch {
            return "has \"data\" that is corrupt or was written by a newer version (\(error))"
        }
    }

    /// Sorts the tasks that have an ordering key by their position within the key. Lines are sorted by ID, which can
    /// differ from that order because of clock skew between nodes or after a manual retry.
    private mutating func sortTasksWithinOrderingKeys() {
        let positions = items.indices.filter { index in
            guard case .task(let record) = items[index].entry else { return false }
            return record.spec.orderingKey != nil
        }
        let sorted = positions.map { items[$0] }.sorted {
            $0.entry.record?.ordinal ?? 0 < $1.entry.record?.ordinal ?? 0
        }
        for (index, item) in zip(positions, sorted) { items[index] = item }
    }
}

extension Limits {
    /// The maximum size of one entry, which must fit in a message between nodes. The largest entry is a workflow with
    /// all its follow-ups, which takes `workflowBytes`.
    static let backupEntryBytes = frameBytes * 3 / 4
}
