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
    /// The position of each cell in `heap`. Empty until the heap outgrows `scanLimit`, because scanning a few entries is
    /// faster than hashing, and most heaps stay that small.
    private var positions: [Int32: Int32] = [:]  // Bound: at most one entry per element of `heap`.

    private static var scanLimit: Int { 8 }

    /// The cell with the smallest key, or nil if the heap is empty.
    var first: Int? { heap.first.map { Int($0.cell) } }
    var minimumKey: Key? { heap.first?.key }
    var isEmpty: Bool { heap.isEmpty }

    /// Returns the cell's key, or nil if the cell is not in the heap.
    func key(ofCell cell: Int) -> Key? { position(ofCell: Int32(cell)).map { heap[$0].key } }

    private func position(ofCell cell: Int32) -> Int? {
        positions.isEmpty ? heap.firstIndex { $0.cell == cell } : positions[cell].map(Int.init)
    }

    /// Inserts the cell with `key`, or changes its key if the cell is already in the heap.
    mutating func setKey(ofCell cell: Int, to key: Key) {
        let entry = Entry(key: key, cell: Int32(cell))
        guard let position = position(ofCell: entry.cell) else {
            heap.append(entry)
            if positions.isEmpty, heap.count > Self.scanLimit {
                for position in heap.indices { positions[heap[position].cell] = Int32(position) }
            }
            return siftUp(from: heap.count - 1)
        }
        let isLess = key < heap[position].key
        heap[position] = entry
        if isLess { siftUp(from: position) } else { siftDown(from: position) }
    }

    mutating func remove(cell: Int) {
        guard let position = position(ofCell: Int32(cell)) else { return }
        if !positions.isEmpty { positions[Int32(cell)] = nil }
        let last = heap.removeLast()
        guard position < heap.count else { return }
        let isLess = last.key < heap[position].key
        heap[position] = last
        if isLess { siftUp(from: position) } else { siftDown(from: position) }
    }

    private mutating func place(_ entry: Entry, at position: Int) {
        heap[position] = entry
        if !positions.isEmpty { positions[entry.cell] = Int32(position) }
    }

    private mutating func siftUp(from startPosition: Int) {
        let entry = heap[startPosition]
        var position = startPosition
        while position > 0, entry.key < heap[(position - 1) / 2].key {
            place(heap[(position - 1) / 2], at: position)
            position = (position - 1) / 2
        }
        place(entry, at: position)
    }

    private mutating func siftDown(from startPosition: Int) {
        let entry = heap[startPosition]
        var position = startPosition
        while true {
            var child = 2 * position + 1
            guard child < heap.count else { break }
            if child + 1 < heap.count, heap[child + 1].key < heap[child].key { child += 1 }
            guard heap[child].key < entry.key else { break }
            place(heap[child], at: position)
            position = child
        }
        place(entry, at: position)
    }
}

extension IndexedHeap {
    /// Visits the cells of a heap in key order without changing or copying the heap. Visiting k cells takes O(k log k).
    struct Cursor {
        private let entries: [Entry]
        /// The positions that have not been visited, but whose parents have.
        private var frontier = IndexedHeap()

        init(_ source: IndexedHeap) {
            entries = source.heap
            if let root = entries.first { frontier.setKey(ofCell: 0, to: root.key) }
        }

        /// The current cell, or nil after the last one.
        var cell: Int? { frontier.first.map { Int(entries[$0].cell) } }

        mutating func advance() {
            guard let position = frontier.first else { return }
            frontier.remove(cell: position)
            for child in 2 * position + 1...2 * position + 2 where child < entries.count {
                frontier.setKey(ofCell: child, to: entries[child].key)
            }
        }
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

    subscript(cell: Int) -> Value? { values[cell] }

    // swift-format-ignore: NeverForceUnwrap
    /// Accesses the value in an occupied cell without copying it.
    subscript(occupied cell: Int) -> Value {
        _read { yield values[cell]! }
        _modify { yield &values[cell]! }
    }

    /// The cells that hold a value, in ascending order.
    var occupiedCells: [Int] { values.indices.filter { values[$0] != nil } }
}
