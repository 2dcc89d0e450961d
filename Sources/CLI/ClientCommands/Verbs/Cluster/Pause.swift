import ArgumentParser
import Foundation

struct Pause: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Freeze a local node to simulate a hang (SIGSTOP).",
        discussion: "To pause a queue, use `apus queues pause`.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    func run() async throws {
        let node = try await LocalFaults(home: ClusterFolder()).pause(index.number)
        try output.report(
            node, "Paused \(node.name) (PID \(node.process?.pid ?? 0)). Run `\(calledAs) resume \(index)` to resume it."
        )
    }
}
