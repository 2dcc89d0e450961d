import ApusAPIReports
import ArgumentParser
import Foundation

struct RecoverCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "recover", abstract: "Recover a cluster that has lost its quorum.",
        discussion: """
            Without --yes, this command only reports which nodes and tasks are missing. With --yes, the remaining nodes \
            continue without them. Use --yes only if the missing nodes will not come back.

            A cluster that has a quorum needs no recovery, but tasks can still be unavailable if every node with a \
            replica of them is down or has just restarted. Use --give-up to abandon the missing replicas and continue \
            from the data that the other nodes hold.

            Exits with 0 if recovery succeeded or was not needed, and with 1 otherwise.
            """)

    @Flag(help: "Continue without the missing nodes.")
    var yes = false

    @Flag(help: "Abandon the unreachable replicas of unavailable tasks, even if the cluster has a quorum.")
    var giveUp = false

    @Flag(help: "Print the API response as JSON.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        let nodes = try client.makeClient()
        let (report, body, url) = try await fetchRecoveryReportWithLeastLoss(from: nodes)
        guard report.isNeeded || giveUp && !(report.lostLedgers + (report.waitingLedgers ?? [])).isEmpty else {
            if json { printJSON(body) } else { printOutput(RecoveryText(report: report).notNeededLines) }
            return
        }
        guard yes else {
            if json { printJSON(body) } else { printOutput(RecoveryText(report: report).previewLines) }
            throw ExitCode(1)
        }
        let path = "/api/cluster/recover" + (giveUp ? "?give_up=true" : "")
        let response = try await ClusterClient.send(.post, path, to: url, timeout: .seconds(30))
        let forced = try response.decodeSuccessBody(as: RecoveryDocument.self)
        if json { printJSON(response.body) } else { printOutput(RecoveryText(report: forced).recoveredLines) }
    }

    /// Fetches a recovery report from every node, and returns the report whose recovery would lose the fewest tasks.
    /// The reports differ, because each node knows only the replicas on the nodes that it can reach.
    private func fetchRecoveryReportWithLeastLoss(from nodes: ClusterClient) async throws -> (
        report: RecoveryDocument, body: [UInt8], url: String
    ) {
        var found: [(report: RecoveryDocument, body: [UInt8], url: String)] = []
        var failure = CommandFailure("no node responded; tried \(nodes.nodes.joined(separator: ", "))", code: 2)
        for node in nodes.nodes {
            do {
                let response = try await ClusterClient.send(
                    .get, "/api/cluster/recovery", to: node, timeout: .seconds(5))
                found.append((try response.decodeSuccessBody(as: RecoveryDocument.self), response.body, node))
            } catch let error as CommandFailure {
                // Remember the most useful error, to throw if no node returns a report. A connection failure (exit code
                // 2) never replaces an error response from a node.
                if error.code != 2 || failure.code == 2 { failure = error }
            }
        }
        let best = found.max { first, second in
            // A report that needs no recovery ranks highest, because it proves that the cluster still has a quorum.
            (first.report.isNeeded ? 0 : 1, first.report.view, first.report.keptLedgers.count)
                < (second.report.isNeeded ? 0 : 1, second.report.view, second.report.keptLedgers.count)
        }
        guard let best else { throw failure }
        return best
    }
}

/// Formats the output of `recover`.
struct RecoveryText {
    var report: RecoveryDocument

    var notNeededLines: [String] {
        let unavailable = report.lostLedgers.map(describeUnreachableLedger) + waitingLedgerDescriptions
        guard !unavailable.isEmpty else { return ["No recovery is needed: \(quorumSummary)."] }
        return ["The cluster has a quorum: \(quorumSummary)."] + unavailable.map { "  Unavailable: " + $0 } + [
            "If those replicas will not come back, run `\(programName) recover --give-up --yes` to continue without them."
        ]
    }

    var previewLines: [String] {
        missingNodeLines + [""] + impactLines(keptLabel: "Would keep", abandonedLabel: "Would abandon") + [
            "",
            "Wait for the missing nodes if you can. If they return with their data, the cluster recovers by itself and",
            "loses nothing. If they return after a forced recovery, the cluster imports their abandoned tasks.",
            "To continue without them, run `\(programName) recover\(report.isNeeded ? "" : " --give-up") --yes`.",
        ]
    }

    var recoveredLines: [String] {
        let view = report.forcedView.map { " (cluster configuration version \($0))" } ?? ""
        return ["Recovered: \(report.respondingNode) continues without the missing nodes\(view)."]
            + impactLines(keptLabel: "Kept", abandonedLabel: "Abandoned")
    }

    private var quorumSummary: String {
        let reachable = report.voters - report.missingVoters.count
        return
            "\(reachable) of \(pluralize(report.voters, "voting node")) reachable, \(report.majority) needed for a quorum"
    }

    private var missingNodeLines: [String] {
        let names = report.missingVoters.map { voter in
            "  Missing: \(voter.name)"
                + (voter.hasOtherDisk ? " (running, but without its original data directory)" : "")
        }
        return ["\(report.respondingNode) reports \(quorumSummary)."] + names
    }

    private func impactLines(keptLabel keeps: String, abandonedLabel abandons: String) -> [String] {
        let kept = report.keptLedgers.map { ledger in
            "  \(keeps): \(describeTasks(of: ledger)), \(ledger.living.count) of \(pluralize(ledger.replicas.count, "replica")) "
                + "reachable (\(ledger.living.joined(separator: ", ")))"
        }
        return kept + waitingLedgerDescriptions.map { "  Unchecked: " + $0 }
            + report.lostLedgers.map { "  \(abandons): " + describeUnreachableLedger($0) }
    }

    private var waitingLedgerDescriptions: [String] {
        (report.waitingLedgers ?? []).map { ledger in
            let absent = ledger.replicas.filter { !ledger.living.contains($0) }.joined(separator: ", ")
            return "\(describeTasks(of: ledger)), whose latest changes may exist only on \(absent)"
        }
    }

    private func describeUnreachableLedger(_ ledger: RecoveryDocument.Ledger) -> String {
        "\(describeTasks(of: ledger)), no replica reachable (stored on \(ledger.replicas.joined(separator: ", ")))"
    }

    private func describeTasks(of ledger: RecoveryDocument.Ledger) -> String {
        "tasks submitted to \(ledger.founder) (ledger \(ledger.id))"
    }
}
