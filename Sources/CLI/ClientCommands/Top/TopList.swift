/// The rows of a table as a user moves through them: the selection stays on its row, wherever that goes.
struct TopList: Equatable {
    /// Names of the rows, as they are shown.
    private(set) var order: [String] = []
    private(set) var selected: String?
    private(set) var marked: Set<String> = []
    /// The first row that is seen.
    private(set) var firstVisibleIndex = 0
    /// The order is renewed although a row is selected.
    var isFollowing = false
    private var orderedAt = -Double.infinity

    /// Rows do not move under the eyes of who reads them.
    private static let reorderIntervalSeconds = 2.0

    /// - Parameters:
    ///   - names: of all rows, in the order that they should have now.
    ///   - isNew: by the user's wish: at once.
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

    /// - Parameter height: how many rows are seen.
    mutating func moveSelection(by steps: Int, height: Int) {
        guard !order.isEmpty else { return }
        // Without a selection it begins at what is seen: at the top going down, at the bottom going up.
        let start =
            selected.flatMap(order.firstIndex) ?? (steps > 0 ? firstVisibleIndex - 1 : firstVisibleIndex + height)
        let target = start + steps
        selected = order[min(max(0, target), order.count - 1)]
        scrollToSelection(height: height)
    }

    mutating func deselect() { selected = nil }

    mutating func toggleMark(height: Int) {
        guard let selected else { return }
        if marked.remove(selected) == nil { marked.insert(selected) }
        moveSelection(by: 1, height: height)
    }

    mutating func clearMarks() { marked = [] }

    /// Scrolls so far that the selected row is seen.
    mutating func scrollToSelection(height: Int) {
        let height = max(1, height)
        firstVisibleIndex = min(firstVisibleIndex, max(0, order.count - height))
        guard let selectedIndex = selected.flatMap(order.firstIndex) else { return }
        if selectedIndex < firstVisibleIndex { firstVisibleIndex = selectedIndex }
        if selectedIndex >= firstVisibleIndex + height { firstVisibleIndex = selectedIndex - height + 1 }
    }

    func visibleRows(height: Int) -> ArraySlice<String> { order.dropFirst(firstVisibleIndex).prefix(max(0, height)) }

    /// What an action is for: the marked rows, or else the selected one.
    var actionTargets: [String] { marked.isEmpty ? selected.map { [$0] } ?? [] : order.filter(marked.contains) }
}
