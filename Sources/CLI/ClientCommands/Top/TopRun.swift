import ApusAPIModel
import ApusPrimitives
import Dispatch
import Foundation
import Synchronization

/// `top` on a terminal: what is pressed, what the cluster says, and what is drawn, one after the other.
struct TopRun {
    let client: WatchClient
    var state: TopState

    private enum Input: Sendable {
        case keys([Key])
        case resized
        case moment(TopMoment, at: Double)
        case tasks([TopTask], TopState.Page)
        case details([String], TopState.Page)
        case problem(String)
        case message(String)
        /// Redraws: times grow also while nothing comes.
        case tick
        case hungUp
    }

    /// What is to be fetched.
    private final class Wish: Sendable {
        private let current: Mutex<(page: TopState.Page, isPaused: Bool)>
        init(_ page: TopState.Page) { current = Mutex((page, false)) }
        var value: (page: TopState.Page, isPaused: Bool) {
            get { current.withLock { $0 } }
            set { current.withLock { $0 = newValue } }
        }
    }

    private static let clock = ContinuousClock()
    private static let beginning = clock.now
    private static var now: Double { (clock.now - beginning) / .seconds(1) }

    mutating func run() async throws {
        let (inputs, input) = AsyncStream.makeStream(of: Input.self)
        let news = News(client)
        let wish = Wish(state.layer.page)
        _ = Self.now
        try AlternateScreen.open()
        defer { AlternateScreen.close() }
        let sources = Self.listen(input)
        defer { for source in sources { source.cancel() } }
        let tasks = [
            Task { await news.run() }, Task { [client] in await Self.fetch(client, news, wish, input) },
            Task { while await Task.pause(for: .seconds(1)) { input.yield(.tick) } },
        ]
        defer { for task in tasks { task.cancel() } }

        var data = TopData()
        /// Whose tasks are there.
        var listed: TopScope?
        draw(&data)
        for await next in inputs {
            switch next {
            case .keys(let keys):
                for (place, key) in keys.enumerated() {
                    // A key is for what is seen, also if it comes together with the one before.
                    if place > 0 { draw(&data) }
                    let page = state.layer.page
                    let command = state.press(key)
                    if state.layer.page != page {
                        data.details = nil
                        // Who comes back to a list finds it as it was.
                        if case .tasks(let scope) = state.layer.page, scope != listed { data.tasks = nil }
                    }
                    wish.value = (state.layer.page, state.isPaused)
                    switch command {
                    case .quit: return
                    case .load: news.hurry()
                    case .act(let action):
                        state.message = "..."
                        Task { [client] in
                            input.yield(.message(await action.carryOut(client)))
                            news.hurry()
                        }
                    case nil: break
                    }
                }
            case .resized, .tick: break
            case .moment(let moment, let time):
                guard !state.isPaused else { continue }
                data.history.add(moment)
                data.now = time
                data.problem = nil
            case .tasks(let tasks, let page):
                guard page == state.layer.page, case .tasks(let scope) = page else { continue }
                if state.isPaused, data.tasks != nil { continue }
                listed = scope
                let list = state.layer.list
                let isRead = (list.selected != nil || !list.marked.isEmpty) && !list.isFollowing
                data.tasks = isRead ? data.tasks?.kept(with: tasks) ?? tasks : tasks
            case .details(let lines, let page): if page == state.layer.page { data.details = lines }
            case .problem(let text): data.problem = text
            case .message(let text): state.message = text
            case .hungUp: return
            }
            draw(&data)
        }
    }

    private mutating func draw(_ data: inout TopData) {
        data.now = Self.now
        if !state.isPaused { data.date = Date.now.timeIntervalSince1970 }
        var screen = TopScreen(data: data, terminal: Terminal(descriptor: STDOUT_FILENO))
        AlternateScreen.show(screen.lines(&state))
    }

    /// To the keyboard and to the size of the window.
    private static func listen(_ input: AsyncStream<Input>.Continuation) -> [any DispatchSourceProtocol] {
        let queue = DispatchQueue(label: "apus.keys")
        let keyboard = DispatchSource.makeReadSource(fileDescriptor: STDIN_FILENO, queue: queue)
        let reader = Mutex(KeyReader())
        keyboard.setEventHandler {
            var bytes = [UInt8](repeating: 0, count: 1024)
            let count = read(STDIN_FILENO, &bytes, bytes.count)
            if count > 0 {
                input.yield(.keys(reader.withLock { $0.take(bytes.prefix(count)) }))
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

    /// Whenever there is news: the cluster, and the page that is seen.
    private static func fetch(
        _ client: WatchClient, _ news: News, _ wish: Wish, _ input: AsyncStream<Input>.Continuation
    ) async {
        for await _ in news.moments {
            let (page, isPaused) = wish.value
            do {
                switch page {
                case .tasks(let scope): input.yield(.tasks(try await scope.fetch(client), page))
                case .task(let id): input.yield(.details(try await TopDetails.fetch(client, id), page))
                case .table, .keys: break
                }
                if !isPaused { input.yield(.moment(try await TopMoment.fetch(client, at: now), at: now)) }
            } catch {
                if Task.isCancelled { return }
                input.yield(.problem("\(error)"))
            }
            // Much may happen at once.
            guard await Task.pause(for: .milliseconds(100)) else { return }
        }
    }
}
