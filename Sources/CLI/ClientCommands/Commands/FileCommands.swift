import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct UploadCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "upload", abstract: "Store a file in the cluster and print its ID.")

    @Argument(help: "The file to upload, up to \(Limits.fileBytes / 1_000_000) MB, or - for standard input.")
    var file: String

    @Option(help: "The file's media type, such as image/png.")
    var type = "application/octet-stream"

    @Option(
        help: .durationHelp("How long to keep the file. (default: 1d)"), transform: OptionValue.parseDurationAsSeconds)
    var ttl: Double?

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let query = queryItems([
            ("name", file == "-" ? nil : URL(filePath: file).lastPathComponent),
            ("ttl", ttl.map { String(Int($0.rounded(.up))) }),
        ])
        let content = Array(try TextFile.readContents(of: file, maxBytes: Limits.fileBytes))
        let response = try await ClusterClient.send(
            .post, requestTarget(path: "/api/files", query: query),
            to: try await options.cluster.makeClient().findReachableNodeURL(),
            body: content,
            contentType: type,
            timeout: .seconds(120))
        let stored = try response.decodeSuccessBody(as: FileDocument.self)
        options.printResponse(response, orMessage: "\(stored.id)")
    }
}

struct DownloadCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "download", abstract: "Download a file from the cluster.")

    @Argument(help: "The file ID that `apus upload` printed.")
    var id: String

    @Argument(help: "The path to write to, or - for standard output.")
    var file: String

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let client = try options.cluster.makeClient()
        let id = try await client.resolveTaskID(fullOrShort: id)
        let response = try await ClusterClient.send(
            .get, "/api/files/\(id)", to: try await client.findReachableNodeURL(), timeout: .seconds(120))
        guard response.status == 200 else { throw response.problem }
        do {
            if file == "-" { return try rawOutput.write(contentsOf: Data(response.body)) }
            try Data(response.body).write(to: URL(filePath: file))
        } catch {
            throw CommandFailure("cannot write \(file): \(error.localizedDescription)")
        }
        guard options.json else { return }
        var summary = JSONFields("id", id)
        summary.add("file", file)
        summary.add("bytes", response.body.count)
        printJSON(summary.bytes)
    }
}
