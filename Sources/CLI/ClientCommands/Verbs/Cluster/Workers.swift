import ApusAPIModel
import ApusAPIReports
import ArgumentParser
import Foundation

struct Workers: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "List workers, node slots and running tasks.")

    @Flag(help: "Print the response of GET /api/workers as JSON.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let (workers, answer) = try await client.client().ask(.get, "/api/workers", as: WorkersDocument.self)
        if json { return say(json: answer.body) }
        var table = Table(columns: [
            .init(title: "node"), .init(title: "slot", isRightAligned: true), .init(title: "task"),
            .init(title: "type"),
            .init(title: "queue", rank: 1), .init(title: "owner", rank: 2),
            .init(title: "elapsed", isRightAligned: true),
        ])
        let now = Date.now.timeIntervalSince1970
        for node in workers.nodes {
            for slot in node.slots where slot.isBusy {
                let seconds = slot.since.map { now - Double($0.milliseconds) / 1000 }
                table.rows.append([
                    Table.Cell(node.node), Table.Cell(slot.slot), Table.Cell(slot.taskID?.description ?? ""),
                    Table.Cell(clipped(slot.taskType ?? "", 20)), Table.Cell(clipped(slot.queue ?? "", 16)),
                    Table.Cell(slot.owner ?? ""), Table.Cell(seconds.map(age) ?? ""),
                ])
            }
        }
        say("Node slots: \(workers.busy) of \(workers.slots) busy")
        for node in workers.nodes {
            let busy = node.slots.count(where: \.isBusy)
            say("  \(node.node): " + (node.isReachable ? "\(busy) of \(node.slots.count) busy" : "unreachable"))
        }
        for table in [table, Table(workers.workers ?? [], at: now)] where !table.rows.isEmpty {
            say([""] + table.lines(width: Terminal.output.columns ?? 120, terminal: .output))
        }
    }
}
