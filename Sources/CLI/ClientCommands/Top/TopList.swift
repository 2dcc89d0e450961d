/// The rows of a table as a user moves through them: the selection stays on its row, wherever that goes.
struct TopList: Equatable {
    /// Names of the rows, as they are shown.
    private(set) var order: [String] = []
    private(set) var selected: String?
    private(set) var marked: Set<String> = []
    /// The first row that is seen.
    private(set) var first = 0
    /// The order is renewed although a row is selected.
    var isFollowing = false
    private var orderedAt = -Double.infinity

    /// Rows do not move under the eyes of who reads them.
    private static let orderInterval = 2.0

    /// - Parameters:
    ///   - names: of all rows, in the order that they should have now.
    ///   - isNew: by the user's wish: at once.
    mutating func renew(_ names: [String], at now: Double, isNew: Bool = false) {
        let isFree = selected == nil || isFollowing
        if isNew || isFree && now - orderedAt >= Self.orderInterval {
            order = names
            orderedAt = now
        } else {
            let there = Set(names)
            let known = Set(order)
            order = order.filter(there.contains) + names.filter { !known.contains($0) }
        }
        marked.formIntersection(names)
        if let selected, !names.contains(selected) { self.selected = nil }
    }

    /// - Parameter height: how many rows are seen.
    mutating func move(by steps: Int, height: Int) {
        guard !order.isEmpty else { return }
        // Without a selection it begins at what is seen: at the top going down, at the bottom going up.
        let start = selected.flatMap(order.firstIndex) ?? (steps > 0 ? first - 1 : first + height)
        let target = start + steps
        selected = order[min(max(0, target), order.count - 1)]
        show(height: height)
    }

    mutating func deselect() { selected = nil }

    mutating func mark(height: Int) {
        guard let selected else { return }
        if marked.remove(selected) == nil { marked.insert(selected) }
        move(by: 1, height: height)
    }

    mutating func unmark() { marked = [] }

    /// Scrolls so far that the selected row is seen.
    mutating func show(height: Int) {
        let height = max(1, height)
        first = min(first, max(0, order.count - height))
        guard let place = selected.flatMap(order.firstIndex) else { return }
        if place < first { first = place }
        if place >= first + height { first = place - height + 1 }
    }

    func visible(height: Int) -> ArraySlice<String> { order.dropFirst(first).prefix(max(0, height)) }

    /// What an action is for: the marked rows, or else the selected one.
    var chosen: [String] { marked.isEmpty ? selected.map { [$0] } ?? [] : order.filter(marked.contains) }
}
