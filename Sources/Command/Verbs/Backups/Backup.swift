import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation
import HTTPTypes

struct Backup: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Writes settings, keys, tasks and workflows of a living cluster to a file.",
        discussion: "The file has all payloads and results, and no tokens. `restore` takes it into any cluster.")

    @Argument(
        help: "Only its owner can read it, and it gets this name when it is whole. (default: the standard output)")
    var file: String?

    @Flag(help: "Only the settings, for `apply`.")
    var onlySettings = false

    @Option(
        help: "At most so many lines per second, to leave the processors to the cluster's work. (default: no limit)")
    var rate: Int?

    @OptionGroup var client: ClientOptions

    func validate() throws {
        guard rate.map({ $0 > 0 }) ?? true else { throw ValidationError("--rate must be 1 or more") }
    }

    func run() async throws {
        var nodes = PatientClient(try client.client())
        let end = try await BackupDestination.write(to: file ?? "-") { try await copy(from: &nodes, to: $0) }
        let missing = end.missingResults ?? 0
        sayToStandardError(
            "backed up \(end.tasks ?? 0) tasks, \(end.workflows ?? 0) workflows, \(end.keys ?? 0) keys and "
                + "\(end.settings ?? 0) settings"
                + (missing > 0 ? "; \(missing) large results are lost, or too large for a line" : ""))
    }

    private func copy(from nodes: inout PatientClient, to output: FileHandle) async throws -> BackupFile.LastLine {
        var path = "/api/export" + (onlySettings ? "?only_settings=true" : "")
        while true {
            let began = ContinuousClock.now
            let page = try await nodes.ask(.get, path).body
            guard let last = BackupFile.LastLine(of: page[...]), last.after != nil || last.kind == "end" else {
                throw CommandFailure("the answer to \(path.prefix { $0 != "?" }) is no page of a backup")
            }
            do {
                try output.write(contentsOf: page)
            } catch {
                throw CommandFailure("the backup cannot be written: \(error.localizedDescription)")
            }
            guard let after = last.after else { return last }
            path = "/api/export?after=\(after)"
            if let rate { try await Task.sleep(until: began + .seconds(BackupText.lineCount(of: page)) / rate) }
        }
    }
}

/// Sends requests that may be repeated, to one node after the other, until the cluster has got over a takeover.
struct PatientClient {
    private let cluster: ClusterClient
    private var node: String?

    init(_ cluster: ClusterClient) { self.cluster = cluster }

    /// - Returns: a good answer.
    mutating func ask(
        _ method: HTTPRequest.Method, _ path: String, body: [UInt8]? = nil
    ) async throws -> ClusterClient.Answer {
        // A cluster that is not there at all is told at once.
        if node == nil { node = try await cluster.living() }
        let deadline = ContinuousClock.now + Limits.pagePatience
        var isRepeated = false
        while true {
            var failure: CommandFailure
            var isPassing = true
            do {
                if isRepeated { node = try await cluster.living() }
                let answer = try await ClusterClient.send(method, path, to: node ?? "", body: body, limit: .seconds(30))
                if answer.status == 200 { return answer }
                failure = answer.problem
                isPassing = answer.status == 429 || answer.status > 500
            } catch let silence as CommandFailure {
                failure = silence
            }
            guard isPassing, ContinuousClock.now < deadline else { throw failure }
            isRepeated = true
            try await Task.sleep(for: .milliseconds(250))
        }
    }
}
