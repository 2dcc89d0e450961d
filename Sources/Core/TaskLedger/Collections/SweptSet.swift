/// A sorted set whose elements can all be visited in slices, while the set changes.
struct SweptSet<Element: Ordered>: Sendable where Element.Key == Element {
    private var elements = SortedChunks<Element>()  // Bound: stated by the property that holds this set.
    private var cursor: Element?
    private var remainingSweeps = 0

    var isEmpty: Bool { elements.isEmpty }
    var isSweeping: Bool { remainingSweeps > 0 }

    mutating func set(_ element: Element, isMember: Bool) {
        if isMember { elements.insertIfAbsent(element) } else { elements.remove(element) }
    }

    /// Makes `next` visit every element again. A sweep in progress finishes first, so that frequent requests cannot
    /// keep it from reaching the last elements.
    mutating func requestSweep() { remainingSweeps = cursor == nil ? 1 : 2 }

    /// Returns the next element to visit, or nil once the requested sweeps are complete.
    mutating func next() -> Element? {
        while isSweeping {
            cursor = elements.position(after: cursor).map { elements[$0] }
            if let cursor { return cursor }
            remainingSweeps -= 1
        }
        return nil
    }
}
