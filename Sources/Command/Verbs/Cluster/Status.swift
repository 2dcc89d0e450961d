import ApusAPIModel
import ApusAPIReports
import ArgumentParser
import Foundation

struct Status: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Shows the cluster as a living node sees it, within a second.",
        discussion: "Exit code: 0 healthy, 1 degraded, 2 no node answers.")

    @Flag(help: "Shows it anew every second and whenever something happens, with what has happened last.")
    var watch = false

    @Flag(help: "Prints the answer of `GET /api/cluster` as it is.")
    var json = false

    @Flag(help: "All columns, however wide.")
    var wide = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        guard watch else {
            let code = try await show()
            if code != 0 { throw ExitCode(code) }
            return
        }
        if Terminal.output.isInteractive && !json { return try await StatusWatch(options: client, isWide: wide).run() }
        while !isOutputClosed() {
            try await show()
            if !json { say("") }
            try await Task.sleep(for: .seconds(1))
        }
    }

    @discardableResult
    private func show() async throws -> Int32 {
        let local = client.isLocal ? try ClusterFolder().require() : nil
        let nodes = try client.client()
        if json {
            guard let answer = try await Self.answer(nodes) else { throw Self.unreachable(nodes) }
            say(json: answer.body)
            let document = try answer.document(as: ClusterDocument.self)
            return StatusReport(cluster: document, local: local).exitCode
        }
        let report = try await Self.report(nodes, local: local)
        say(report.lines(isWide: wide, terminal: .output))
        return report.exitCode
    }

    /// After `up`.
    static func printOnce(_ client: ClusterClient, local: ClusterState) async throws {
        let report = try await report(client, local: local)
        say(report.lines(isWide: false, terminal: .output))
    }

    private static func report(_ client: ClusterClient, local: ClusterState?) async throws -> StatusReport {
        // Dropped: the report lacks only the name of a queue.
        async let queues = try? client.first("/api/queues") { $0.status == 200 }.document(as: QueuesDocument.self)
        // Dropped: an earlier version has no such route, and a token may not allow it.
        async let troubles = try? client.first("/api/troubles") { _ in true }.document(as: TroublesDocument.self)
        let cluster = try await document(client)
        return StatusReport(
            cluster: cluster, queues: await queues, troubles: await troubles?.troubles ?? [], local: local)
    }

    static func document(_ client: ClusterClient) async throws -> ClusterDocument? {
        try await answer(client)?.document(as: ClusterDocument.self)
    }

    /// Nil if nobody answers.
    private static func answer(_ client: ClusterClient) async throws -> ClusterClient.Answer? {
        do {
            return try await client.first("/api/cluster") { $0.status == 200 }
        } catch let failure as CommandFailure where failure.code == 2 && !failure.isOfTLS {
            return nil
        }
    }

    private static func unreachable(_ client: ClusterClient) -> CommandFailure {
        CommandFailure("no node answers; asked: \(client.nodes.joined(separator: ", "))", code: 2)
    }
}
