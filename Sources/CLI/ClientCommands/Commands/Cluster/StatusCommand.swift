import ApusAPIReports
import ArgumentParser
import Foundation

struct StatusCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show cluster health, tasks, nodes and alerts.",
        discussion: """
            Exits with 0 if the cluster is healthy, 1 if it is degraded, and 2 if no node responds. Alerts report \
            application problems, such as a task type without a worker, and do not affect the exit code.

            In the table of nodes, BUSY is the number of slots in use, READY and UNFINISHED count the tasks that the node \
            owns, RAN counts the tasks that completed in its slots, STOLEN counts the tasks that it took from other nodes and \
            started, and JOURNAL is the size of its journal on disk. RAN and STOLEN start at 0 when the node starts.
            """)

    @Flag(help: "Refresh continuously and list recent cluster events.")
    var watch = false

    @Flag(help: "Print the response of GET /api/cluster as JSON.")
    var json = false

    @Flag(help: "Show all columns.")
    var wide = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        guard watch else {
            let code = try await printStatusAndReturnExitCode()
            if code != 0 { throw ExitCode(code) }
            return
        }
        if Terminal.output.isInteractive && !json { return try await StatusWatch(options: client, isWide: wide).run() }
        while !isOutputClosed() {
            try await printStatusAndReturnExitCode()
            if !json { printOutput("") }
            try await Task.sleep(for: .seconds(1))
        }
    }

    @discardableResult
    private func printStatusAndReturnExitCode() async throws -> Int32 {
        let local = try client.localCluster()
        let nodes = try client.makeClient()
        if json {
            guard let response = try await Self.fetchClusterResponse(using: nodes) else {
                throw Self.noNodeRespondedError(for: nodes)
            }
            printJSON(response.body)
            let document = try response.decodeSuccessBody(as: ClusterDocument.self)
            return StatusReport(cluster: document, local: local).exitCode
        }
        let report = try await Self.fetchStatusReport(using: nodes, localCluster: local)
        printOutput(report.renderLines(isWide: wide, terminal: .output))
        return report.exitCode
    }

    /// Prints the status of the local cluster, as `up` does when it finishes.
    static func printStatusOnce(using client: ClusterClient, localCluster: LocalClusterState) async throws {
        let report = try await fetchStatusReport(using: client, localCluster: localCluster)
        printOutput(report.renderLines(isWide: false, terminal: .output))
    }

    /// How long, at least, the report waits for queues and alerts after the cluster's state has arrived. They can take seconds
    /// while a node is unresponsive, and the report is useful without them.
    private static let detailsTimeout = Duration.milliseconds(400)

    static func fetchStatusReport(using client: ClusterClient, localCluster: LocalClusterState?) async throws
        -> StatusReport
    {
        let details = Task {
            // Dropped: the error from fetching the queues, because the report then only omits queue names.
            async let queues = try? client.fetchFirstAcceptableResponse(StatusReport.queuesPath) { $0.status == 200 }
                .decodeSuccessBody(as: QueuesDocument.self)
            // Dropped: the error from fetching alerts, which older nodes lack and some API tokens may not read.
            async let alerts = try? Alert.fetchAlerts(from: client)
            return await (queues, alerts)
        }
        defer { details.cancel() }
        let deadline = ContinuousClock.now + ClusterClient.probeTimeout
        let cluster = try await fetchClusterDocument(using: client)
        let wait = max(detailsTimeout, deadline - .now)
        let timer = Task { if await Task.sleepUntilElapsedOrCancelled(for: wait) { details.cancel() } }
        defer { timer.cancel() }
        let (queues, alerts) = await details.value
        return StatusReport(
            cluster: cluster, queues: queues, alerts: alerts ?? [], areAlertsLate: alerts == nil && details.isCancelled,
            local: localCluster)
    }

    static func fetchClusterDocument(using client: ClusterClient) async throws -> ClusterDocument? {
        try await fetchClusterResponse(using: client)?.decodeSuccessBody(as: ClusterDocument.self)
    }

    /// Fetches `/api/cluster` from any node. Returns nil if no node responds.
    private static func fetchClusterResponse(using client: ClusterClient) async throws -> ClusterClient.Response? {
        do {
            return try await client.fetchFirstAcceptableResponse("/api/cluster") { $0.status == 200 }
        } catch let failure as CommandFailure where failure.code == 2 && !failure.isTLSFailure {
            return nil
        }
    }

    private static func noNodeRespondedError(for client: ClusterClient) -> CommandFailure {
        guard !client.nodes.isEmpty else {
            return CommandFailure("no local nodes are running; run `apus up` to start them", code: 2)
        }
        return CommandFailure("no node responded; tried \(client.nodes.joined(separator: ", "))", code: 2)
    }
}
