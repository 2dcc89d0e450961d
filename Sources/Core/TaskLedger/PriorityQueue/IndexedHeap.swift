/// A binary min-heap of integer indices (*cells*), each with a key that can change. Every operation takes at most O(log
/// n).
///
/// Memory use depends only on the number of entries, not on how large the indices are.
struct IndexedHeap<Key: Comparable & Sendable>: Sendable {
    private struct Entry: Sendable {
        var key: Key
        let cell: Int32
    }

    private var heap: [Entry] = []
    /// The position of each cell in `heap`.
    private var positions: [Int32: Int32] = [:]  // Bound: at most one entry per element of `heap`.

    /// The cell with the smallest key, or nil if the heap is empty.
    var first: Int? { heap.first.map { Int($0.cell) } }
    var minimumKey: Key? { heap.first?.key }
    var isEmpty: Bool { heap.isEmpty }
    var count: Int { heap.count }

    /// Returns the cell's key, or nil if the cell is not in the heap.
    func key(ofCell cell: Int) -> Key? { positions[Int32(cell)].map { heap[Int($0)].key } }

    /// Inserts the cell with `key`, or changes its key if the cell is already in the heap.
    mutating func setKey(ofCell cell: Int, to key: Key) {
        let entry = Entry(key: key, cell: Int32(cell))
        guard let position = positions[entry.cell] else {
            heap.append(entry)
            return siftUp(from: heap.count - 1)
        }
        let isLess = key < heap[Int(position)].key
        heap[Int(position)] = entry
        if isLess { siftUp(from: Int(position)) } else { siftDown(from: Int(position)) }
    }

    mutating func remove(cell: Int) {
        guard let found = positions.removeValue(forKey: Int32(cell)) else { return }
        let (position, last) = (Int(found), heap.removeLast())
        guard position < heap.count else { return }
        let isLess = last.key < heap[position].key
        heap[position] = last
        if isLess { siftUp(from: position) } else { siftDown(from: position) }
    }

    private mutating func siftUp(from startPosition: Int) {
        let entry = heap[startPosition]
        var position = startPosition
        while position > 0, entry.key < heap[(position - 1) / 2].key {
            heap[position] = heap[(position - 1) / 2]
            positions[heap[position].cell] = Int32(position)
            position = (position - 1) / 2
        }
        heap[position] = entry
        positions[entry.cell] = Int32(position)
    }

    private mutating func siftDown(from startPosition: Int) {
        let entry = heap[startPosition]
        var position = startPosition
        while true {
            var child = 2 * position + 1
            guard child < heap.count else { break }
            if child + 1 < heap.count, heap[child + 1].key < heap[child].key { child += 1 }
            guard heap[child].key < entry.key else { break }
            heap[position] = heap[child]
            positions[heap[position].cell] = Int32(position)
            position = child
        }
        heap[position] = entry
        positions[entry.cell] = Int32(position)
    }
}

/// Stores values under small integer indices (*cells*), and reuses the indices of removed values.
struct Slab<Value: Sendable>: Sendable {
    private var values: [Value?] = []
    private var free: [Int] = []

    mutating func insert(_ value: Value) -> Int {
        if let cell = free.popLast() {
            values[cell] = value
            return cell
        }
        values.append(value)
        return values.count - 1
    }

    mutating func removeValue(at cell: Int) {
        values[cell] = nil
        free.append(cell)
    }

    /// Mutates the value at index `cell` in place, and returns the result of `change`. Returns nil if that index holds
    /// no value.
    mutating func mutateValue<Result>(at cell: Int, _ change: (inout Value) -> Result) -> Result? {
        guard values[cell] != nil else { return nil }
        // Take the value out, because a second reference would trigger copy-on-write.
        guard var value = values[cell].take() else { return nil }
        defer { values[cell] = value }
        return change(&value)
    }

    subscript(cell: Int) -> Value? { values[cell] }
}
