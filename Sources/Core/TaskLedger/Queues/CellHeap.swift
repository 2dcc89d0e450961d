/// A heap of small numbers, each with a key that may change: the least first; O(log n) for every change.
///
/// It takes room for what is in it only, however large the numbers are.
struct CellHeap<Key: Comparable & Sendable>: Sendable {
    private struct Seat: Sendable {
        var key: Key
        let cell: Int32
    }

    private var heap: [Seat] = []
    /// Where in `heap` each cell stands.
    private var places: [Int32: Int32] = [:]  // Bound: `heap`.

    /// The cell with the least key.
    var first: Int? { heap.first.map { Int($0.cell) } }
    var leastKey: Key? { heap.first?.key }
    var isEmpty: Bool { heap.isEmpty }
    var count: Int { heap.count }

    /// Nil: it is not in the heap.
    func key(of cell: Int) -> Key? { places[Int32(cell)].map { heap[Int($0)].key } }

    /// Puts it in, or changes its key.
    mutating func set(_ cell: Int, to key: Key) {
        let seat = Seat(key: key, cell: Int32(cell))
        guard let place = places[seat.cell] else {
            heap.append(seat)
            return rise(heap.count - 1)
        }
        let isLess = key < heap[Int(place)].key
        heap[Int(place)] = seat
        if isLess { rise(Int(place)) } else { sink(Int(place)) }
    }

    mutating func remove(_ cell: Int) {
        guard let found = places.removeValue(forKey: Int32(cell)) else { return }
        let (place, last) = (Int(found), heap.removeLast())
        guard place < heap.count else { return }
        let isLess = last.key < heap[place].key
        heap[place] = last
        if isLess { rise(place) } else { sink(place) }
    }

    private mutating func rise(_ start: Int) {
        let seat = heap[start]
        var place = start
        while place > 0, seat.key < heap[(place - 1) / 2].key {
            heap[place] = heap[(place - 1) / 2]
            places[heap[place].cell] = Int32(place)
            place = (place - 1) / 2
        }
        heap[place] = seat
        places[seat.cell] = Int32(place)
    }

    private mutating func sink(_ start: Int) {
        let seat = heap[start]
        var place = start
        while true {
            var child = 2 * place + 1
            guard child < heap.count else { break }
            if child + 1 < heap.count, heap[child + 1].key < heap[child].key { child += 1 }
            guard heap[child].key < seat.key else { break }
            heap[place] = heap[child]
            places[heap[place].cell] = Int32(place)
            place = child
        }
        heap[place] = seat
        places[seat.cell] = Int32(place)
    }
}

/// Things with small numbers, which are given away and used again.
struct Cells<Value: Sendable>: Sendable {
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

    mutating func remove(_ cell: Int) {
        values[cell] = nil
        free.append(cell)
    }

    /// In place, and nothing where there is nothing.
    mutating func update<Result>(_ cell: Int, _ change: (inout Value) -> Result) -> Result? {
        guard values[cell] != nil else { return nil }
        // Taken out meanwhile: a second reference would copy it.
        guard var value = values[cell].take() else { return nil }
        defer { values[cell] = value }
        return change(&value)
    }

    subscript(cell: Int) -> Value? { values[cell] }
}
