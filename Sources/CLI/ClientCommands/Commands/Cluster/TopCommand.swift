import ArgumentParser
import Foundation

struct TopCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top", abstract: "Show live activity by task type, queue or node.",
        discussion:
            "Press ? for keyboard shortcuts and column descriptions. The view is read-only unless you pass --write.")

    @Option(help: "How to group the rows. (default: type)")
    var by: TopGrouping?

    @Flag(help: "Print the table once and exit.")
    var once = false

    @Flag(help: "Print the table once as JSON and exit.")
    var json = false

    @Flag(help: "Allow pausing queues and retrying or cancelling tasks.")
    var write = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let client = try self.client.makeWatchClient()
        if once || json || !Terminal.output.isInteractive { return try await printTableOnce(client) }
        var run = TopSession(client: client, state: TopState(by ?? .type, allowsWrites: write))
        try await run.run()
    }

    private func printTableOnce(_ client: WatchClient) async throws {
        var history = TopHistory()
        history.add(try await TopSample.fetch(using: client, atSeconds: 0))
        if by == .node {
            // Per-node rates need two samples of the counters.
            try await Task.sleep(for: .seconds(1))
            history.add(try await TopSample.fetch(using: client, atSeconds: 1))
        }
        if json { return try printJSON(encoding: TopDocument(history, by: by ?? .type)) }
        printOutput(TopTable(history, by: by ?? .type).plainTable.renderLines(width: nil, terminal: .output))
    }
}

extension TopGrouping: ExpressibleByArgument {}
