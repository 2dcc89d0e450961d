/// The size limit of one part of a long list, such as a journal record or a message. The encoder and the decoder share
/// one value.
///
/// A part ends when it reaches the element count or the byte size, whichever comes first. A part always has at least
/// one element, however large that element is.
public struct Bound: Hashable, Sendable {
    public var count: Int
    /// The approximate total size of the elements of one part.
    public var bytes: Int

    public init(count: Int = Limits.partCount, bytes: Int) {
        self.count = count
        self.bytes = bytes
    }

    /// Returns this bound with its element count capped at `count`, but no lower than 1.
    public func limited(to count: Int) -> Bound { Bound(count: min(self.count, max(1, count)), bytes: bytes) }

    /// Tracks the remaining capacity of a part while the part is being filled.
    public struct Budget: Sendable {
        private let bound: Bound
        public private(set) var count = 0
        private var bytes = 0

        fileprivate init(_ bound: Bound) { self.bound = bound }

        /// The number of elements that can still be added, ignoring the byte limit.
        public var remainingCount: Int { bound.count - count }
        public var isFull: Bool { count >= bound.count || bytes >= bound.bytes }

        /// Reserves capacity for `count` elements that belong together and take `cost` bytes in total. Returns false if
        /// they do not fit.
        public mutating func reserve(_ cost: Int, count added: Int = 1) -> Bool {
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
    @inlinable public func splitIntoBatches(within bound: Bound, cost: (Element) -> Int) -> [SubSequence] {
        var parts: [SubSequence] = []
        var remaining = self[...]
        while !remaining.isEmpty {
            let part = remaining.longestPrefix(within: bound, cost: cost)
            parts.append(part)
            remaining = remaining[part.endIndex...]
        }
        return parts
    }

    /// Returns the longest prefix that stays within `bound`.
    @inlinable public func longestPrefix(within bound: Bound, cost: (Element) -> Int) -> SubSequence {
        var budget = bound.budget
        return prefix { budget.reserve(cost($0)) }
    }
}

// Earlier releases exceeded some limits. Decoders accept those larger values, from journals and from peers, while
// encoders observe the stricter limit.
extension Limits {
    /// The maximum number of entries, records or keys in one journal record or one message between nodes.
    public static let partCount = 2048
    /// The largest element count that decoders accept. Apus 1.1 limited journal records only by size: 256 KiB, with
    /// each element counting as at least 64 bytes.
    public static var readablePartCount: Int {
        return 4097
    }
    /// The largest payload that decoders accept. Earlier releases turned results into `for_each` payloads without
    /// checking their size.
    public static let readablePayloadBytes = resultBytes
    /// The longest step ref that decoders accept. Earlier releases appended `-999` or `-then` to the ref of a
    /// `for_each` step.
    public static let readableRefBytes = nameBytes + 5
    /// The most tasks that decoders accept as one workflow submission: the steps, the workflow task, and a gathering
    /// step that earlier releases did not count.
    public static let readableWorkflowTasks = workflowTasks + 2
}
