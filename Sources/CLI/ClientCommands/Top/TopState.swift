import ApusPrimitives

/// The sort order and filter of a table's rows.
struct TopRowOrder: Equatable {
    var sorting: TopState.Sorting
    var filter: String
}

/// The navigation state of `top`, and its key handling. This type performs no I/O and no drawing.
struct TopState {
    enum Page: Equatable {
        case table(TopGrouping)
        case tasks(TopTaskScope)
        case task(TaskID)
        case help
    }

    struct Sorting: Equatable {
        var column: Int
        var isReversed = false
    }

    /// One page in the navigation stack, with its selection, sort order and filter. When the user goes back, the
    /// previous page reappears as the user left it.
    struct Layer {
        var page: Page
        var list = TopList()
        /// The sort order that the user chose. Nil for the table's default order.
        var sorting: Sorting?
        var filter = ""
        /// The scroll offset of a text page, in lines.
        var scroll = 0
        /// The sort order and filter with which the rows were last drawn. Nil before the first draw.
        var lastDrawnOrder: TopRowOrder?
    }

    /// Work that the caller must do in response to a key press.
    enum Effect: Equatable {
        case quit
        /// The page changed, so its data must be fetched.
        case load
        case perform(TopAction)
    }

    let allowsWrites: Bool
    private(set) var layers: [Layer]
    /// True while the user is typing a filter.
    private(set) var isEditingFilter = false
    private(set) var isPaused = false
    /// The action that is waiting for the user's confirmation. Nil if no prompt is shown.
    private(set) var pendingAction: TopAction?
    /// A status message for the footer, such as the result of an action. Nil if there is none to show.
    var message: String?
    /// The number of visible rows or lines below the header. Drawing updates this value.
    var height = 10
    /// The number of columns in the most recently drawn table, used to wrap around when the user changes the sort
    /// column.
    var columnCount = 1
    var defaultSortColumn = 0
    /// The names of the paused queues in the queue table.
    var pausedQueues: Set<String> = []

    init(_ grouping: TopGrouping = .type, allowsWrites: Bool = false) {
        self.allowsWrites = allowsWrites
        layers = [Layer(page: .table(grouping))]
    }

    var layer: Layer {
        get { layers[layers.count - 1] }
        set { layers[layers.count - 1] = newValue }
    }

    var sorting: Sorting { layer.sorting ?? Sorting(column: defaultSortColumn) }

    // MARK: Keys

    mutating func handleKey(_ key: KeyPress) -> Effect? {
        message = nil
        if let action = pendingAction {
            pendingAction = nil
            return key == .character("y") || key == .character("Y") ? .perform(action) : nil
        }
        if isEditingFilter {
            editFilter(with: key)
            return nil
        }
        switch key {
        case .character("q"), .escape,
            .left where layers.count > 1:
            return goBackOrQuit(for: key)
        case .character("1"), .character("t"): return switchTab(to: .table(.type))
        case .character("2"), .character("u"): return switchTab(to: .table(.queue))
        case .character("3"), .character("n"): return switchTab(to: .table(.node))
        case .character("4"), .character("f"): return switchTab(to: .tasks(.failed))
        case .tab: return switchTab(to: nextTab)
        case .character("?"), .character("h"): return pushPage(.help)
        case .character("p"): isPaused.toggle()
        default:
            switch layer.page {
            case .help, .task: scrollTextPage(for: key)
            case .table, .tasks: return handleListKey(key)
            }
            if case .task(let id) = layer.page { return requestRetryOrCancel(for: key, taskID: id) }
        }
        return nil
    }

    private var nextTab: Page {
        switch layers[0].page {
        case .table(.type): .table(.queue)
        case .table(.queue): .table(.node)
        case .table(.node): .tasks(.failed)
        default: .table(.type)
        }
    }

    private mutating func switchTab(to page: Page) -> Effect? {
        guard layers.count > 1 || layer.page != page else { return nil }
        layers = [Layer(page: page)]
        return .load
    }

    private mutating func pushPage(_ page: Page) -> Effect? {
        guard layer.page != page else { return nil }
        layers.append(Layer(page: page))
        return .load
    }

    /// Handles a key that goes back. Escape does the first of these that applies: it clears the filter, unmarks the
    /// marked rows, or deselects the row on the top-level page. In all other cases, the key closes the current page, or
    /// quits if that page is the top-level one.
    private mutating func goBackOrQuit(for key: KeyPress) -> Effect? {
        if key == .escape {
            if !layer.filter.isEmpty {
                layer.filter = ""
                return nil
            }
            if !layer.list.marked.isEmpty {
                layer.list.clearMarks()
                return nil
            }
            if layers.count == 1 {
                layer.list.deselect()
                return nil
            }
        }
        guard layers.count > 1 else { return .quit }
        layers.removeLast()
        return .load
    }

    private mutating func editFilter(with key: KeyPress) {
        switch key {
        case .character(let character): layer.filter.append(character)
        case .backspace: if !layer.filter.isEmpty { layer.filter.removeLast() }
        case .enter: isEditingFilter = false
        case .escape:
            layer.filter = ""
            isEditingFilter = false
        default: isEditingFilter = false
        }
    }

    private mutating func handleListKey(_ key: KeyPress) -> Effect? {
        switch key {
        case .down, .character("j"): layer.list.moveSelection(by: 1, visibleRowCount: height)
        case .up, .character("k"): layer.list.moveSelection(by: -1, visibleRowCount: height)
        case .pageDown: layer.list.moveSelection(by: height, visibleRowCount: height)
        case .pageUp: layer.list.moveSelection(by: -height, visibleRowCount: height)
        case .home, .character("g"): layer.list.moveSelection(by: -.max / 2, visibleRowCount: height)
        case .end, .character("G"): layer.list.moveSelection(by: .max / 2, visibleRowCount: height)
        case .character(" "): layer.list.toggleMarkOnSelectedRow(visibleRowCount: height)
        case .character("/"): isEditingFilter = true
        case .character("F"): layer.list.isFollowing.toggle()
        case .character("<"): moveSortColumn(by: -1)
        case .character(">"): moveSortColumn(by: 1)
        case .character("I"): layer.sorting = Sorting(column: sorting.column, isReversed: !sorting.isReversed)
        case .enter, .right: return openSelectedRow()
        case .character("P"), .character("r"), .character("c"): requestAction(for: key)
        default: break
        }
        return nil
    }

    private mutating func moveSortColumn(by distance: Int) {
        layer.sorting = Sorting(column: (sorting.column + distance + columnCount) % columnCount)
    }

    private mutating func openSelectedRow() -> Effect? {
        guard let name = layer.list.selected else {
            layer.list.moveSelection(by: 1, visibleRowCount: height)
            return nil
        }
        switch layer.page {
        case .table(.type): return pushPage(.tasks(.type(name)))
        case .table(.queue): return pushPage(.tasks(.queue(name)))
        case .table(.node): return pushPage(.tasks(.node(name)))
        case .tasks: return TaskID(row: name).flatMap { pushPage(.task($0)) }
        case .task, .help: return nil
        }
    }

    private mutating func scrollTextPage(for key: KeyPress) {
        let distance: Int
        switch key {
        case .down, .character("j"), .enter: distance = 1
        case .up, .character("k"): distance = -1
        case .pageDown, .character(" "): distance = height
        case .pageUp: distance = -height
        case .home, .character("g"): distance = -layer.scroll
        default: return
        }
        layer.scroll = max(0, layer.scroll + distance)
    }

    // MARK: Actions

    private mutating func requestAction(for key: KeyPress) {
        let targets = layer.list.actionTargets
        switch (layer.page, key) {
        case (.table(.queue), .character("P")):
            guard let queue = layer.list.selected else { return showSelectionHint(objectKind: "a queue") }
            requestConfirmation(for: pausedQueues.contains(queue) ? .resumeQueue(queue) : .pauseQueue(queue))
        case (.tasks, .character("r")):
            targets.isEmpty
                ? showSelectionHint(objectKind: "a task")
                : requestConfirmation(for: .retry(Self.taskIDs(ofRows: targets)))
        case (.tasks, .character("c")):
            targets.isEmpty
                ? showSelectionHint(objectKind: "a task")
                : requestConfirmation(for: .cancel(Self.taskIDs(ofRows: targets)))
        default: break
        }
    }

    private mutating func requestRetryOrCancel(for key: KeyPress, taskID id: TaskID) -> Effect? {
        if key == .character("r") { requestConfirmation(for: .retry([id.description])) }
        if key == .character("c") { requestConfirmation(for: .cancel([id.description])) }
        return nil
    }

    private static func taskIDs(ofRows rows: [String]) -> [String] {
        Set(rows.compactMap { TaskID(row: $0) }).sorted().map(\.description)
    }

    private mutating func showSelectionHint(objectKind noun: String) {
        message = "Select \(noun) with the arrow keys first."
    }

    private mutating func requestConfirmation(for action: TopAction) {
        guard allowsWrites else {
            message = "Read-only mode. Start `top` with --write to make changes."
            return
        }
        pendingAction = action
    }
}
