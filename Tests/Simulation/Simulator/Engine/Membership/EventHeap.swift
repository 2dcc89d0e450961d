import ApusPrimitives

/// A min-heap of future events, ordered by time. Events with the same time keep their insertion order.
struct EventHeap<Item> {
    private struct Key {
        let at: Instant
        let order: UInt64
        let itemIndex: Int

        static func < (a: Key, b: Key) -> Bool { a.at == b.at ? a.order < b.order : a.at < b.at }
    }

    private var keys: [Key] = []
    /// Item storage. Heap operations move only the keys, so an item keeps its index.
    private var items: [Item] = []
    private var freeIndices: [Int] = []
    private var order: UInt64 = 0
    private let placeholder: Item

    init(placeholder: Item) { self.placeholder = placeholder }

    var earliest: Instant? { keys.first?.at }

    mutating func push(_ item: consuming Item, at instant: Instant) {
        let itemIndex = freeIndices.popLast() ?? items.count
        if itemIndex == items.count { items.append(item) } else { items[itemIndex] = item }
        order += 1
        let key = Key(at: instant, order: order, itemIndex: itemIndex)
        var hole = keys.count
        keys.append(key)
        while hole > 0, key < keys[(hole - 1) / 2] {
            keys[hole] = keys[(hole - 1) / 2]
            hole = (hole - 1) / 2
        }
        keys[hole] = key
    }

    /// Removes and returns the earliest item. The heap must not be empty.
    mutating func pop() -> Item {
        let first = keys[0]
        let last = keys.removeLast()
        if !keys.isEmpty { siftDown(last) }
        freeIndices.append(first.itemIndex)
        var taken = placeholder
        swap(&taken, &items[first.itemIndex])
        return taken
    }

    private mutating func siftDown(_ key: Key) {
        var hole = 0
        while 2 * hole + 1 < keys.count {
            var child = 2 * hole + 1
            if child + 1 < keys.count, keys[child + 1] < keys[child] { child += 1 }
            guard keys[child] < key else { break }
            keys[hole] = keys[child]
            hole = child
        }
        keys[hole] = key
    }
}
