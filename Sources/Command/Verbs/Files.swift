import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Upload: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Has the cluster keep a file, so that every node can read it, and prints its id.")

    @Argument(help: "Up to \(Limits.fileBytes) bytes; - is the standard input.")
    var file: String

    @Option(help: "Its media type, such as image/png.")
    var type = "application/octet-stream"

    @Option(help: "For how long it is kept: 90s, 15m, 2h. (default: a day)")
    var ttl: String?

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        var parts = URLComponents()
        parts.path = "/api/files"
        var query = file == "-" ? [] : [URLQueryItem(name: "name", value: URL(filePath: file).lastPathComponent)]
        if let ttl {
            guard let span = Duration(argument: ttl) else {
                throw ValidationError("--ttl takes a time such as 90s, 15m or 2h, got \"\(ttl)\".")
            }
            query.append(URLQueryItem(name: "ttl", value: "\(span.components.seconds)"))
        }
        if !query.isEmpty { parts.queryItems = query }
        let content = try Workflow.body(of: file)
        guard content.count <= Limits.fileBytes else {
            throw CommandFailure("\(file) has \(content.count) bytes; the cluster keeps files of \(Limits.fileBytes)")
        }
        let answer = try await ClusterClient.send(
            .post, parts.target, to: try await options.cluster.client().living(), body: content, type: type,
            limit: .seconds(120))
        let stored = try answer.document(as: FileDocument.self)
        options.say(answer, "\(stored.id)")
    }
}

struct Download: AsyncParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Gets a file that the cluster keeps.")

    @Argument(help: "The file's id.")
    var id: String

    @Argument(help: "Where it is written; - is the standard output.")
    var file: String

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let answer = try await ClusterClient.send(
            .get, "/api/files/\(try taskID(id))", to: try await client.client().living(), limit: .seconds(120))
        guard answer.status == 200 else { throw answer.problem }
        do {
            if file == "-" { return try rawOutput.write(contentsOf: Data(answer.body)) }
            try Data(answer.body).write(to: URL(filePath: file))
        } catch {
            throw CommandFailure("\(file) cannot be written: \(error.localizedDescription)")
        }
    }
}
