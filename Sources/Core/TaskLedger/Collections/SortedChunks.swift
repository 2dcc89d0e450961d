public import ApusPrimitives
import DequeModule

/// An element with a sort key. The key must not change while the element is in a collection.
protocol Ordered: Sendable {
    associatedtype Key: Comparable & Sendable
    var key: Key { get }
}

extension TaskID: Ordered {
    var key: TaskID { self }
}

/// A collection sorted by key, in which equal keys keep their insertion order.
///
/// Elements are stored in chunks of about 32 KB, and an operation touches one chunk. Growing, shrinking, splitting or
/// copying a million elements is therefore about as fast as for a thousand, so a large backlog never stalls the node.
/// The most common operations, appending and removing the first element, are the cheapest.
struct SortedChunks<Element: Ordered>: Sendable {
    /// The position of an element, valid until the next mutation.
    struct Position: Equatable {
        fileprivate var chunk: Int
        fileprivate var offset: Int
    }

    private struct Chunk: Sendable {
        /// A key that is at most every key in this chunk, and at least every key in earlier chunks.
        var lowerBound: Element.Key
        /// The chunk's elements. Never empty.
        var elements: Deque<Element>
    }

    private var chunks: [Chunk] = []
    private let capacity: Int
    private(set) var count = 0

    /// Creates an empty collection.
    ///
    /// - Parameter capacity: The maximum number of elements in a chunk.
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

    // MARK: Lookup

    /// Returns the index of the last chunk whose lower bound is at most `key`, or 0 if there is no such chunk.
    private func chunkIndex(for key: Element.Key) -> Int {
        // Check the last chunk first, because new keys are nearly always the largest.
        guard let last = chunks.last, key < last.lowerBound else { return chunks.count - 1 }
        var low = 0
        var high = chunks.count - 1
        while low < high {
            let middle = (low + high) / 2
            if key < chunks[middle].lowerBound { high = middle } else { low = middle + 1 }
        }
        return Swift.max(0, low - 1)
    }

    /// Returns the number of elements in a chunk that sort before `key`. Also counts elements with an equal key if
    /// `afterEqualKeys` is true.
    private func offset(of key: Element.Key, inChunk chunk: Int, afterEqualKeys: Bool) -> Int {
        var low = 0
        var high = chunks[chunk].elements.count
        while low < high {
            let middle = (low + high) / 2
            let found = chunks[chunk].elements[middle].key
            if afterEqualKeys ? key < found : !(found < key) { high = middle } else { low = middle + 1 }
        }
        return low
    }

    /// Returns the position of the element with this key, or nil if there is none. The key must be unique.
    func position(of key: Element.Key) -> Position? {
        guard !chunks.isEmpty else { return nil }
        let chunk = chunkIndex(for: key)
        let offset = offset(of: key, inChunk: chunk, afterEqualKeys: false)
        guard offset < chunks[chunk].elements.count, chunks[chunk].elements[offset].key == key else { return nil }
        return Position(chunk: chunk, offset: offset)
    }

    /// Returns the position of the first element with a greater key, or of the first element if `key` is nil.
    func position(after key: Element.Key?) -> Position? {
        guard !chunks.isEmpty else { return nil }
        guard let key else { return Position(chunk: 0, offset: 0) }
        let chunk = chunkIndex(for: key)
        return firstValidPosition(
            atOrAfter: Position(chunk: chunk, offset: offset(of: key, inChunk: chunk, afterEqualKeys: true)))
    }

    /// Returns the position of the last element with a smaller key, or of the last element if `key` is nil.
    func position(before key: Element.Key?) -> Position? {
        guard let last = chunks.last else { return nil }
        guard let key else { return Position(chunk: chunks.count - 1, offset: last.elements.count - 1) }
        var chunk = chunkIndex(for: key)
        var offset = offset(of: key, inChunk: chunk, afterEqualKeys: false)
        while offset == 0 {
            guard chunk > 0 else { return nil }
            chunk -= 1
            offset = self.offset(of: key, inChunk: chunk, afterEqualKeys: false)
        }
        return Position(chunk: chunk, offset: offset - 1)
    }

    func position(after position: Position) -> Position? {
        firstValidPosition(atOrAfter: Position(chunk: position.chunk, offset: position.offset + 1))
    }

    func position(before position: Position) -> Position? {
        if position.offset > 0 { return Position(chunk: position.chunk, offset: position.offset - 1) }
        guard position.chunk > 0 else { return nil }
        return Position(chunk: position.chunk - 1, offset: chunks[position.chunk - 1].elements.count - 1)
    }

    /// Returns the number of elements whose key is greater than `key`.
    func count(after key: Element.Key) -> Int {
        position(after: key).map { first in chunks[first.chunk...].reduce(-first.offset) { $0 + $1.elements.count } }
            ?? 0
    }

    private func firstValidPosition(atOrAfter position: Position) -> Position? {
        if position.offset < chunks[position.chunk].elements.count { return position }
        return position.chunk + 1 < chunks.count ? Position(chunk: position.chunk + 1, offset: 0) : nil
    }

    // MARK: Mutation

    mutating func insert(_ element: Element) {
        count += 1
        let key = element.key
        guard !chunks.isEmpty else { return insertChunk(with: element, atChunkIndex: 0) }
        var chunk = chunkIndex(for: key)
        var offset = offset(of: key, inChunk: chunk, afterEqualKeys: true)
        if chunks[chunk].elements.count >= capacity {
            if offset == chunks[chunk].elements.count { return insertChunk(with: element, atChunkIndex: chunk + 1) }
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

    /// Inserts the element unless an element with the same key exists.
    mutating func insertIfAbsent(_ element: Element) { if position(of: element.key) == nil { insert(element) } }

    private mutating func insertChunk(with element: Element, atChunkIndex index: Int) {
        var elements = Deque<Element>()
        // Do not preallocate the first chunk, so that small collections stay small. Later chunks will probably fill up.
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
            // Merge sparse chunks. Otherwise, a few long-lived elements would keep many nearly empty chunks allocated.
            mergeChunkWithNeighbor(at: position.chunk)
        }
        return element
    }

    private mutating func mergeChunkWithNeighbor(at chunk: Int) {
        for first in [chunk - 1, chunk] where first >= 0 && first + 1 < chunks.count {
            guard chunks[first].elements.count + chunks[first + 1].elements.count <= capacity / 2 else { continue }
            let second = chunks.remove(at: first + 1)
            chunks[first].elements.append(contentsOf: second.elements)
            return
        }
    }

    /// Removes the element with this key, and returns whether it was present. The key must be unique.
    @discardableResult
    mutating func remove(_ key: Element.Key) -> Bool {
        guard let position = position(of: key) else { return false }
        remove(at: position)
        return true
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
