import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Upload: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Store a file in the cluster and print its ID.")

    @Argument(help: "The file to upload, up to \(Limits.fileBytes / 1_000_000) MB, or - for standard input.")
    var file: String

    @Option(help: "The file's media type, such as image/png.")
    var type = "application/octet-stream"

    @Option(help: .duration("How long to keep the file. (default: 1d)"), transform: OptionValue.seconds)
    var ttl: Double?

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let query = queryItems([
            ("name", file == "-" ? nil : URL(filePath: file).lastPathComponent),
            ("ttl", ttl.map { String(Int($0.rounded(.up))) }),
        ])
        let content = Array(try TextFile.contents(of: file, limit: Limits.fileBytes))
        let answer = try await ClusterClient.send(
            .post, requestTarget("/api/files", query), to: try await options.cluster.client().living(), body: content,
            type: type,
            limit: .seconds(120))
        let stored = try answer.document(as: FileDocument.self)
        options.say(answer, "\(stored.id)")
    }
}

struct Download: AsyncParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Download a file from the cluster.")

    @Argument(help: "The file ID that `apus upload` printed.")
    var id: String

    @Argument(help: "The path to write to, or - for standard output.")
    var file: String

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let client = try options.cluster.client()
        let id = try await client.resolveTask(id)
        let answer = try await ClusterClient.send(
            .get, "/api/files/\(id)", to: try await client.living(), limit: .seconds(120))
        guard answer.status == 200 else { throw answer.problem }
        do {
            if file == "-" { return try rawOutput.write(contentsOf: Data(answer.body)) }
            try Data(answer.body).write(to: URL(filePath: file))
        } catch {
            throw CommandFailure("cannot write \(file): \(error.localizedDescription)")
        }
        guard options.json else { return }
        var summary = JSONFields("id", id)
        summary.add("file", file)
        summary.add("bytes", answer.body.count)
        say(json: summary.bytes)
    }
}
