import ApusPrimitives
import Foundation

/// The data that `top` displays.
struct TopData {
    var history = TopHistory()
    /// The rows of the task list page. Nil while they are loading.
    var tasks: [TopTask]?
    /// The lines of the task details page. Nil while they are loading.
    var details: [String]?
    /// The error message from the last refresh. Nil if that refresh succeeded.
    var problem: String?
    /// The current time in seconds, on the same clock as the samples.
    var now = 0.0
    /// The wall-clock time in seconds since 1970.
    var date = 0.0
}

/// Renders one full screen of `apus top`, with exactly one line per terminal row.
struct TopScreen {
    let data: TopData
    let terminal: Terminal

    private var width: Int { max(1, (terminal.columns ?? 80) - 1) }
    private var height: Int { max(8, terminal.rows ?? 24) }

    /// Data older than this is shown in gray.
    private static let staleAfterSeconds = 5.0
    /// The width of the left margin, which shows whether a row is marked for an action and whether it is selected.
    private static let gutterWidth = 2

    mutating func renderLines(updating state: inout TopState) -> [String] {
        var lines = headerLines(for: state)
        let bottom = footerLine(for: state)
        switch state.layer.page {
        case .table(let grouping):
            state.pausedQueues = Set((data.history.last?.queues ?? []).filter(\.settings.isPaused).map(\.name))
            lines += tableLines(
                TopTable(data.history, by: grouping), updating: &state, availableLines: height - lines.count - 1)
        case .tasks(let scope):
            let table = TopTable(data.tasks ?? [], of: scope, now: data.date)
            lines += self.tableLines(table, updating: &state, availableLines: height - lines.count - 1)
        case .task:
            lines += visibleTextLines(
                of: data.details ?? ["Loading..."], updating: &state, availableLines: height - lines.count - 1)
        case .help:
            lines += visibleTextLines(
                of: Self.helpLines(allowsWrites: state.allowsWrites), updating: &state,
                availableLines: height - lines.count - 1)
        }
        lines = Array(lines.prefix(height - 1))
        lines += Array(repeating: "", count: height - 1 - lines.count)
        return (lines + [bottom]).map { ScreenText.truncated($0, to: width) }
    }

    // MARK: Header and footer

    private var dataAgeSeconds: Double? { data.history.last.map { data.now - $0.at } }

    /// Returns the cluster summary, the node line, the tab line and a blank line.
    private func headerLines(for state: TopState) -> [String] {
        [clusterSummaryLine(for: state), nodeStatusLine(), tabBarLine(for: state), ""]
    }

    private func clusterSummaryLine(for state: TopState) -> String {
        guard let sample = data.history.last else { return data.problem ?? "Connecting to the cluster..." }
        let cluster = sample.cluster
        let alive = cluster.members.count { $0.state == "alive" }
        let total = cluster.members.count { $0.state != "left" }
        var parts = [
            terminal.colorize(cluster.name, .bold),
            terminal.colorize(cluster.status, cluster.isHealthy ? .green : .yellow),
        ]
        // Put the "frozen" and "updated ... ago" labels first, so that the user sees them before the outdated numbers.
        if state.isPaused { parts.append(terminal.colorize("frozen", .yellow)) }
        if let dataAgeSeconds, dataAgeSeconds > 2, !state.isPaused {
            parts.append(terminal.colorize("updated \(formatShortDuration(seconds: dataAgeSeconds)) ago", .red))
        }
        parts += ["\(alive)/\(total) nodes", "\(sample.workers.busy)/\(sample.workers.slots) slots"]
        if let rate = data.history.completionRate {
            parts.append("\(String(format: rate < 9.95 ? "%.1f" : "%.0f", rate)) tasks/s")
        }
        if let wait = LongestWait(sample.queues) {
            parts.append(
                "max wait \(formatShortDuration(seconds: wait.seconds)) (\(wait.isPaused ? "paused" : truncateText(wait.queue, to: 24)))"
            )
        }
        return parts.joined(separator: "  ")
    }

    /// Lists as many nodes as fit on one line, starting with those that are not alive.
    private func nodeStatusLine() -> String {
        let members = (data.history.last?.cluster.members ?? []).filter { $0.state != "left" }
        let sorted = members.filter { $0.state != "alive" } + members.filter { $0.state == "alive" }
        var text = ""
        for (position, member) in sorted.enumerated() {
            let (label, color) = member.displayState
            var next = member.name
            if member.state == "alive" {
                if label != "alive" { next += " " + terminal.colorize(label, color) }
                let count = "\(member.busy.map(String.init) ?? "?")/\(member.slots)"
                let shapes = member.slots <= 8 ? member.busy : nil
                let slots = shapes.map { TopTable.renderSlots(busy: $0, outOf: member.slots, width: 8) } ?? count
                next += " " + terminal.colorize(slots, .cyan)
            } else {
                let seconds = data.date - Double(member.since.milliseconds) / 1000
                next += " " + terminal.colorize("\(label) \(ApusClientCommands.formatAge(seconds: seconds))", color)
            }
            let rest = sorted.count - position
            if ScreenText.displayWidth(of: text) + ScreenText.displayWidth(of: next) + 14 > width, rest > 1 {
                return text + "and \(rest) more"
            }
            text += next + "  "
        }
        return text
    }

    private func tabBarLine(for state: TopState) -> String {
        let failed = data.history.last?.cluster.deadLetters.count ?? 0
        let tabs: [(String, TopState.Page)] = [
            ("1:types", .table(.type)), ("2:queues", .table(.queue)), ("3:nodes", .table(.node)),
            ("4:failed" + (failed > 0 ? " (\(formatCount(failed)))" : ""), .tasks(.failed)),
        ]
        var text = tabs.map { name, page in
            let isSelected = state.layers[0].page == page
            // Without colors, brackets mark the selected tab.
            return isSelected
                ? terminal.colorize(terminal.usesColor ? " \(name) " : "[\(name)]", .reversed) : " \(name) "
        }.joined(separator: " ")
        for layer in state.layers.dropFirst() {
            switch layer.page {
            case .tasks(let scope): text += " › " + escapeControlCharacters(scope.title, newlineReplacement: " ")
            case .task: text += " › task"
            case .help: text += " › help"
            case .table: break
            }
        }
        return text
    }

    private func footerLine(for state: TopState) -> String {
        if let action = state.pendingAction {
            return terminal.colorize(
                escapeControlCharacters(action.confirmationPrompt, newlineReplacement: " ") + " [y/N]", .yellow)
        }
        if state.isEditingFilter { return "/" + state.layer.filter + "▏  Enter apply  Esc clear" }
        if let message = state.message {
            return terminal.colorize(escapeControlCharacters(message, newlineReplacement: " "), .yellow)
        }
        if let problem = data.problem, data.history.last != nil {
            return terminal.colorize(escapeControlCharacters(problem, newlineReplacement: " "), .red)
        }
        var hints: [String] = []
        if !state.layer.filter.isEmpty { hints.append("filter \"\(state.layer.filter)\" (Esc clears)") }
        if state.layer.list.isFollowing { hints.append("following") }
        let quitHint = state.layers.count > 1 ? "q back" : "q quit"
        switch state.layer.page {
        case .table(.queue) where state.allowsWrites:
            hints.append("↑↓ select  Enter tasks  P pause/resume  / filter  < > sort  ? help  \(quitHint)")
        case .table:
            hints.append("↑↓ select  Enter tasks  / filter  < > sort  I reverse  p freeze  ? help  \(quitHint)")
        case .tasks:
            let changes = state.allowsWrites ? "r retry  c cancel" : "/ filter"
            hints.append("↑↓ select  Enter details  Space mark  \(changes)  ? help  \(quitHint)")
        case .task: hints.append("↑↓ scroll  \(state.allowsWrites ? "r retry  c cancel  " : "")\(quitHint)")
        case .help: hints.append("↑↓ scroll  \(quitHint)")
        }
        return terminal.colorize(hints.joined(separator: "  "), .gray)
    }

    // MARK: Page content

    /// Renders the visible rows of a table.
    ///
    /// - Parameter availableLines: The height of the table, including its header line.
    private func tableLines(_ table: TopTable, updating state: inout TopState, availableLines: Int) -> [String] {
        var table = table
        let isEmpty = table.rows.isEmpty
        table.keepRows(containing: state.layer.filter)
        state.height = availableLines - 1
        (state.columnCount, state.defaultSortColumn) = (table.columns.count, table.defaultSortColumn)
        let sorting = state.sorting
        let names = table.sortedRowNames(byColumn: sorting.column, isReversed: sorting.isReversed)
        let order = TopRowOrder(sorting: sorting, filter: state.layer.filter)
        state.layer.list.updateRows(names, at: data.now, forceReorder: order != state.layer.lastDrawnOrder)
        state.layer.lastDrawnOrder = order
        state.layer.list.scrollToSelection(visibleRowCount: state.height)
        let list = state.layer.list
        let layout = table.layout(width: max(1, width - Self.gutterWidth))
        let rows = Dictionary(table.rows.map { ($0.name, $0) }) { first, _ in first }
        let isStale = dataAgeSeconds ?? 0 > Self.staleAfterSeconds && !state.isPaused
        let plain = Terminal(usesColor: false, isInteractive: terminal.isInteractive)
        var lines = [
            "  "
                + table.headerLine(
                    layout, sortColumn: sorting.column, isReversed: sorting.isReversed, terminal: terminal)
        ]
        for name in list.visibleRowNames(maxCount: state.height) {
            guard let row = rows[name] else { continue }
            let isSelected = name == list.selected
            let gutter = (list.marked.contains(name) ? "*" : " ") + (isSelected ? "›" : " ")
            if isSelected {
                lines.append(
                    terminal.colorize(gutter + table.renderRow(row, layout: layout, terminal: plain), .reversed))
            } else if isStale {
                lines.append(terminal.colorize(gutter + table.renderRow(row, layout: layout, terminal: plain), .gray))
            } else {
                lines.append(gutter + table.renderRow(row, layout: layout, terminal: terminal))
            }
        }
        if table.rows.isEmpty, data.history.last != nil {
            lines.append(
                "  " + (isEmpty ? emptyMessage(for: state.layer.page) : "No rows match \"\(state.layer.filter)\"."))
        }
        return lines
    }

    private func emptyMessage(for page: TopState.Page) -> String {
        switch page {
        case .table: "No activity in the last minute."
        case .tasks where data.tasks == nil: "Loading..."
        case .tasks(.failed): "No failed tasks."
        default: "No tasks."
        }
    }

    private func visibleTextLines(of lines: [String], updating state: inout TopState, availableLines: Int) -> [String] {
        let lines = lines.flatMap { ScreenText.hardWrapped($0, to: width) }
        state.height = availableLines
        state.layer.scroll = min(state.layer.scroll, max(0, lines.count - availableLines))
        return Array(lines.dropFirst(state.layer.scroll).prefix(availableLines))
    }

    static func helpLines(allowsWrites: Bool) -> [String] {
        [
            "1 2 3 4     Show types, queues, nodes or failed tasks (also t u n f, Tab)",
            "↑ ↓ j k     Select a row (also PgUp, PgDn, Home, End); Esc deselects",
            "Enter →     List the row's tasks, or show a task's details and events",
            "q Esc ←     Go back; q quits from the top level",
            "< >         Change the sort column",
            "I           Reverse the sort order",
            "/           Filter rows by text; Esc clears the filter",
            "Space       Mark or unmark a row",
            "F           Follow the selected row as the table is re-sorted",
            "p           Freeze or unfreeze the display",
        ]
            + (allowsWrites
                ? [
                    "", "P           Pause or resume the selected queue",
                    "r           Retry the selected or marked tasks",
                    "c           Cancel the selected or marked tasks",
                ] : ["", "Start with --write to pause queues and to retry or cancel tasks."])
            + [
                "", "P95 WAIT    p95 wait time before a task started, over the last minute",
                "P95 RUN     p95 run time per attempt, over the last minute",
                "MAX WAIT    How long the oldest ready task has been waiting",
                "SLOT TIME   This task type's share of the total run time of all tasks",
                "IN/S OUT/S  Tasks arriving and finishing per second",
            ]
    }
}
