extension Sequence {
    /// Returns the same elements as `sorted(by:)`, in the same stable order, by sorting a temporary array of indices.
    ///
    /// The optimizer specializes the standard library's merge sort for each element type and comparison, which slows
    /// the release build (see Benchmarks.md). This method compiles the merge sort once, so optimized targets prefer it.
    @inlinable package func indexSorted(by areInIncreasingOrder: (Element, Element) throws -> Bool) rethrows
        -> [Element]
    {
        let elements = Array(self)
        if elements.count < 2 { return elements }
        let offsets = try sortedOffsets(count: elements.count) { try areInIncreasingOrder(elements[$0], elements[$1]) }
        return offsets.map { elements[$0] }
    }

    @inlinable package func indexSorted() -> [Element] where Element: Comparable { indexSorted(by: <) }
}

/// Returns the offsets `0..<count` in sorted order. This function must not be inlined or specialized, so that the
/// binary contains only one copy of the sort algorithm.
@usableFromInline @inline(never) @_semantics("optimize.no.crossmodule")
func sortedOffsets(count: Int, by areInIncreasingOrder: (Int, Int) throws -> Bool) rethrows -> [Int] {
    try (0..<count).sorted(by: areInIncreasingOrder)
}
