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
    struct Place: Equatable {
        fileprivate var chunk: Int
        fileprivate var offset: Int
    }

    private struct Chunk: Sendable {
        /// None of its elements comes before this, none of an earlier chunk after it.
        var bound: Element.Key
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

    subscript(place: Place) -> Element {
        _read { yield chunks[place.chunk].elements[place.offset] }
        _modify { yield &chunks[place.chunk].elements[place.offset] }
    }

    // MARK: Looking

    /// The last chunk that may begin with `key` or before it.
    private func chunk(for key: Element.Key) -> Int {
        // What comes is nearly always newer than what is there.
        guard let last = chunks.last, key < last.bound else { return chunks.count - 1 }
        var low = 0
        var high = chunks.count - 1
        while low < high {
            let middle = (low + high) / 2
            if key < chunks[middle].bound { high = middle } else { low = middle + 1 }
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
    func place(of key: Element.Key) -> Place? {
        guard !chunks.isEmpty else { return nil }
        let chunk = chunk(for: key)
        let offset = offset(of: key, in: chunk, isAfterEqual: false)
        guard offset < chunks[chunk].elements.count, chunks[chunk].elements[offset].key == key else { return nil }
        return Place(chunk: chunk, offset: offset)
    }

    /// The first element after `key`, and after all that are equal to it; of all if there is no key.
    func place(after key: Element.Key?) -> Place? {
        guard !chunks.isEmpty else { return nil }
        guard let key else { return Place(chunk: 0, offset: 0) }
        let chunk = chunk(for: key)
        return normal(Place(chunk: chunk, offset: offset(of: key, in: chunk, isAfterEqual: true)))
    }

    /// The last element before `key`; of all if there is no key.
    func place(before key: Element.Key?) -> Place? {
        guard let last = chunks.last else { return nil }
        guard let key else { return Place(chunk: chunks.count - 1, offset: last.elements.count - 1) }
        var chunk = chunk(for: key)
        var offset = offset(of: key, in: chunk, isAfterEqual: false)
        while offset == 0 {
            guard chunk > 0 else { return nil }
            chunk -= 1
            offset = self.offset(of: key, in: chunk, isAfterEqual: false)
        }
        return Place(chunk: chunk, offset: offset - 1)
    }

    func place(after place: Place) -> Place? { normal(Place(chunk: place.chunk, offset: place.offset + 1)) }

    func place(before place: Place) -> Place? {
        if place.offset > 0 { return Place(chunk: place.chunk, offset: place.offset - 1) }
        guard place.chunk > 0 else { return nil }
        return Place(chunk: place.chunk - 1, offset: chunks[place.chunk - 1].elements.count - 1)
    }

    private func normal(_ place: Place) -> Place? {
        if place.offset < chunks[place.chunk].elements.count { return place }
        return place.chunk + 1 < chunks.count ? Place(chunk: place.chunk + 1, offset: 0) : nil
    }

    // MARK: Changing

    mutating func insert(_ element: Element) {
        count += 1
        let key = element.key
        guard !chunks.isEmpty else { return begin(with: element, at: 0) }
        var chunk = chunk(for: key)
        var offset = offset(of: key, in: chunk, isAfterEqual: true)
        if chunks[chunk].elements.count >= capacity {
            if offset == chunks[chunk].elements.count { return begin(with: element, at: chunk + 1) }
            let half = capacity / 2
            let second = Deque(chunks[chunk].elements.suffix(from: half))
            chunks[chunk].elements.removeSubrange(half...)
            chunks.insert(Chunk(bound: second[0].key, elements: second), at: chunk + 1)
            if offset > half {
                chunk += 1
                offset -= half
            }
        }
        chunks[chunk].elements.insert(element, at: offset)
        if key < chunks[chunk].bound { chunks[chunk].bound = key }
    }

    /// Unless one with its key is there.
    mutating func include(_ element: Element) { if place(of: element.key) == nil { insert(element) } }

    private mutating func begin(with element: Element, at index: Int) {
        var elements = Deque<Element>()
        // Small ones stay small; what follows others will probably be full as well.
        if index > 0 { elements.reserveCapacity(capacity) }
        elements.append(element)
        chunks.insert(Chunk(bound: element.key, elements: elements), at: index)
    }

    mutating func popFirst() -> Element? {
        guard !chunks.isEmpty else { return nil }
        return remove(at: Place(chunk: 0, offset: 0))
    }

    @discardableResult
    mutating func remove(at place: Place) -> Element {
        count -= 1
        let element = chunks[place.chunk].elements.remove(at: place.offset)
        let left = chunks[place.chunk].elements.count
        if left == 0 {
            chunks.remove(at: place.chunk)
        } else if left < capacity / 4 {
            // A few that stay for long would keep the room of all that have gone.
            join(place.chunk)
        }
        return element
    }

    private mutating func join(_ chunk: Int) {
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
        guard let place = place(of: key) else { return false }
        remove(at: place)
        return true
    }

    mutating func removeAll(where isGone: (Element) -> Bool) {
        for index in chunks.indices.reversed() {
            let before = chunks[index].elements.count
            chunks[index].elements.removeAll(where: isGone)
            count -= before - chunks[index].elements.count
            if chunks[index].elements.isEmpty { chunks.remove(at: index) }
        }
    }
}

extension SortedChunks: Sequence {
    struct Iterator: IteratorProtocol {
        private let all: SortedChunks
        private var place: Place?

        init(_ all: SortedChunks) {
            self.all = all
            place = all.place(after: nil)
        }

        mutating func next() -> Element? {
            guard let place else { return nil }
            self.place = all.place(after: place)
            return all[place]
        }
    }

    func makeIterator() -> Iterator { Iterator(self) }
    var underestimatedCount: Int { count }
}
