// These declarations shadow the standard library's `sort` and `sorted` in every target that imports this one.
//
// The optimizer specializes the standard library's merge sort for each element type and comparison, and those copies took a tenth
// of a release build. Here the merge sort is compiled once, for offsets. The order is the same, and the sort is stable.

extension Sequence {
    @inlinable package func sorted(by areInIncreasingOrder: (Element, Element) throws -> Bool) rethrows -> [Element] {
        let elements = Array(self)
        if elements.count < 2 { return elements }
        return try sortedOffsets(count: elements.count) { try areInIncreasingOrder(elements[$0], elements[$1]) }.map {
            elements[$0]
        }
    }

    @inlinable package func sorted() -> [Element] where Element: Comparable { sorted(by: <) }
}

extension Array {
    @inlinable package mutating func sort(by areInIncreasingOrder: (Element, Element) throws -> Bool) rethrows {
        self = try sorted(by: areInIncreasingOrder)
    }

    @inlinable package mutating func sort() where Element: Comparable { self = sorted(by: <) }
}

/// Returns the offsets `0..<count` in sorted order. This function must not be inlined or specialized, so that the
/// binary contains only one copy of the sort algorithm.
@usableFromInline @inline(never) @_semantics("optimize.no.crossmodule")
func sortedOffsets(count: Int, by areInIncreasingOrder: (Int, Int) throws -> Bool) rethrows -> [Int] {
    // Uses `ContiguousArray`, because `Array.sort` would resolve to the shadowing method above and recurse.
    var offsets = ContiguousArray(0..<count)
    try offsets.sort(by: areInIncreasingOrder)
    return Array(offsets)
}
