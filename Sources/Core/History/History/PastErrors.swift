public import ApusPrimitives

/// The failed attempts of one group of errors in one queue.
public struct PastError: Hashable, Sendable {
    public var group: UInt32
    public var subject: PastRow.Subject
    /// Of the first one that was met.
    public var cause: String
    public var count: UInt64
    public var first: Timestamp
    public var last: Timestamp

    public init(group: UInt32, subject: PastRow.Subject, cause: String, count: UInt64 = 1, at: Timestamp) {
        self.group = group
        self.subject = subject
        self.cause = cause
        self.count = count
        (first, last) = (at, at)
    }
}

/// Counts errors by group. Only the `Limits.pastErrors` most frequent ones are written down or told.
public struct PastErrors: Hashable, Sendable {
    private struct Key: Hashable {
        var group: UInt32
        var queue: String
    }

    private var errors: [Key: PastError] = [:]  // Bound: `Limits.countedErrors`.

    public init() {}

    public mutating func add(_ error: PastError) {
        let key = Key(group: error.group, queue: error.subject.queue)
        guard var known = errors[key] else {
            // The rare half makes room, so that an error that begins late is counted, too.
            if errors.count >= Limits.countedErrors {
                for rare in all.dropFirst(Limits.countedErrors / 2) {
                    errors[Key(group: rare.group, queue: rare.subject.queue)] = nil
                }
            }
            errors[key] = error
            return
        }
        known.count &+= error.count
        known.first = min(known.first, error.first)
        known.last = max(known.last, error.last)
        errors[key] = known
    }

    /// The most frequent first.
    var all: [PastError] {
        errors.values.sorted { ($1.count, $0.group, $0.subject.queue) < ($0.count, $1.group, $1.subject.queue) }
    }

    public var mostFrequent: [PastError] { Array(all.prefix(Limits.pastErrors)) }
}

extension PastErrors: Packable {
    public func pack(into packer: inout Packer) {
        packer.list(mostFrequent) { packer, error in
            packer.part { packer in
                packer.number(UInt64(error.group))
                packer.text(error.subject.taskType)
                packer.text(error.subject.queue)
                packer.text(error.cause)
                packer.number(error.count)
                packer.time(error.first)
                packer.time(error.last)
            }
        }
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        let found = try unpacker.list { unpacker in
            try unpacker.part { unpacker in
                var error = PastError(
                    group: UInt32(truncatingIfNeeded: try unpacker.number()),
                    subject: PastRow.Subject(taskType: try unpacker.text(), queue: try unpacker.text()),
                    cause: try unpacker.text(), count: try unpacker.number(), at: try unpacker.time())
                error.last = try unpacker.time()
                return error
            }
        }
        guard found.count <= Limits.pastErrors else { throw Garbled() }
        for error in found { add(error) }
    }
}

extension Limits {
    /// Groups of errors of a row, and of an answer.
    public static let pastErrors = 50
    /// Groups that are counted to find these.
    static let countedErrors = 1000
}
