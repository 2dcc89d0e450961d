import ArgumentParser
import Foundation

struct Top: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Shows what the cluster works at, live: by type of task, queue or node.",
        discussion: "`?` lists the keys. It changes nothing unless it is called with --write.")

    @Option(help: "type, queue or node. (default: type)")
    var by: TopGrouping?

    @Flag(help: "Prints one table, and ends: for scripts.")
    var once = false

    @Flag(help: "Lets you pause queues, and retry or cancel tasks.")
    var write = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let client = try self.client.watchClient()
        if once || !Terminal.output.isInteractive { return try await printOnce(client) }
        var run = TopRun(client: client, state: TopState(by ?? .type, mayWrite: write))
        try await run.run()
    }

    private func printOnce(_ client: WatchClient) async throws {
        var history = TopHistory()
        history.add(try await TopMoment.fetch(client, at: 0))
        if by == .node {
            // What nodes do in a second is the difference of two counts.
            try await Task.sleep(for: .seconds(1))
            history.add(try await TopMoment.fetch(client, at: 1))
        }
        say(TopTable(history, by: by ?? .type).plain.lines(width: nil, terminal: .output))
    }
}

extension TopGrouping: ExpressibleByArgument {}
