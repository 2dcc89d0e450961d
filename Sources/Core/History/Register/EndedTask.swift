public import ApusPrimitives

/// A line of the register: how a task has ended. It has no payload and no result, and an empty text stands for none.
public struct EndedTask: Hashable, Sendable {
    /// Orders the register, and is the cursor of its pages.
    public struct Key: Hashable, Comparable, Sendable, CustomStringConvertible {
        public var finishedAt: Timestamp
        public var id: TaskID

        public init(finishedAt: Timestamp, id: TaskID = TaskID(high: 0, low: 0)) {
            self.finishedAt = finishedAt
            self.id = id
        }

        public init?(_ text: String) {
            let parts = text.split(separator: "_", omittingEmptySubsequences: false)
            guard parts.count == 2, let time = Int64(parts[0]).flatMap({ Timestamp(outside: $0) }),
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
    /// The raw value of its status.
    public var status: UInt8
    /// A manual retry begins a new run.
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
    /// `Limits.metadataEntries` at most.
    public var metadata: [Label] = []

    public init(_ key: Key, status: UInt8, taskType: String, queue: String) {
        self.key = key
        self.status = status
        self.taskType = taskType
        self.queue = queue
    }

    /// Texts between `queue` and the metadata.
    static let furtherTexts = 6
}

extension EndedTask.Key: Packable {
    public func pack(into packer: inout Packer) {
        packer.time(finishedAt)
        packer.id(id)
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        self.init(finishedAt: try unpacker.time(), id: try unpacker.id())
    }
}

// `LineFilter` reads the same layout.
extension EndedTask: Packable {
    public func pack(into packer: inout Packer) {
        packer.part { packer in
            key.pack(into: &packer)
            packer.bytes.append(status)
            packer.number(UInt64(run))
            packer.optional(startedAt) { $0.time($1) }
            packer.optional(workflow) { $0.id($1) }
            packer.text(taskType)
            packer.text(queue)
            packer.text(worker)
            packer.text(idempotencyKey)
            packer.text(orderingKey)
            packer.text(submittedBy)
            packer.text(errorType)
            packer.text(cause)
            packer.list(metadata.prefix(Limits.metadataEntries)) { packer, label in
                packer.text(label.key)
                packer.text(label.value)
            }
        }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) { self = try unpacker.part { try Self(fields: &$0) } }

    init(fields unpacker: inout Unpacker) throws(Garbled) {
        key = try Key(from: &unpacker)
        status = try unpacker.byte()
        run = UInt32(clamping: try unpacker.number())
        startedAt = try unpacker.optional { try $0.time() }
        workflow = try unpacker.optional { try $0.id() }
        taskType = try unpacker.text()
        queue = try unpacker.text()
        worker = try unpacker.text()
        idempotencyKey = try unpacker.text()
        orderingKey = try unpacker.text()
        submittedBy = try unpacker.text()
        errorType = try unpacker.text()
        cause = try unpacker.text()
        metadata = try unpacker.list { Label(key: try $0.text(), value: try $0.text()) }
        guard metadata.count <= Limits.metadataEntries else { throw Garbled() }
    }
}

/// Lines that do not hold any more: their tasks were run again, or purged.
public struct HiddenRuns: Hashable, Sendable {
    public struct Entry: Hashable, Sendable {
        public var id: TaskID
        /// This run and all before it; `.max` for a purge.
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
        packer.list(entries) { packer, entry in
            packer.id(entry.id)
            packer.number(UInt64(entry.run))
        }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        entries = try unpacker.list { Entry(try $0.id(), upTo: UInt32(clamping: try $0.number())) }
    }
}
