import ApusPrimitives
import Dispatch
import Foundation
import Synchronization

/// The event loop of an interactive `top`. It processes key presses and cluster data one at a time, and redraws after
/// each.
struct TopSession {
    let client: WatchClient
    var state: TopState

    private enum Input: Sendable {
        case keys([KeyPress])
        case resized
        case sample(TopSample, at: Double)
        case tasks([TopTask], TopState.Page)
        case details([String], TopState.Page)
        case problem(String)
        case message(String)
        /// Triggers a redraw, because displayed ages grow even when no data arrives.
        case tick
        case hungUp
    }

    /// The page that the fetch loop should load, and whether the display is frozen.
    private final class FetchTarget: Sendable {
        private let current: Mutex<(page: TopState.Page, isPaused: Bool)>
        init(_ page: TopState.Page) { current = Mutex((page, false)) }
        var value: (page: TopState.Page, isPaused: Bool) {
            get { current.withLock { $0 } }
            set { current.withLock { $0 = newValue } }
        }
    }

    private static let clock = ContinuousClock()
    private static let startTime = clock.now
    private static var now: Double { (clock.now - startTime) / .seconds(1) }

    mutating func run() async throws {
        let (inputs, input) = AsyncStream.makeStream(of: Input.self)
        let refreshTrigger = RefreshTrigger(client)
        let fetchTarget = FetchTarget(state.layer.page)
        _ = Self.now
        try AlternateScreen.open()
        defer { AlternateScreen.close() }
        let sources = Self.startInputSources(sendingTo: input)
        defer { for source in sources { source.cancel() } }
        let tasks = [
            Task { await refreshTrigger.run() },
            Task { [client] in
                await Self.runFetchLoop(
                    client: client, refreshTrigger: refreshTrigger, fetchTarget: fetchTarget, sendingTo: input)
            },
            Task { while await Task.sleepUntilElapsedOrCancelled(for: .seconds(1)) { input.yield(.tick) } },
        ]
        defer { for task in tasks { task.cancel() } }

        var data = TopData()
        /// The filter with which `data.tasks` was fetched. Nil until a task list has been loaded.
        var listedScope: TopTaskScope?
        drawScreen(&data)
        for await next in inputs {
            switch next {
            case .keys(let keys):
                for (keyIndex, key) in keys.enumerated() {
                    // Redraw between key presses that arrive in the same read. Drawing updates the state that the next
                    // key press acts on, such as the row order.
                    if keyIndex > 0 { drawScreen(&data) }
                    let page = state.layer.page
                    let effect = state.handleKey(key)
                    if state.layer.page != page {
                        data.details = nil
                        // Keep the loaded tasks when the user returns to the same list.
                        if case .tasks(let scope) = state.layer.page, scope != listedScope { data.tasks = nil }
                    }
                    fetchTarget.value = (state.layer.page, state.isPaused)
                    switch effect {
                    case .quit: return
                    case .load: refreshTrigger.requestRefresh()
                    case .perform(let action):
                        state.message = "..."
                        Task { [client] in
                            input.yield(.message(await action.perform(using: client)))
                            refreshTrigger.requestRefresh()
                        }
                    case nil: break
                    }
                }
            case .resized, .tick: break
            case .sample(let sample, let time):
                guard !state.isPaused else { continue }
                data.history.add(sample)
                data.now = time
                data.problem = nil
            case .tasks(let tasks, let page):
                guard page == state.layer.page, case .tasks(let scope) = page else { continue }
                if state.isPaused, data.tasks != nil { continue }
                listedScope = scope
                let list = state.layer.list
                let isBeingRead = (list.selected != nil || !list.marked.isEmpty) && !list.isFollowing
                data.tasks = isBeingRead ? data.tasks?.updatedInPlace(with: tasks) ?? tasks : tasks
            case .details(let lines, let page): if page == state.layer.page { data.details = lines }
            case .problem(let text): data.problem = text
            case .message(let text): state.message = text
            case .hungUp: return
            }
            drawScreen(&data)
        }
    }

    private mutating func drawScreen(_ data: inout TopData) {
        data.now = Self.now
        if !state.isPaused { data.date = Date.now.timeIntervalSince1970 }
        var screen = TopScreen(data: data, terminal: Terminal(descriptor: STDOUT_FILENO))
        AlternateScreen.drawFrame(screen.renderLines(updating: &state))
    }

    /// Starts dispatch sources for keyboard input and window resizes.
    private static func startInputSources(sendingTo input: AsyncStream<Input>.Continuation)
        -> [any DispatchSourceProtocol]
    {
        let queue = DispatchQueue(label: "apus.keys")
        let keyboard = DispatchSource.makeReadSource(fileDescriptor: STDIN_FILENO, queue: queue)
        let reader = Mutex(KeyPressParser())
        keyboard.setEventHandler {
            var bytes = [UInt8](repeating: 0, count: 1024)
            let count = read(STDIN_FILENO, &bytes, bytes.count)
            if count > 0 {
                input.yield(.keys(reader.withLock { $0.parse(bytes.prefix(count)) }))
            } else if count == 0 || errno != EINTR && errno != EAGAIN {
                input.yield(.hungUp)
            }
        }
        keyboard.resume()
        let window = DispatchSource.makeSignalSource(signal: SIGWINCH, queue: queue)
        window.setEventHandler { input.yield(.resized) }
        window.resume()
        return [keyboard, window]
    }

    /// Fetches the current page and a cluster sample on every refresh.
    private static func runFetchLoop(
        client: WatchClient, refreshTrigger: RefreshTrigger, fetchTarget: FetchTarget,
        sendingTo input: AsyncStream<Input>.Continuation
    ) async {
        for await _ in refreshTrigger.refreshes {
            let (page, isPaused) = fetchTarget.value
            do {
                switch page {
                case .tasks(let scope): input.yield(.tasks(try await scope.fetchTasks(using: client), page))
                case .task(let id):
                    input.yield(.details(try await TopTaskDetails.fetchAndRenderLines(using: client, taskID: id), page))
                case .table, .help: break
                }
                if !isPaused { input.yield(.sample(try await TopSample.fetch(using: client, atSeconds: now), at: now)) }
            } catch {
                if Task.isCancelled { return }
                input.yield(.problem("\(error)"))
            }
            // Limit the request rate during a burst of cluster events.
            guard await Task.sleepUntilElapsedOrCancelled(for: .milliseconds(100)) else { return }
        }
    }
}
