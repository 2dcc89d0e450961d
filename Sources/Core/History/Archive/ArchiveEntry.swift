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
    /// The run number, which a manual retry increases.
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

    /// The number of string fields that are encoded between `queue` and the metadata.
    static let trailingTextFields = 6
}

extension ArchiveEntry.Key: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeTimestamp(finishedAt)
        packer.writeTaskID(id)
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        self.init(finishedAt: try unpacker.readTimestamp(), id: try unpacker.readTaskID())
    }
}

// `ArchiveFilter` reads this layout directly, so the two must change together.
extension ArchiveEntry: Packable {
    public func pack(into packer: inout Packer) {
        packer.writeSection { packer in
            key.pack(into: &packer)
            packer.bytes.append(status)
            packer.writeVarint(UInt64(run))
            packer.writeOptional(startedAt) { $0.writeTimestamp($1) }
            packer.writeOptional(workflow) { $0.writeTaskID($1) }
            packer.writeString(taskType)
            packer.writeString(queue)
            packer.writeString(worker)
            packer.writeString(idempotencyKey)
            packer.writeString(orderingKey)
            packer.writeString(submittedBy)
            packer.writeString(errorType)
            packer.writeString(cause)
            packer.writeArray(metadata.prefix(Limits.metadataEntries)) { packer, label in
                packer.writeString(label.key)
                packer.writeString(label.value)
            }
        }
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        self = try unpacker.readSection { try Self(fields: &$0) }
    }

    init(fields unpacker: inout Unpacker) throws(UnpackError) {
        key = try Key(from: &unpacker)
        status = try unpacker.readByte()
        run = UInt32(clamping: try unpacker.readVarint())
        startedAt = try unpacker.readOptional { try $0.readTimestamp() }
        workflow = try unpacker.readOptional { try $0.readTaskID() }
        taskType = try unpacker.readString()
        queue = try unpacker.readString()
        worker = try unpacker.readString()
        idempotencyKey = try unpacker.readString()
        orderingKey = try unpacker.readString()
        submittedBy = try unpacker.readString()
        errorType = try unpacker.readString()
        cause = try unpacker.readString()
        metadata = try unpacker.readArray { Label(key: try $0.readString(), value: try $0.readString()) }
        guard metadata.count <= Limits.metadataEntries else { throw UnpackError() }
    }
}

/// Tombstones for archive entries that are obsolete because their tasks were retried or purged.
public struct HiddenRuns: Hashable, Sendable {
    public struct Entry: Hashable, Sendable {
        public var id: TaskID
        /// The highest hidden run. All earlier runs are hidden too. `.max` for a purged task.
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
    public func pack(into packer: inout Packer) {
        packer.writeArray(entries) { packer, entry in
            packer.writeTaskID(entry.id)
            packer.writeVarint(UInt64(entry.run))
        }
    }

    public init(from unpacker: inout Unpacker) throws(UnpackError) {
        entries = try unpacker.readArray { Entry(try $0.readTaskID(), upTo: UInt32(clamping: try $0.readVarint())) }
    }
}
