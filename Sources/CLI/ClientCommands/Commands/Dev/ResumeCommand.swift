import ArgumentParser
import Foundation

struct ResumeCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resume", abstract: "Resume a paused local node (SIGCONT).",
        discussion: "To resume a queue, use `apus queues resume`.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    func run() async throws {
        let (node, since) = try await LocalFaultInjector(home: LocalClusterDirectory()).resumeNode(number: index.number)
        let pause = since.map { " after " + formatSeconds(Date.now.timeIntervalSince($0)) } ?? ""
        try output.printNodeState(node, orMessage: "Resumed \(node.name) (PID \(node.process?.pid ?? 0))\(pause).")
    }
}
