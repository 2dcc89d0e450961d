import ApusAPIReports
import ApusPrimitives
import ApusService
import ArgumentParser

struct LogLevelCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "log-level", abstract: "Change the log level of a running node.",
        discussion: "Example: apus log-level node-2 debug --for 5m")

    @Argument(help: "Node name. In the local cluster, 2 is short for node-2.")
    var name: String

    @Argument(help: "The log level: trace, debug, info, notice, warning, error or critical.")
    var level: String

    @Option(
        name: .customLong("for"),
        help: ArgumentHelp("Revert to the previous level after this duration, such as 5m.", valueName: "duration"))
    var time: String?

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let node = try escapedPathSegment(options.cluster.nodeName(fromArgument: name), objectKind: "node")
        let (document, response) = try await options.cluster.makeClient().request(
            .put, "/api/nodes/\(node)/log-level", body: try requestBody(),
            as: LogLevelDocument.self)
        options.printResponse(response, orMessage: Self.confirmationMessage(document))
    }

    /// Builds the request body. The server validates the level, and lists the valid levels in its error.
    func requestBody() throws -> [UInt8] {
        var fields = ["level": JSONValue.string(level)]
        if let time {
            guard let duration = Duration(argument: time) else {
                throw ValidationError("--for: invalid value `\(time)`; expected a duration such as 30s, 5m or 2h")
            }
            fields["for"] = .number(duration.secondsValue)
        }
        return JSONWriter.encodedBytes(of: JSONValue.object(fields))
    }

    static func confirmationMessage(_ document: LogLevelDocument) -> String {
        "Log level of \(document.node) set to \(document.level)"
            + (document.duration.map { " for \(formatSeconds($0))." } ?? ".")
    }
}
