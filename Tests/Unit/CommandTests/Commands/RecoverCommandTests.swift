import ApusAPIModel
import ApusAPIReports
import Foundation
import Testing

@testable import ApusClientCommands

/// The output of `apus recover`.
struct RecoverCommandTests {
    private func report(needed: Bool, forced: String = "null") throws -> RecoveryDocument {
        let text = #"""
            {"needed": \#(needed), "answered_by": "node-1", "view": 12, "voters": 3, "majority": 2,
             "missing_voters": [{"name": "node-2", "other_disk": false}, {"name": "node-3", "other_disk": true}],
             "lost_ledgers": [{"id": 3, "founder": "node-3", "primary": "node-3", "replicas": ["node-3", "node-2"],
                               "living": []}],
             "kept_ledgers": [{"id": 1, "founder": "node-1", "primary": "node-1", "replicas": ["node-1", "node-2"],
                               "living": ["node-1"]}],
             "forced_view": \#(forced)}
            """#
        return try JSONDecoder().decode(RecoveryDocument.self, from: Data(text.utf8))
    }

    @Test func previewListsMissingNodesAndTasksToAbandon() throws {
        let lines = RecoveryText(report: try report(needed: true)).previewLines
        #expect(lines[0] == "node-1 reports 1 of 3 voting nodes reachable, 2 needed for a quorum.")
        #expect(lines[1] == "  Missing: node-2")
        #expect(lines[2] == "  Missing: node-3 (running, but without its original data directory)")
        #expect(
            lines.contains("  Would keep: tasks submitted to node-1 (ledger 1), 1 of 2 replicas reachable (node-1)"))
        #expect(
            lines.contains(
                "  Would abandon: tasks submitted to node-3 (ledger 3), no replica reachable (stored on node-3, node-2)"
            ))
        #expect(lines.last == "To continue without them, run `apus recover --yes`.")
    }

    @Test func summaryListsAbandonedTasksAfterRecovery() throws {
        let lines = RecoveryText(report: try report(needed: true, forced: "1500012")).recoveredLines
        #expect(
            lines[0] == "Recovered: node-1 continues without the missing nodes (cluster configuration version 1500012)."
        )
        #expect(lines.count == 3 && lines[2].hasPrefix("  Abandoned: tasks submitted to node-3"))
    }

    @Test func noRecoveryIsNeededWithQuorum() throws {
        let lines = RecoveryText(report: try report(needed: false)).notNeededLines
        #expect(lines[0].hasPrefix("The cluster has a quorum: 1 of 3 voting nodes"))
        #expect(
            lines[1]
                == "  Unavailable: tasks submitted to node-3 (ledger 3), no replica reachable (stored on node-3, node-2)"
        )
    }
}
