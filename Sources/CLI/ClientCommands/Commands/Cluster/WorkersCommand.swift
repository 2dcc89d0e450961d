import ApusAPIReports
import ArgumentParser
import Foundation

struct WorkersCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "workers", abstract: "List workers, node slots and running tasks.")

    @Flag(help: "Print the response of GET /api/workers as JSON.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let (workers, response) = try await client.makeClient().request(.get, "/api/workers", as: WorkersDocument.self)
        if json { return printJSON(response.body) }
        var table = TextTable(columns: [
            .init(title: "node"), .init(title: "slot", isRightAligned: true), .init(title: "task"),
            .init(title: "type"),
            .init(title: "queue", dropPriority: 1), .init(title: "owner", dropPriority: 2),
            .init(title: "elapsed", isRightAligned: true),
        ])
        let now = Date.now.timeIntervalSince1970
        for node in workers.nodes {
            for slot in node.slots where slot.isBusy {
                let seconds = slot.since.map { now - Double($0.milliseconds) / 1000 }
                table.rows.append([
                    TextTable.Cell(node.node), TextTable.Cell(slot.slot),
                    TextTable.Cell(slot.taskID?.description ?? ""),
                    TextTable.Cell(truncateText(slot.taskType ?? "", to: 20)),
                    TextTable.Cell(truncateText(slot.queue ?? "", to: 16)),
                    TextTable.Cell(slot.owner ?? ""), TextTable.Cell(seconds.map(formatAge) ?? ""),
                ])
            }
        }
        printOutput("Node slots: \(workers.busy) of \(workers.slots) busy")
        for node in workers.nodes {
            let busy = node.slots.count(where: \.isBusy)
            printOutput("  \(node.node): " + (node.isReachable ? "\(busy) of \(node.slots.count) busy" : "unreachable"))
        }
        for table in [table, TextTable(workers.workers ?? [], at: now)] where !table.rows.isEmpty {
            printOutput([""] + table.renderLines(width: Terminal.output.columns ?? 120, terminal: .output))
        }
    }
}
