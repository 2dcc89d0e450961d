import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

/// Rendering and key handling of `apus top`, tested without a terminal.
@Suite struct TopTests {
    private func data(_ cluster: SampleCluster = SampleCluster(), at times: [Double] = [0]) throws -> TopData {
        var data = TopData()
        for time in times { data.history.add(try cluster.sample(at: time)) }
        data.now = times.last ?? 0
        data.date = Double(try #require(try cluster.document().members.first).since.milliseconds) / 1000 + 4
        return data
    }

    private func lines(
        _ data: TopData, _ state: inout TopState, columns: Int = 80, rows: Int = 24, isColored: Bool = false
    ) -> [String] {
        let terminal = Terminal(usesColor: isColored, isInteractive: true, columns: columns, rows: rows)
        var screen = TopScreen(data: data, terminal: terminal)
        return screen.renderLines(updating: &state)
    }

    private func rowNames(_ lines: [String]) -> [String] {
        lines.dropFirst(5).dropLast().compactMap { $0.dropFirst(2).split(separator: " ").first.map(String.init) }
    }

    @Test(arguments: [80, 140, 50, 20], [24, 8, 60]) func everyPageFillsTheScreenAndFits(columns: Int, rows: Int) throws
    {
        var cluster = SampleCluster()
        cluster.nodes[1].state = "dead"
        cluster.nodes += (4..<40).map { .init(name: "a-node-with-a-long-name-\($0)", slots: 64) }
        let data = try data(cluster)
        for key in ["1", "2", "3", "4", "?"] as [Character] {
            for isColored in [false, true] {
                var state = TopState()
                _ = state.handleKey(.character(key))
                let lines = lines(data, &state, columns: columns, rows: rows, isColored: isColored)
                #expect(lines.count == rows)
                for line in lines { #expect(ScreenText.displayWidth(of: line) < columns, "\(line)") }
                #expect(isColored || !lines.joined().contains("\u{1B}"))
            }
        }
    }

    @Test func typesAreSortedByShareOfSlotTime() throws {
        var state = TopState()
        let lines = lines(try data(), &state)
        #expect(lines[0] == "shop  healthy  3/3 nodes  8/12 slots  max wait 1.8s (mail)")
        #expect(lines[1] == "node-1 ■■□□  node-2 ■■□□  node-3 ■■□□  ")
        #expect(lines[2].hasPrefix("[1:types]  2:queues   3:nodes   4:failed"))
        #expect(lines[4].contains("TYPE") && lines[4].contains("SLOT TIME▾") && lines[4].hasSuffix(" FAILED"))
        #expect(rowNames(lines) == ["resize-photo", "email", "report"], "an unused task type is omitted")
        #expect(lines[5].hasPrefix("  resize-photo"))
        #expect(lines[5].contains(" 8.1      5  ████") && lines[5].hasSuffix(" 0.3s      0.9s     0.0%"))
        #expect(lines[7].contains("12ms        5m"))
    }

    /// Sampling running slots alone would miss short attempts.
    @Test func loadIncludesFinishedAndRunningAttempts() throws {
        #expect(try data().history.busySlotsByType == ["resize-photo": 5, "email": 3, "report": 2, "idle": 0])
    }

    @Test func displayedTasksAreNotReplacedByNewerTasks() throws {
        let slot = try #require(data().history.last?.workers.nodes[0].slots.first)
        let old = try #require(TopTask(slot, at: "node-1"))
        var (other, done) = (old, old)
        other.id = TaskID(high: 1, low: 2)
        done.status = "completed"
        #expect([old].updatedInPlace(with: [other, done]) == [done])
        #expect([old].updatedInPlace(with: [other]).map(\.status) == ["?"])
        #expect([done].updatedInPlace(with: []) == [done])
    }

    /// This happens when a stuck attempt is still running after its retry has started.
    @Test func taskRunningInTwoSlotsHasTwoRows() throws {
        var data = try data()
        let slot = try #require(data.history.last?.workers.nodes[0].slots.first)
        var other = slot
        other.slot += 1
        data.tasks = [try #require(TopTask(slot, at: "node-1")), try #require(TopTask(other, at: "node-1"))]
        var state = TopState(.node)
        _ = lines(data, &state)
        _ = state.handleKey(.enter)
        _ = state.handleKey(.enter)
        let type = try #require(slot.taskType).prefix(10)
        let lines = lines(data, &state)
        #expect(lines[5].contains(type) && lines[6].contains(type), "\(lines)")
        #expect(data.tasks?.updatedInPlace(with: data.tasks ?? []) == data.tasks)
        let id = try #require(slot.taskID)
        #expect(data.tasks?.compactMap { TaskID(row: $0.row) } == [id, id])
    }

    @Test func errorColumnUsesRemainingWidth() throws {
        var data = try data()
        let slot = try #require(data.history.last?.workers.nodes[0].slots.first)
        var task = try #require(TopTask(slot, at: "node-1"))
        task.error = "SMTPError: there is no such recipient"
        data.tasks = [task]
        var state = TopState()
        _ = state.handleKey(.character("4"))
        #expect(lines(data, &state)[5].contains("there is no such"))
        #expect(lines(data, &state, columns: 140)[5].hasSuffix("  SMTPError: there is no such recipient"))
        #expect(TopScreen.helpLines(allowsWrites: true).allSatisfy { ScreenText.displayWidth(of: $0) < 80 })
    }

    @Test func queuesAreSortedByLongestWaitAndNodesByName() throws {
        var state = TopState(.queue)
        let queues = lines(try data(), &state)
        #expect(rowNames(queues) == ["mail", "images", "reports"])
        #expect(queues[7].contains("paused"))
        #expect(state.handleKey(.character("n")) == .load)
        var cluster = SampleCluster()
        cluster.nodes[1].state = "dead"
        cluster.nodes[1].since = 0
        var data = try data(cluster)
        cluster.nodes[0].completed = 300
        data.history.add(try cluster.sample(at: 4))
        let nodes = lines(data, &state)
        #expect(nodes[1].hasPrefix("node-2 dead 4s  node-1"), "lost nodes are listed first")
        #expect(rowNames(nodes) == ["node-1", "node-2", "node-3"])
        #expect(nodes[5].contains("■■□□") && nodes[5].contains("2/4    25.0"))
        #expect(nodes[6].contains("dead") && !nodes[6].contains("0"), "the node's activity is unknown")
    }

    @Test func jsonHasNumbersInPlaceOfFormattedText() throws {
        let history = try data().history
        let types = TopDocument(history, by: .type).rows
        #expect(types.map { $0["name"] } == [.text("resize-photo"), .text("email"), .text("report")])
        #expect(types[2]["p95_wait_seconds"] == .number(0.012) && types[0]["slot_time_share"] == .number(0.5))
        let paused = try #require(TopDocument(history, by: .queue).rows.last)
        #expect(paused["paused"] == .flag(true) && paused["longest_wait_seconds"] == .number(900))
        let node = try #require(TopDocument(history, by: .node).rows.first)
        #expect(node["state"] == .text("alive") && node["finished_per_second"] == .null)
    }

    @Test func theSelectionStaysOnItsRow() throws {
        var list = TopList()
        list.updateRows(["a", "b", "c"], at: 0, forceReorder: true)
        list.moveSelection(by: 1, visibleRowCount: 10)
        list.moveSelection(by: 1, visibleRowCount: 10)
        #expect(list.selected == "b")
        list.updateRows(["c", "b", "d", "a"], at: 9)
        #expect(list.order == ["a", "b", "c", "d"], "nothing moves while a row is selected")
        list.isFollowing = true
        list.updateRows(["c", "d", "a", "b"], at: 10)
        #expect(list.order == ["c", "d", "a", "b"] && list.selected == "b")
        list.updateRows(["b", "c", "d", "a"], at: 11)
        #expect(list.order.first == "c", "at most once in 2 s")
        list.updateRows(["c"], at: 20)
        #expect(list.selected == nil && list.order == ["c"])
    }

    @Test func aLongListScrollsWithTheSelection() {
        var list = TopList()
        list.updateRows((0..<100).map(String.init), at: 0, forceReorder: true)
        list.moveSelection(by: 12, visibleRowCount: 10)
        #expect(Array(list.visibleRowNames(maxCount: 10)) == (2..<12).map { "\($0)" })
        list.moveSelection(by: .max / 2, visibleRowCount: 10)
        #expect(list.selected == "99" && list.visibleRowNames(maxCount: 10).first == "90")
        list.moveSelection(by: -.max / 2, visibleRowCount: 10)
        #expect(list.selected == "0" && list.firstVisibleIndex == 0)
        list.toggleMarkOnSelectedRow(visibleRowCount: 10)
        list.toggleMarkOnSelectedRow(visibleRowCount: 10)
        #expect(list.actionTargets == ["0", "1"] && list.selected == "2")
    }

    @Test func columnsAreSortedAndRowsFiltered() throws {
        var state = TopState()
        let data = try data()
        _ = lines(data, &state)
        for _ in 0..<3 { _ = state.handleKey(.character("<")) }
        #expect(rowNames(lines(data, &state)) == ["email", "report", "resize-photo"])
        _ = state.handleKey(.character("I"))
        #expect(rowNames(lines(data, &state)) == ["resize-photo", "report", "email"])
        _ = state.handleKey(.character("/"))
        for letter in "REP?" { _ = state.handleKey(.character(letter)) }
        _ = state.handleKey(.backspace)
        #expect(lines(data, &state).last?.hasPrefix("/REP") == true)
        _ = state.handleKey(.enter)
        #expect(rowNames(lines(data, &state)) == ["report"])
        #expect(state.handleKey(.escape) == nil)
        #expect(rowNames(lines(data, &state)).count == 3)
        #expect(state.handleKey(.character("q")) == .quit)
    }

    @Test func enterOpensTasksOfRowAndQuitReturns() throws {
        var state = TopState()
        let data = try data()
        _ = lines(data, &state)
        _ = state.handleKey(.down)
        #expect(lines(data, &state)[5].hasPrefix(" ›resize-photo"))
        #expect(state.handleKey(.enter) == .load)
        #expect(state.layer.page == .tasks(.type("resize-photo")))
        var more = data
        more.tasks = try #require(data.history.last).workers.nodes[0].slots.compactMap { TopTask($0, at: "node-1") }
        let tasks = lines(more, &state)
        #expect(tasks[2].hasSuffix("› tasks of type resize-photo"))
        #expect(tasks[5].contains("email") && tasks[5].contains("running") && tasks[5].contains("456789ab"))
        _ = state.handleKey(.down)
        #expect(state.handleKey(.enter) == .load)
        #expect(lines(more, &state)[2].hasSuffix("› task"))
        #expect(state.handleKey(.character("q")) == .load && state.handleKey(.character("q")) == .load)
        #expect(state.layer.list.selected == "resize-photo", "the previous state is restored")
    }

    @Test func nodePageShowsOwnerOfEachTask() throws {
        var state = TopState(.node)
        var data = try data()
        _ = lines(data, &state)
        _ = state.handleKey(.down)
        #expect(state.handleKey(.enter) == .load && state.layer.page == .tasks(.node("node-1")))
        data.tasks = try #require(data.history.last).workers.nodes[0].slots.compactMap { TopTask($0, at: "node-3") }
        let tasks = lines(data, &state)
        #expect(tasks[4].contains("OWNER") && tasks[5].contains(" node-1 ") && tasks[5].contains(" node-3 "))
    }

    @Test func actionsRequireWriteFlagAndConfirmation() throws {
        let data = try data()
        var reader = TopState(.queue)
        var writer = TopState(.queue, allowsWrites: true)
        for _ in 0..<2 {
            _ = lines(data, &reader)
            _ = lines(data, &writer)
            _ = reader.handleKey(.down)
            _ = writer.handleKey(.down)
        }
        #expect(reader.handleKey(.character("P")) == nil && reader.pendingAction == nil)
        #expect(lines(data, &reader).last?.contains("--write") == true)
        #expect(writer.handleKey(.character("P")) == nil)
        #expect(lines(data, &writer).last?.hasPrefix("Pause queue images? [y/N]") == true)
        #expect(writer.handleKey(.character("n")) == nil && writer.pendingAction == nil)
        _ = writer.handleKey(.down)
        _ = writer.handleKey(.character("P"))
        #expect(writer.handleKey(.character("y")) == .perform(.resumeQueue("reports")))
    }

    @Test func staleDataIsDimmedAndShowsItsAge() throws {
        var state = TopState()
        var data = try data()
        data.now = 7
        data.problem = "no node answers"
        let lines = lines(data, &state, isColored: true).map { renderForTerminal($0) }
        #expect(lines[0].contains("\u{1B}[31mupdated 7.0s ago"))
        #expect(lines[5].hasPrefix("\u{1B}[90m"))
        #expect(lines.last?.contains("no node answers") == true)
    }
}
