import ApusPrimitives

/// What rows are sorted and chosen by.
struct TopOrder: Equatable {
    var sorting: TopState.Sorting
    var filter: String
}

/// Where a user of `top` is, and what a key does there. It asks nobody and draws nothing.
struct TopState {
    enum Page: Equatable {
        case table(TopGrouping)
        case tasks(TopScope)
        case task(TaskID)
        case keys
    }

    struct Sorting: Equatable {
        var column: Int
        var isReversed = false
    }

    /// One page on top of another: going back finds the one below as it was.
    struct Layer {
        var page: Page
        var list = TopList()
        /// Nil: as the table is made.
        var sorting: Sorting?
        var filter = ""
        /// Of a page of text.
        var scroll = 0
        /// What the rows were sorted and chosen by when they were drawn last.
        var drawn: TopOrder?
    }

    /// What has to be done for a key.
    enum Command: Equatable {
        case quit
        /// Another page is seen, which needs its data.
        case load
        case act(TopAction)
    }

    let mayWrite: Bool
    private(set) var layers: [Layer]
    /// The text of a filter is being typed.
    private(set) var isTyping = false
    private(set) var isPaused = false
    /// Waits for a yes.
    private(set) var question: TopAction?
    /// What an action has led to.
    var message: String?
    /// Rows or lines that are seen below the titles: known once something was drawn.
    var height = 10
    /// The table that was drawn last: what a key needs to know of it.
    var columns = 1
    var standardOrder = 0
    /// Of the queue table.
    var pausedQueues: Set<String> = []

    init(_ grouping: TopGrouping = .type, mayWrite: Bool = false) {
        self.mayWrite = mayWrite
        layers = [Layer(page: .table(grouping))]
    }

    var layer: Layer {
        get { layers[layers.count - 1] }
        set { layers[layers.count - 1] = newValue }
    }

    var sorting: Sorting { layer.sorting ?? Sorting(column: standardOrder) }

    // MARK: Keys

    mutating func press(_ key: Key) -> Command? {
        message = nil
        if let action = question {
            question = nil
            return key == .character("y") || key == .character("Y") ? .act(action) : nil
        }
        if isTyping {
            type(key)
            return nil
        }
        switch key {
        case .character("q"), .escape,
            .left where layers.count > 1:
            return back(key)
        case .character("1"), .character("t"): return go(to: .table(.type))
        case .character("2"), .character("u"): return go(to: .table(.queue))
        case .character("3"), .character("n"): return go(to: .table(.node))
        case .character("4"), .character("f"): return go(to: .tasks(.failed))
        case .tab: return go(to: next)
        case .character("?"), .character("h"): return open(.keys)
        case .character("p"): isPaused.toggle()
        default:
            switch layer.page {
            case .keys, .task: scroll(key)
            case .table, .tasks: return pressInList(key)
            }
            if case .task(let id) = layer.page { return pressAtTask(key, id) }
        }
        return nil
    }

    private var next: Page {
        switch layers[0].page {
        case .table(.type): .table(.queue)
        case .table(.queue): .table(.node)
        case .table(.node): .tasks(.failed)
        default: .table(.type)
        }
    }

    private mutating func go(to page: Page) -> Command? {
        guard layers.count > 1 || layer.page != page else { return nil }
        layers = [Layer(page: page)]
        return .load
    }

    private mutating func open(_ page: Page) -> Command? {
        guard layer.page != page else { return nil }
        layers.append(Layer(page: page))
        return .load
    }

    /// One thing less: the filter, the marks, the selection, the page.
    private mutating func back(_ key: Key) -> Command? {
        if key == .escape {
            if !layer.filter.isEmpty {
                layer.filter = ""
                return nil
            }
            if !layer.list.marked.isEmpty {
                layer.list.unmark()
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

    private mutating func type(_ key: Key) {
        switch key {
        case .character(let character): layer.filter.append(character)
        case .backspace: if !layer.filter.isEmpty { layer.filter.removeLast() }
        case .enter: isTyping = false
        case .escape:
            layer.filter = ""
            isTyping = false
        default: isTyping = false
        }
    }

    private mutating func pressInList(_ key: Key) -> Command? {
        switch key {
        case .down, .character("j"): layer.list.move(by: 1, height: height)
        case .up, .character("k"): layer.list.move(by: -1, height: height)
        case .pageDown: layer.list.move(by: height, height: height)
        case .pageUp: layer.list.move(by: -height, height: height)
        case .home, .character("g"): layer.list.move(by: -.max / 2, height: height)
        case .end, .character("G"): layer.list.move(by: .max / 2, height: height)
        case .character(" "): layer.list.mark(height: height)
        case .character("/"): isTyping = true
        case .character("F"): layer.list.isFollowing.toggle()
        case .character("<"): sort(by: -1)
        case .character(">"): sort(by: 1)
        case .character("I"): layer.sorting = Sorting(column: sorting.column, isReversed: !sorting.isReversed)
        case .enter, .right: return openSelected()
        case .character("P"), .character("r"), .character("c"): change(key)
        default: break
        }
        return nil
    }

    private mutating func sort(by steps: Int) {
        layer.sorting = Sorting(column: (sorting.column + steps + columns) % columns)
    }

    private mutating func openSelected() -> Command? {
        guard let name = layer.list.selected else {
            layer.list.move(by: 1, height: height)
            return nil
        }
        switch layer.page {
        case .table(.type): return open(.tasks(.type(name)))
        case .table(.queue): return open(.tasks(.queue(name)))
        case .table(.node): return open(.tasks(.node(name)))
        case .tasks: return TaskID(row: name).flatMap { open(.task($0)) }
        case .task, .keys: return nil
        }
    }

    private mutating func scroll(_ key: Key) {
        let steps: Int
        switch key {
        case .down, .character("j"), .enter: steps = 1
        case .up, .character("k"): steps = -1
        case .pageDown, .character(" "): steps = height
        case .pageUp: steps = -height
        case .home, .character("g"): steps = -layer.scroll
        default: return
        }
        layer.scroll = max(0, layer.scroll + steps)
    }

    // MARK: Changes

    private mutating func change(_ key: Key) {
        let chosen = layer.list.chosen
        switch (layer.page, key) {
        case (.table(.queue), .character("P")):
            guard let queue = layer.list.selected else { return choose("a queue") }
            ask(pausedQueues.contains(queue) ? .resumeQueue(queue) : .pauseQueue(queue))
        case (.tasks, .character("r")): chosen.isEmpty ? choose("a task") : ask(.retry(Self.ids(chosen)))
        case (.tasks, .character("c")): chosen.isEmpty ? choose("a task") : ask(.cancel(Self.ids(chosen)))
        default: break
        }
    }

    private mutating func pressAtTask(_ key: Key, _ id: TaskID) -> Command? {
        if key == .character("r") { ask(.retry([id.description])) }
        if key == .character("c") { ask(.cancel([id.description])) }
        return nil
    }

    private static func ids(_ rows: [String]) -> [String] {
        Set(rows.compactMap { TaskID(row: $0) }).sorted().map(\.description)
    }

    private mutating func choose(_ what: String) { message = "Select \(what) with the arrow keys first." }

    private mutating func ask(_ action: TopAction) {
        guard mayWrite else {
            message = "Read-only mode. Start `top` with --write to make changes."
            return
        }
        question = action
    }
}
