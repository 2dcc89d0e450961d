/// The size limit of one part of a long list, such as a journal record or a message. The encoder and the decoder share
/// one value.
///
/// A part ends when it reaches the element count or the byte size, whichever comes first. A part always has at least
/// one element, however large that element is.
public struct Bound: Hashable, Sendable {
    public var count: Int
    /// The approximate maximum size of one part's elements, in bytes.
    public var bytes: Int

    public init(count: Int = Limits.partCount, bytes: Int) {
        self.count = count
        self.bytes = bytes
    }

    /// Returns this bound with its element count capped at `count`, but no lower than 1.
    public func limited(toCount count: Int) -> Bound { Bound(count: min(self.count, max(1, count)), bytes: bytes) }

    /// Tracks the remaining capacity of a part while the part is being filled.
    public struct Budget: Sendable {
        private let bound: Bound
        public private(set) var count = 0
        private var bytes = 0

        fileprivate init(_ bound: Bound) { self.bound = bound }

        /// The number of elements that can still be added, ignoring the byte limit.
        public var remainingCount: Int { bound.count - count }
        public var isFull: Bool { count >= bound.count || bytes >= bound.bytes }

        /// Reserves capacity for `added` elements that belong together and take `cost` bytes in total. Returns false,
        /// and reserves nothing, if they do not fit. The first reservation always succeeds.
        public mutating func tryReserve(bytes cost: Int, count added: Int = 1) -> Bool {
            guard count == 0 || count + added <= bound.count && bytes + cost <= bound.bytes else { return false }
            count += added
            bytes += cost
            return true
        }
    }

    public var budget: Budget { Budget(self) }
}

extension Collection {
    /// Splits the collection into consecutive parts that each stay within `bound`.
    @inlinable public func splitIntoBatches(within bound: Bound, byteSize: (Element) -> Int) -> [SubSequence] {
        var parts: [SubSequence] = []
        var remaining = self[...]
        while !remaining.isEmpty {
            let part = remaining.longestPrefix(within: bound, byteSize: byteSize)
            parts.append(part)
            remaining = remaining[part.endIndex...]
        }
        return parts
    }

    /// Returns the longest prefix that stays within `bound`.
    @inlinable public func longestPrefix(within bound: Bound, byteSize: (Element) -> Int) -> SubSequence {
        var budget = bound.budget
        return prefix { budget.tryReserve(bytes: byteSize($0)) }
    }
}

// Earlier releases wrote some values that exceed the current limits. Decoders therefore accept the larger `readable`
// limits, from journals and from peers, while encoders observe the current limits.
extension Limits {
    /// The maximum number of entries, records or keys in one journal record or one message between nodes.
    public static let partCount = 2048
    /// The largest element count that decoders accept. It exceeds `partCount`, because Apus 1.1 limited journal records
    /// only by size: 256 KiB, with each element counting as at least 64 bytes.
    public static var readablePartCount: Int {
        return 4097
    }
    /// The largest payload that decoders accept, in bytes. It exceeds `payloadBytes`, because earlier releases turned
    /// results into `for_each` payloads without checking their size.
    public static let readablePayloadBytes = resultBytes
    /// The longest name (ref) of a workflow step that decoders accept, in bytes. It exceeds `nameBytes`, because
    /// earlier releases appended `-999` or `-then` to the name of a `for_each` step.
    public static let readableRefBytes = nameBytes + 5
    /// The maximum number of tasks that decoders accept in one workflow submission. The limit is `workflowTasks` plus
    /// two: one task represents the workflow itself, and the other is a step that gathers results, which earlier
    /// releases did not count.
    public static let readableWorkflowTasks = workflowTasks + 2
}
