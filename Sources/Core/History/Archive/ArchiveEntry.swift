public import ApusPrimitives

/// The archive's record of how a task finished, without payload or result. An empty string means that the field is
/// absent.
public struct ArchiveEntry: Hashable, Sendable {
    /// The sort key of the archive, which is also its pagination cursor.
    public struct Key: Hashable, Comparable, Sendable, CustomStringConvertible {
        public var finishedAt: Timestamp
        public var id: TaskID

        public init(finishedAt: Timestamp, id: TaskID = TaskID(high: 0, low: 0)) {
            self.finishedAt = finishedAt
            self.id = id
        }

        public init?(_ text: String) {
            let parts = text.split(separator: "_", omittingEmptySubsequences: false)
            guard parts.count == 2, let time = Int64(parts[0]).flatMap({ Timestamp(validating: $0) }),
                let id = TaskID(parts[1])
            else { return nil }
            self.init(finishedAt: time, id: id)
        }

        public var description: String { "\(finishedAt.milliseconds)_\(id)" }
        public static func < (a: Key, b: Key) -> Bool { (a.finishedAt, a.id) < (b.finishedAt, b.id) }
    }

    public struct Label: Hashable, Sendable {
        public var key: String
        public var value: String

        public init(key: String, value: String) {
            self.key = key
            self.value = value
        }
    }

    public var key: Key
    /// The raw value of the task's final status.
    public var status: UInt8
    /// The number of the task's run. It starts at 1, and increases each time a user retries the finished task.
    public var run: UInt32 = 1
    public var startedAt: Timestamp?
    public var workflow: TaskID?
    public var taskType: String
    public var queue: String
    public var worker = ""
    public var idempotencyKey = ""
    public var orderingKey = ""
    public var submittedBy = ""
    public var errorType = ""
    public var cause = ""
    /// The task's metadata, at most `Limits.metadataEntries` labels.
    public var metadata: [Label] = []

    public init(_ key: Key, status: UInt8, taskType: String, queue: String) {
        self.key = key
        self.status = status
        self.taskType = taskType
        self.queue = queue
    }

    /// The number of string fields that the binary encoding stores after `queue` and before `metadata`. `ArchiveFilter`
    /// needs the count to search those fields without decoding the entry.
    static let trailingTextFields = 6
}

extension ArchiveEntry.Key: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeTimestamp(finishedAt)
        writer.writeTaskID(id)
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        self.init(finishedAt: try reader.readTimestamp(), id: try reader.readTaskID())
    }
}

// `ArchiveFilter` reads this encoding without decoding the entry, so any change to the field order must also be made
// there.
extension ArchiveEntry: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeSection { writer in
            key.pack(into: &writer)
            writer.writeUInt8(status)
            writer.writeVarint(UInt64(run))
            writer.writeOptional(startedAt) { $0.writeTimestamp($1) }
            writer.writeOptional(workflow) { $0.writeTaskID($1) }
            writer.writePackedText(taskType)
            writer.writePackedText(queue)
            writer.writePackedText(worker)
            writer.writePackedText(idempotencyKey)
            writer.writePackedText(orderingKey)
            writer.writePackedText(submittedBy)
            writer.writePackedText(errorType)
            writer.writePackedText(cause)
            writer.writeArray(metadata.prefix(Limits.metadataEntries)) { writer, label in
                writer.writePackedText(label.key)
                writer.writePackedText(label.value)
            }
        }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        var section = try reader.readSection()
        try self.init(fields: &section)
    }

    init(fields reader: inout ByteReader) throws(WireError) {
        key = try Key(from: &reader)
        status = try reader.readUInt8()
        run = UInt32(clamping: try reader.readVarint())
        startedAt = try reader.readOptionalTimestamp()
        workflow = try reader.readOptionalTaskID()
        taskType = try reader.readPackedText()
        queue = try reader.readPackedText()
        worker = try reader.readPackedText()
        idempotencyKey = try reader.readPackedText()
        orderingKey = try reader.readPackedText()
        submittedBy = try reader.readPackedText()
        errorType = try reader.readPackedText()
        cause = try reader.readPackedText()
        metadata = try reader.readLabels()
    }
}

extension ByteReader {
    mutating func readLabels() throws(WireError) -> [ArchiveEntry.Label] {
        try readArray(upTo: Limits.metadataEntries, "labels") { reader throws(WireError) in
            ArchiveEntry.Label(key: try reader.readPackedText(), value: try reader.readPackedText())
        }
    }
}

/// Tombstones for archive entries that are obsolete because their tasks were retried or purged.
public struct HiddenRuns: Hashable, Sendable {
    public struct Entry: Hashable, Sendable {
        public var id: TaskID
        /// The last run of the task that the tombstone hides. The archive entries of this run and all earlier runs are
        /// hidden. The value is `.max` for a purged task.
        public var run: UInt32

        public init(_ id: TaskID, upTo run: UInt32 = .max) {
            self.id = id
            self.run = run
        }
    }

    public var entries: [Entry]

    public init(_ entries: [Entry] = []) { self.entries = entries }
}

extension HiddenRuns: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeArray(entries) { writer, entry in
            writer.writeTaskID(entry.id)
            writer.writeVarint(UInt64(entry.run))
        }
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        entries = try reader.readArray(upTo: .max, "hidden runs") { reader throws(WireError) in
            Entry(try reader.readTaskID(), upTo: UInt32(clamping: try reader.readVarint()))
        }
    }
}
