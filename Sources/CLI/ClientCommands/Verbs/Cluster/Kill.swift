import ArgumentParser
import Foundation

struct Kill: AsyncParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Kill a local node to simulate a crash (SIGKILL).")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    func run() async throws {
        let node = try await LocalFaults(home: ClusterFolder()).kill(index.number).node
        try output.report(
            node, "Killed \(node.name) (PID \(node.process?.pid ?? 0)). Run `\(calledAs) restart \(index)` to start it."
        )
    }
}
