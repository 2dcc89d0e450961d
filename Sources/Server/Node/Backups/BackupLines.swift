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
    /// The number of tasks in the file that were skipped because they are unfinished backup jobs. A file written by
    /// Apus 1.2 contains the very task that wrote the file; see `BackupEntry.isOpenBackupTask`.
    private(set) var skippedTasks = 0
    /// The ID of the cluster that made the backup. Nil if these lines do not include the header.
    private(set) var cluster: String?

    private struct Line {
        var kind: String?
        var data: String?
        var cluster: String?
        /// The fields that repeat parts of `data` for human readers.
        var labels: (name: String?, queue: String?, taskType: String?)
        var numbers: (version: Double?, checksum: Double?)
        var result: Range<Int>?
    }

    /// Parses backup lines.
    ///
    /// - Parameters:
    ///   - unixEpoch: The Unix epoch on this node's monotonic clock.
    ///   - firstLineNumber: The line number at which `bytes` starts, for error messages.
    init(_ bytes: [UInt8], unixEpoch: Instant, firstLineNumber: Int = 1) throws(BackupFailure) {
        var (start, number) = (0, firstLineNumber - 1)
        // The offset of the file's header line. Nil if these lines do not include the header.
        var head: Int?
        while start < bytes.count {
            let end = bytes[start...].firstIndex(of: 0x0A) ?? bytes.count
            defer { start = end + 1 }
            number += 1
            guard !BackupText.isBlank(bytes[start..<end]) else { continue }
            let line: Line
            do throws(JSONError) {
                line = try Self.parseLine(in: bytes, range: start..<end)
            } catch {
                throw .invalid(
                    "line \(number)", "is not a valid backup line (\(error.reason)); expected a file from `apus backup`"
                )
            }
            if line.kind == "backup" { (head, cluster) = (start, line.cluster) }
            if let problem = addLineOrReturnError(
                line, in: bytes, precedingBytes: head.map { bytes[$0..<start] }, unixEpoch: unixEpoch)
            {
                throw .invalid("line \(number)", problem)
            }
        }
        sortTasksWithinOrderingKeys()
    }

    private static func parseLine(in bytes: [UInt8], range: Range<Int>) throws(JSONError) -> Line {
        // Allow deeper JSON nesting than in API requests. A handler may embed a payload of the maximum depth in its
        // result, which makes the result deeper still.
        var parser = JSONPullParser(bytes, in: range, maximumDepth: 4 * Limits.jsonDepth + 1)
        var (line, isFirst) = (Line(), true)
        guard try parser.peekValueKind() == .object else { throw parser.syntaxError("expected an object") }
        try parser.beginObject()
        while let key = try parser.readNextKey(isFirst: &isFirst) {
            switch (key, try parser.peekValueKind()) {
            case ("kind", .string): line.kind = try parser.readString()
            case ("data", .string): line.data = try parser.readString()
            case ("cluster", .string): line.cluster = try parser.readString()
            case ("name", .string): line.labels.name = try parser.readString()
            case ("queue", .string): line.labels.queue = try parser.readString()
            case ("task_type", .string): line.labels.taskType = try parser.readString()
            case ("version", .number): line.numbers.version = try parser.readNumber()
            case ("crc32", .number): line.numbers.checksum = try parser.readNumber()
            case ("result", _): line.result = try parser.skipValue()
            default: try parser.skipValue()
            }
        }
        try parser.requireEndOfInput()
        return line
    }

    /// Decodes one line and adds its setting or ledger entry.
    ///
    /// - Parameter precedingBytes: The whole file up to this line, or nil if `bytes` does not include the start of the
    ///   file.
    /// - Returns: An error message, or nil if the line is valid.
    private mutating func addLineOrReturnError(
        _ line: Line, in bytes: [UInt8], precedingBytes: ArraySlice<UInt8>?, unixEpoch: Instant
    ) -> String? {
        switch line.kind {
        case "more": return nil
        case "backup":
            return line.numbers.version == Double(BackupWriter.version)
                ? nil
                : "has an unsupported backup version (this node reads version \(BackupWriter.version)); upgrade the nodes"
        case "end":
            guard let precedingBytes else { return nil }
            var checksum = BackupChecksum()
            checksum.addBytes(precedingBytes)
            if line.numbers.checksum == Double(checksum.value) { return nil }
            let isCRLF = precedingBytes.dropLast().last == 0x0D
            return "has a checksum that does not match the preceding lines: "
                + (isCRLF
                    ? "their line endings were changed to CRLF; convert them to LF" : "some were modified or removed")
        case "key", "task", "reservation", "workflow", "workflow_end":
            return Self.decodeDataOrReturnError(of: line, unixEpoch: unixEpoch) { (reader) throws(WireError) in
                let (cluster, ledger) = (try reader.readClusterID(), try reader.readLedgerID())
                let entry = try reader.readBackupEntry()
                if entry.isOpenBackupTask {
                    skippedTasks += 1
                } else {
                    items.append(
                        Item(entry: entry, cluster: cluster, ledger: ledger, result: line.result.map { bytes[$0] }))
                }
                return Self.labelMismatchMessage(
                    fieldName: "queue", readableValue: line.labels.queue, encodedValue: entry.record?.spec.queue)
                    ?? Self.labelMismatchMessage(
                        fieldName: "task_type", readableValue: line.labels.taskType,
                        encodedValue: entry.record?.spec.type)
            }
        case let kind? where BackupSetting.kinds.contains(kind):
            return Self.decodeDataOrReturnError(of: line, unixEpoch: unixEpoch) { (reader) throws(WireError) in
                guard let setting = BackupSetting(try reader.readSettingsChange().operation) else {
                    throw .invalid("setting")
                }
                settings.append(setting)
                return Self.labelMismatchMessage(fieldName: "kind", readableValue: kind, encodedValue: setting.kind)
                    ?? Self.labelMismatchMessage(
                        fieldName: "name", readableValue: line.labels.name, encodedValue: setting.name)
            }
        default: return "has a missing or unknown \"kind\"; expected a line from `apus backup` or GET /api/export"
        }
    }

    /// Returns an error message if a line's human-readable field differs from the value encoded in its `data` field,
    /// otherwise nil. Only `data` is restored, so an edit to the readable field would otherwise be ignored silently.
    private static func labelMismatchMessage(fieldName: String, readableValue: String?, encodedValue: String?)
        -> String?
    {
        guard let readableValue, let encodedValue, readableValue != encodedValue else { return nil }
        return
            "has \"\(fieldName)\": \"\(readableValue.prefix(Limits.nameBytes))\", but its \"data\" is for \"\(encodedValue)\"; "
            + "backup lines cannot be edited, so undo the edit and make the change in the cluster"
    }

    /// Verifies the checksum and format of a line's `data` field, and passes its contents to `decode`.
    ///
    /// - Returns: An error message from the verification or from `decode`, or nil if the data is valid.
    private static func decodeDataOrReturnError(
        of line: Line, unixEpoch: Instant, using decode: (inout ByteReader) throws(WireError) -> String?
    ) -> String? {
        guard let data = line.data.flatMap({ Data(base64Encoded: $0) }) else {
            return "must have a base64-encoded \"data\" field"
        }
        do throws(WireError) {
            guard data.count <= Limits.backupEntryBytes else { throw .tooLarge("data") }
            let bytes = try ByteReader.verifyAndStripChecksum([UInt8](data))
            var head = ByteReader(bytes, now: unixEpoch)
            let format = try head.readUInt16()
            guard (Format.first + 1...Format.current).contains(format) else { throw .invalid("format") }
            var reader = ByteReader(bytes.dropFirst(2), now: unixEpoch, format: format)
            let problem = try decode(&reader)
            try reader.skipFieldsAndRequireEnd()
            return problem
        } catch {
            return "has \"data\" that is corrupt or was written by a newer version (\(error))"
        }
    }

    /// Sorts the tasks that have an ordering key into the order in which they must run. The backup file lists tasks by
    /// ID. That order can differ from the run order if the nodes' clocks were skewed or a task was retried manually.
    private mutating func sortTasksWithinOrderingKeys() {
        let positions = items.indices.filter { index in
            guard case .task(let record) = items[index].entry else { return false }
            return record.spec.orderingKey != nil
        }
        let sorted = positions.map { items[$0] }.indexSorted {
            $0.entry.record?.ordinal ?? 0 < $1.entry.record?.ordinal ?? 0
        }
        for (index, item) in zip(positions, sorted) { items[index] = item }
    }
}

extension Limits {
    /// The maximum size of one backup entry, which must fit in a message between nodes. The largest entry, a workflow
    /// with all its callbacks and compensations, takes at most `Limits.workflowBytes`.
    static let backupEntryBytes = frameBytes * 3 / 4
}
