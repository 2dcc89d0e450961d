import ArgumentParser
import Foundation

struct PauseCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Freeze a local node to simulate a hang (SIGSTOP).",
        discussion: "To pause a queue, use `apus queues pause`.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    func run() async throws {
        let node = try await LocalFaultInjector(home: LocalClusterDirectory()).pauseNode(number: index.number)
        try output.printNodeState(
            node,
            orMessage:
                "Paused \(node.name) (PID \(node.process?.pid ?? 0)). Run `\(programName) resume \(index)` to resume it."
        )
    }
}
