import ArgumentParser
import Foundation

struct KillCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "kill", abstract: "Kill a local node to simulate a crash (SIGKILL).")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    func run() async throws {
        let node = try await LocalFaultInjector(home: LocalClusterDirectory()).killNode(number: index.number).node
        try output.printNodeState(
            node,
            orMessage:
                "Killed \(node.name) (PID \(node.process?.pid ?? 0)). Run `\(programName) restart \(index)` to start it."
        )
    }
}
