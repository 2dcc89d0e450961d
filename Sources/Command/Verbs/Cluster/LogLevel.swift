import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser

struct LogLevel: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Sets what a node logs, while it runs.",
        discussion: "Example: apus log-level node-2 debug --for 5m")

    @Argument(help: "Its name; of a cluster on this machine, the number suffices.")
    var name: String

    @Argument(help: "trace, debug, info, notice, warning, error or critical.")
    var level: String

    @Option(
        name: .customLong("for"),
        help: ArgumentHelp("Afterwards the level of before holds again: 30s, 5m, 2h.", valueName: "time"))
    var time: String?

    @OptionGroup var change: ChangeOptions

    func run() async throws {
        let local = change.cluster.isLocal ? LocalNodeIndex(argument: name).map { "node-\($0.number)" } : nil
        let (document, answer) = try await change.cluster.client().ask(
            .put, "/api/nodes/\(try pathStep(local ?? name, "node"))/log-level", body: try body(),
            as: LogLevelDocument.self)
        change.say(answer, Self.sentence(document))
    }

    /// The server judges the level, and names those that there are.
    func body() throws -> [UInt8] {
        var fields = ["level": JSONValue.string(level)]
        if let time { fields["for"] = .number(try Schedule.SetSchedule.seconds(time, "--for")) }
        return JSONWriter.bytes(of: JSONValue.object(fields))
    }

    static func sentence(_ document: LogLevelDocument) -> String {
        "\(document.node) logs from \(document.level) up" + (document.time.map { ", for \(span($0))" } ?? "")
    }
}
