public import ApusPrimitives
import DequeModule

/// Something that has a place in an order. Keys do not change.
protocol Ordered: Sendable {
    associatedtype Key: Comparable & Sendable
    var key: Key { get }
}

extension TaskID: Ordered {
    var key: TaskID { self }
}

/// Elements in the order of their keys; equal ones as they came.
///
/// They stand in chunks of some 32 KB, and a step touches one of those. So a million elements grow, shrink, are cut in two or
/// copied as fast as a thousand: a node must not stand still for any number of tasks. What is nearly always done is the
/// cheapest: to append, and to take the first one.
struct SortedChunks<Element: Ordered>: Sendable {
    /// Where an element stands, until the next change.
    struct Position: Equatable {
        fileprivate var chunk: Int
        fileprivate var offset: Int
    }

    private struct Chunk: Sendable {
        /// None of its elements comes before this, none of an earlier chunk after it.
        var lowerBound: Element.Key
        /// Never empty.
        var elements: Deque<Element>
    }

    private var chunks: [Chunk] = []
    private let capacity: Int
    private(set) var count = 0

    /// - Parameter capacity: elements of a chunk.
    init(capacity: Int = Swift.max(16, 32_768 / Swift.max(1, MemoryLayout<Element>.stride))) {
        self.capacity = capacity
    }

    var isEmpty: Bool { count == 0 }
    var first: Element? { chunks.first?.elements.first }
    var last: Element? { chunks.last?.elements.last }

    subscript(position: Position) -> Element {
        _read { yield chunks[position.chunk].elements[position.offset] }
        _modify { yield &chunks[position.chunk].elements[position.offset] }
    }

    // MARK: Looking

    /// The last chunk that may begin with `key` or before it.
    private func chunk(for key: Element.Key) -> Int {
        // What comes is nearly always newer than what is there.
        guard let last = chunks.last, key < last.lowerBound else { return chunks.count - 1 }
        var low = 0
        var high = chunks.count - 1
        while low < high {
            let middle = (low + high) / 2
            if key < chunks[middle].lowerBound { high = middle } else { low = middle + 1 }
        }
        return Swift.max(0, low - 1)
    }

    /// How many elements of a chunk come before `key`, or are equal to it if `isAfterEqual`.
    private func offset(of key: Element.Key, in chunk: Int, isAfterEqual: Bool) -> Int {
        var low = 0
        var high = chunks[chunk].elements.count
        while low < high {
            let middle = (low + high) / 2
            let found = chunks[chunk].elements[middle].key
            if isAfterEqual ? key < found : !(found < key) { high = middle } else { low = middle + 1 }
        }
        return low
    }

    /// Of keys that no two elements share.
    func position(of key: Element.Key) -> Position? {
        guard !chunks.isEmpty else { return nil }
        let chunk = chunk(for: key)
        let offset = offset(of: key, in: chunk, isAfterEqual: false)
        guard offset < chunks[chunk].elements.count, chunks[chunk].elements[offset].key == key else { return nil }
        return Position(chunk: chunk, offset: offset)
    }

    /// The first element after `key`, and after all that are equal to it; of all if there is no key.
    func position(after key: Element.Key?) -> Position? {
        guard !chunks.isEmpty else { return nil }
        guard let key else { return Position(chunk: 0, offset: 0) }
        let chunk = chunk(for: key)
        return normalized(Position(chunk: chunk, offset: offset(of: key, in: chunk, isAfterEqual: true)))
    }

    /// The last element before `key`; of all if there is no key.
    func position(before key: Element.Key?) -> Position? {
        guard let last = chunks.last else { return nil }
        guard let key else { return Position(chunk: chunks.count - 1, offset: last.elements.count - 1) }
        var chunk = chunk(for: key)
        var offset = offset(of: key, in: chunk, isAfterEqual: false)
        while offset == 0 {
            guard chunk > 0 else { return nil }
            chunk -= 1
            offset = self.offset(of: key, in: chunk, isAfterEqual: false)
        }
        return Position(chunk: chunk, offset: offset - 1)
    }

    func position(after position: Position) -> Position? {
        normalized(Position(chunk: position.chunk, offset: position.offset + 1))
    }

    func position(before position: Position) -> Position? {
        if position.offset > 0 { return Position(chunk: position.chunk, offset: position.offset - 1) }
        guard position.chunk > 0 else { return nil }
        return Position(chunk: position.chunk - 1, offset: chunks[position.chunk - 1].elements.count - 1)
    }

    private func normalized(_ position: Position) -> Position? {
        if position.offset < chunks[position.chunk].elements.count { return position }
        return position.chunk + 1 < chunks.count ? Position(chunk: position.chunk + 1, offset: 0) : nil
    }

    // MARK: Changing

    mutating func insert(_ element: Element) {
        count += 1
        let key = element.key
        guard !chunks.isEmpty else { return insertChunk(with: element, at: 0) }
        var chunk = chunk(for: key)
        var offset = offset(of: key, in: chunk, isAfterEqual: true)
        if chunks[chunk].elements.count >= capacity {
            if offset == chunks[chunk].elements.count { return insertChunk(with: element, at: chunk + 1) }
            let half = capacity / 2
            let second = Deque(chunks[chunk].elements.suffix(from: half))
            chunks[chunk].elements.removeSubrange(half...)
            chunks.insert(Chunk(lowerBound: second[0].key, elements: second), at: chunk + 1)
            if offset > half {
                chunk += 1
                offset -= half
            }
        }
        chunks[chunk].elements.insert(element, at: offset)
        if key < chunks[chunk].lowerBound { chunks[chunk].lowerBound = key }
    }

    /// Unless one with its key is there.
    mutating func insertIfAbsent(_ element: Element) { if position(of: element.key) == nil { insert(element) } }

    private mutating func insertChunk(with element: Element, at index: Int) {
        var elements = Deque<Element>()
        // Small ones stay small; what follows others will probably be full as well.
        if index > 0 { elements.reserveCapacity(capacity) }
        elements.append(element)
        chunks.insert(Chunk(lowerBound: element.key, elements: elements), at: index)
    }

    mutating func popFirst() -> Element? {
        guard !chunks.isEmpty else { return nil }
        return remove(at: Position(chunk: 0, offset: 0))
    }

    @discardableResult
    mutating func remove(at position: Position) -> Element {
        count -= 1
        let element = chunks[position.chunk].elements.remove(at: position.offset)
        let left = chunks[position.chunk].elements.count
        if left == 0 {
            chunks.remove(at: position.chunk)
        } else if left < capacity / 4 {
            // A few that stay for long would keep the room of all that have gone.
            mergeWithNeighbor(position.chunk)
        }
        return element
    }

    private mutating func mergeWithNeighbor(_ chunk: Int) {
        for first in [chunk - 1, chunk] where first >= 0 && first + 1 < chunks.count {
            guard chunks[first].elements.count + chunks[first + 1].elements.count <= capacity / 2 else { continue }
            let second = chunks.remove(at: first + 1)
            chunks[first].elements.append(contentsOf: second.elements)
            return
        }
    }

    /// Of keys that no two elements share. Returns whether it was there.
    @discardableResult
    mutating func remove(_ key: Element.Key) -> Bool {
        guard let position = position(of: key) else { return false }
        remove(at: position)
        return true
    }

    mutating func removeAll(where shouldRemove: (Element) -> Bool) {
        for index in chunks.indices.reversed() {
            let before = chunks[index].elements.count
            chunks[index].elements.removeAll(where: shouldRemove)
            count -= before - chunks[index].elements.count
            if chunks[index].elements.isEmpty { chunks.remove(at: index) }
        }
    }
}

extension SortedChunks: Sequence {
    struct Iterator: IteratorProtocol {
        private let all: SortedChunks
        private var position: Position?

        init(_ all: SortedChunks) {
            self.all = all
            position = all.position(after: nil)
        }

        mutating func next() -> Element? {
            guard let position else { return nil }
            self.position = all.position(after: position)
            return all[position]
        }
    }

    func makeIterator() -> Iterator { Iterator(self) }
    var underestimatedCount: Int { count }
}
