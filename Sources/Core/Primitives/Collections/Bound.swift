/// How much one part of something long may hold. Who packs parts, and who reads them, take this one value.
///
/// A part ends at the count or at the bytes, whichever comes first. It has one element at least, however large that is.
public struct Bound: Hashable, Sendable {
    public var count: Int
    /// About how many bytes the elements take together.
    public var bytes: Int

    public init(count: Int = Limits.partCount, bytes: Int) {
        self.count = count
        self.bytes = bytes
    }

    /// At most so many elements.
    public func limited(to count: Int) -> Bound { Bound(count: min(self.count, max(1, count)), bytes: bytes) }

    /// The room of a part that is being filled.
    public struct Budget: Sendable {
        private let bound: Bound
        public private(set) var count = 0
        private var bytes = 0

        fileprivate init(_ bound: Bound) { self.bound = bound }

        /// Elements that may still come, if they are small.
        public var remainingCount: Int { bound.count - count }
        public var isFull: Bool { count >= bound.count || bytes >= bound.bytes }

        /// Whether an element of this size goes into the part, or some that belong together: then they are counted.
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
    /// All elements, cut into parts that keep to `bound`.
    @inlinable public func parts(within bound: Bound, cost: (Element) -> Int) -> [SubSequence] {
        var parts: [SubSequence] = []
        var remaining = self[...]
        while !remaining.isEmpty {
            let part = remaining.firstPart(within: bound, cost: cost)
            parts.append(part)
            remaining = remaining[part.endIndex...]
        }
        return parts
    }

    /// The first part of them.
    @inlinable public func firstPart(within bound: Bound, cost: (Element) -> Int) -> SubSequence {
        var budget = bound.budget
        return prefix { budget.reserve(cost($0)) }
    }
}

// Where an earlier version has written more than it should have, readers take that all the same, in journals and from neighbours. What
// is written today keeps to the narrower bound.
extension Limits {
    /// Entries, records or keys of one part: of a journal's record, or of a message between nodes.
    public static let partCount = 2048
    /// What readers take of them. Apus 1.1 packed its journals by bytes alone: 256 KiB, of which each element counts 64 at least.
    public static var readablePartCount: Int {
        return 4097
    }
    /// A payload: items of `for_each` came from results, and were not looked at.
    public static let readablePayloadBytes = resultBytes
    /// The ref of a step: `for_each` has appended `-999` or `-then` to its own.
    public static let readableRefBytes = nameBytes + 5
    /// Tasks that were accepted together: a workflow, its steps, and one that gathers them, which was not counted.
    public static let readableWorkflowTasks = workflowTasks + 2
}
