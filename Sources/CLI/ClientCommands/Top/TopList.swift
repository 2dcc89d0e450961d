/// The display state of a table in `top`: the row order, the selected row, the rows marked for an action, and the
/// scroll position. The same row stays selected when the order changes.
struct TopList: Equatable {
    /// The row names in display order.
    private(set) var order: [String] = []
    private(set) var selected: String?
    private(set) var marked: Set<String> = []
    /// The index of the top row on screen.
    private(set) var firstVisibleIndex = 0
    /// True if rows are re-sorted even while a row is selected.
    var isFollowing = false
    private var orderedAt = -Double.infinity

    /// The minimum time between re-sorts, so that rows do not move while the user reads them.
    private static let reorderIntervalSeconds = 2.0

    /// Updates the set of rows, and re-sorts them if that is currently allowed.
    ///
    /// - Parameters:
    ///   - names: The names of all rows, in their current sort order.
    ///   - forceReorder: Re-sort immediately, because the user changed the sort order or filter.
    mutating func updateRows(_ names: [String], at now: Double, forceReorder: Bool = false) {
        let canReorder = selected == nil || isFollowing
        if forceReorder || canReorder && now - orderedAt >= Self.reorderIntervalSeconds {
            order = names
            orderedAt = now
        } else {
            let present = Set(names)
            let known = Set(order)
            order = order.filter(present.contains) + names.filter { !known.contains($0) }
        }
        marked.formIntersection(names)
        if let selected, !names.contains(selected) { self.selected = nil }
    }

    /// Moves the selection down by `rowOffset` rows, or up if the offset is negative, and scrolls to keep it visible.
    mutating func moveSelection(by rowOffset: Int, visibleRowCount: Int) {
        guard !order.isEmpty else { return }
        // Without a selection, moving down starts at the top visible row and moving up starts at the bottom one.
        let start =
            selected.flatMap(order.firstIndex)
            ?? (rowOffset > 0 ? firstVisibleIndex - 1 : firstVisibleIndex + visibleRowCount)
        let target = start + rowOffset
        selected = order[min(max(0, target), order.count - 1)]
        scrollToSelection(visibleRowCount: visibleRowCount)
    }

    mutating func deselect() { selected = nil }

    mutating func toggleMarkOnSelectedRow(visibleRowCount: Int) {
        guard let selected else { return }
        if marked.remove(selected) == nil { marked.insert(selected) }
        moveSelection(by: 1, visibleRowCount: visibleRowCount)
    }

    mutating func clearMarks() { marked = [] }

    /// Scrolls until the selected row is visible.
    mutating func scrollToSelection(visibleRowCount: Int) {
        let height = max(1, visibleRowCount)
        firstVisibleIndex = min(firstVisibleIndex, max(0, order.count - height))
        guard let selectedIndex = selected.flatMap(order.firstIndex) else { return }
        if selectedIndex < firstVisibleIndex { firstVisibleIndex = selectedIndex }
        if selectedIndex >= firstVisibleIndex + height { firstVisibleIndex = selectedIndex - height + 1 }
    }

    func visibleRowNames(maxCount: Int) -> ArraySlice<String> {
        order.dropFirst(firstVisibleIndex).prefix(max(0, maxCount))
    }

    /// The rows that an action applies to: the marked rows, or else the selected row.
    var actionTargets: [String] { marked.isEmpty ? selected.map { [$0] } ?? [] : order.filter(marked.contains) }
}
