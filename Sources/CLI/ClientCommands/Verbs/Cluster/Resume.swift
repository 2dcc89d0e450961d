import ArgumentParser
import Foundation

struct Resume: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Resume a paused local node (SIGCONT).", discussion: "To resume a queue, use `apus queues resume`.")

    @Argument(help: "Node number or name: 2 or node-2.")
    var index: LocalNodeIndex

    @OptionGroup var output: LocalOutput

    func run() async throws {
        let (node, since) = try await LocalFaults(home: ClusterFolder()).resume(index.number)
        let pause = since.map { " after " + span(Date.now.timeIntervalSince($0)) } ?? ""
        try output.report(node, "Resumed \(node.name) (PID \(node.process?.pid ?? 0))\(pause).")
    }
}
