import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

/// The output and exit code of `apus status`.
struct StatusReportTests {
    private static let now = Date(timeIntervalSince1970: 1_000_000)

    private func document(
        status: String = "healthy", states: [String] = ["alive", "alive", "alive"], names: String = "node",
        warnings: [String] = [], lost: String = "0", losses: String = "", syncs: [String] = ["always"],
        fullDisk: Bool = false, unready: Bool = false, deadLetterCount: Int = 0
    ) throws -> ClusterDocument {
        let members = states.enumerated().map { index, state in
            #"""
            {"name": "\#(names)-\#(index + 1)", "state": "\#(state)", "since": "1970-01-12T13:46:30.000Z",
             "generation": 1795247000123, "incarnation": 0, "http": "127.0.0.1:\#(8000 + index)", "peer": "127.0.0.1:9000",
             "gossip": "127.0.0.1:9000", "slots": 4, "busy": \#(state == "alive" ? "2" : "null"),
             "load": {"ready": 10, "open": 100, "head_priority": 5, "oldest_age_seconds": 0.2, "free_slots": 2,
                      "draining": false},
             "completed": \#(state == "alive" ? "1234567890123" : "null"), "failed": 1, "duplicates_discarded": 0,
             "stolen": 1201000, "view": {"number": 7, "digest": "0011223344556677"}, "voter": true,
             "data_age_seconds": 0.1, "registry": {"connected": true, "unwritten_results": 0},
             "disk": {"journal_bytes": 123456789, "full": \#(fullDisk), "sync": "\#(syncs[index % syncs.count])",
                      "last_sync_age_seconds": 3.2, "worst_sync_seconds": 0.0123},
             "may_start": \#(!unready), "reaches_majority": true, "unready": \#(unready ? "\"it waits\"" : "null")}
            """#
        }
        let warnings = warnings.map { #""\#($0)""# }.joined(separator: ",")
        let text = #"""
            {"status": "\#(status)", "name": "local", "id": "4f2a91c3000000000000000000000000", "answered_by": "node-1",
             "view": {"number": 7, "digest": "0011223344556677", "agree": true, "voters": ["node-1"], "copies": 2},
             "members": [\#(members.joined(separator: ","))], "ledgers": [], "takeovers": [], "recovered": 24,
             "lost": \#(lost), "losses": [\#(losses)],
             "dead_letters": {"count": \#(deadLetterCount), "bytes": 2048, "oldest": "1970-01-12T11:46:40.000Z",
                              "dropped": \#(deadLetterCount / 2)},
             "outcomes": {"count": 5, "bytes": 9000, "cut": \#(deadLetterCount / 4)}, "queued_bytes": 7,
             "warnings": [\#(warnings)]}
            """#
        return try JSONDecoder().decode(ClusterDocument.self, from: Data(text.utf8))
    }

    private func lines(
        _ report: StatusReport, isWide: Bool = false, isColored: Bool = false, columns: Int? = nil
    ) -> [String] {
        report.renderLines(
            isWide: isWide, terminal: Terminal(usesColor: isColored, isInteractive: false, columns: columns))
    }

    private func killedNode() throws -> LocalClusterState.Node {
        let gone = #"{"pid": 1, "startTicks": 1, "boot": "none"}"#
        return LocalClusterState.Node(
            index: 2, httpPort: 8001, peerPort: 9001,
            process: try JSONDecoder().decode(ProcessIdentity.self, from: Data(gone.utf8)),
            lastAction: LocalClusterState.Action(kind: .killed, at: Self.now - 3))
    }

    @Test func theExitCodeFollowsTheHealthThatTheServerReports() throws {
        #expect(StatusReport(cluster: try document(), local: nil).exitCode == 0)
        #expect(StatusReport(cluster: try document(status: "degraded"), local: nil).exitCode == 1)
        #expect(StatusReport(cluster: nil, local: nil).exitCode == 2)
        var local = LocalClusterState()
        local.insertOrReplace(try killedNode())
        #expect(StatusReport(cluster: try document(), local: local).exitCode == 1, "the kill is not detected yet")
        let dismissed = try document(states: ["alive", "left", "alive"])
        #expect(StatusReport(cluster: dismissed, local: local).exitCode == 0)
        let alert = Alert(name: "unserved", text: "no worker for type T")
        #expect(StatusReport(cluster: try document(), alerts: [alert]).exitCode == 0)
    }

    @Test func theSummaryCountsOnlyLiveNodes() throws {
        let lines = lines(
            StatusReport(cluster: try document(states: ["alive", "dead", "left"]), local: nil, now: Self.now))
        #expect(
            Array(lines.prefix(7)) == [
                "Cluster:      local (4f2a91c3)",
                "Health:       healthy, 1 of 2 nodes alive",
                "Storage:      2 replicas, sync always, results in Redis",
                "Tasks:        100 unfinished (10 ready); 1234567M completed and 3 failed since startup",
                "Longest wait: 0.20s",
                "Failovers:    24 tasks recovered, 0 lost", "",
            ])
        #expect(lines.contains { $0.hasPrefix("node-2  dead (10s)") })
    }

    @Test func warningsAndAlertsAreListedSeparatelyWithoutDuplicates() throws {
        let since = Timestamp(milliseconds: Int64(Self.now.timeIntervalSince1970 - 67) * 1000)
        let report = StatusReport(
            cluster: try document(status: "degraded", warnings: ["Redis is unreachable", "handlers are stuck"]),
            alerts: [
                Alert(name: "cluster", text: "Redis is unreachable"), Alert(name: "stuck", text: "handlers are stuck"),
                Alert(name: "unserved", text: "no worker for type T", since: since),
            ], now: Self.now)
        #expect(
            Array(lines(report).suffix(5)) == [
                "", "Warning: Redis is unreachable", "", "Alert: handlers are stuck",
                "Alert (67s): no worker for type T",
            ])
    }

    @Test(arguments: [true, false]) func lateAlertsAreNotMistakenForNone(areLate: Bool) async throws {
        let body = #"""
            {"status": "healthy", "name": "local", "answered_by": "node-1", "members": [], "ledgers": [], "takeovers": [],
             "view": {"number": 7, "digest": "0011223344556677", "agree": true, "voters": [], "copies": 2},
             "recovered": 0, "lost": 0, "losses": [], "warnings": [], "alerts": [], "queued_bytes": 0,
             "dead_letters": {"count": 0, "bytes": 0, "dropped": 0}, "outcomes": {"count": 0, "bytes": 0, "cut": 0}}
            """#
        let server = try await FixedResponseServer(status: .ok, body: body, hangingPath: areLate ? "/api/alerts" : nil)
        var isReportedLate = true
        // On a busy machine, even a prompt response can be late.
        for _ in 0..<(areLate ? 1 : 20) where isReportedLate {
            let client = ClusterClient(nodes: [server.url])
            let report = try await StatusCommand.fetchStatusReport(using: client, localCluster: nil)
            isReportedLate = lines(report).contains { $0.hasPrefix("The alerts did not arrive in time.") }
        }
        #expect(isReportedLate == areLate)
        await server.close()
    }

    @Test(arguments: ["alerts", "troubles"]) func alertsAreReadFromEitherRoute(route: String) async throws {
        let alerts = try await Alert.fetchAlerts { path in
            let body = #"{"\#(route)": [{"name": "stuck", "text": "x", "since": null}], "missing": []}"#
            return ClusterClient.Response(status: path == "/api/" + route ? 200 : 404, body: Array(body.utf8), url: "")
        }
        #expect(alerts == [Alert(name: "stuck", text: "x")])
    }

    @Test func messagesAreNotWrappedInAPipe() throws {
        let warning = String(repeating: "word ", count: 40) + "end"
        #expect(lines(StatusReport(cluster: try document(warnings: [warning]))).last == "Warning: " + warning)
    }

    @Test func unknownLossCountIsNotShownAsZero() throws {
        let lines = lines(StatusReport(cluster: try document(lost: "null"), local: nil, now: Self.now))
        #expect(lines.contains("Failovers:    24 tasks recovered, an unknown number lost"))
    }

    @Test(
        arguments: ["node", "a-name-that-is-rather-long-for-a-node-of-such-a-cluster"],
        [(columns: 70, limit: 70), (80, 80), (250, 120)])
    func everyLineFitsTerminalWidth(names: String, width: (columns: Int, limit: Int)) throws {
        let warning = String(repeating: "something needs attention ", count: 8)
        let document = try document(
            status: "degraded", states: ["alive", "dead", "suspect"], names: names, warnings: [warning], lost: "null",
            losses: #"{"ledger": 3, "primary": "node-3", "view": 1500009, "tasks": null}"#,
            syncs: ["always", "interval:100ms", "never"])
        let lines = lines(StatusReport(cluster: document, local: nil, now: Self.now), columns: width.columns)
        for line in lines { #expect(line.count <= width.limit, "\(line)") }
        let wide = self.lines(StatusReport(cluster: document, local: nil, now: Self.now), isWide: true)
        #expect(wide.contains { $0.contains("\(names)-1") && $0.contains("127.0.0.1:8000") && $0.contains("12.3ms") })
    }

    @Test func reportShowsSyncPolicyJournalSizeAndFullDisk() throws {
        let lines = lines(StatusReport(cluster: try document(), local: nil, now: Self.now))
        #expect(lines[2] == "Storage:      2 replicas, sync always, results in Redis")
        #expect(lines.contains { $0.hasPrefix("node-1  alive") && $0.hasSuffix("123 MB") })
        let mixed = try document(syncs: ["never", "always", "always"])
        #expect(
            self.lines(StatusReport(cluster: mixed, local: nil)).contains {
                $0.contains("always on 2 nodes and never on 1 node")
            })
        let full = try document(fullDisk: true)
        #expect(self.lines(StatusReport(cluster: full, local: nil)).contains { $0.hasSuffix(" full") })
    }

    @Test func unreadyNodeIsShownAsNotReady() throws {
        let lines = lines(StatusReport(cluster: try document(unready: true), local: nil, now: Self.now))
        #expect(lines.contains { $0.hasPrefix("node-1  not ready") })
    }

    @Test func joiningAndAbsentNodesAreShown() throws {
        let lines = lines(
            StatusReport(cluster: try document(states: ["joining", "absent", "alive"]), local: nil, now: Self.now))
        #expect(lines[1].contains("1 of 3 nodes alive"))
        #expect(lines.contains { $0.hasPrefix("node-1  rejoining") }, "a voter that has returned but is not listed yet")
        #expect(lines.contains { $0.hasPrefix("node-2  absent") })
    }

    @Test func deadLettersAreShownWithAgeOfOldest() throws {
        let none = lines(StatusReport(cluster: try document(), local: nil, now: Self.now))
        #expect(!none.contains { $0.hasPrefix("Dead letters") })
        let some = lines(StatusReport(cluster: try document(deadLetterCount: 12), local: nil, now: Self.now))
        #expect(some.contains("Dead letters: 12 (2.0 kB), oldest failed 2h ago, 6 evicted; see `apus dlq`"))
        #expect(some.contains("Evicted:      3 results deleted early because result storage was full"))
    }

    @Test func lossesAreGroupedByOwner() throws {
        let losses = """
            {"ledger": 3, "primary": "node-3", "view": 9, "tasks": null},
            {"ledger": 5, "primary": "node-3", "view": 12, "tasks": null},
            {"ledger": 4, "primary": "node-2", "view": 9, "tasks": 7}
            """
        let lines = lines(StatusReport(cluster: try document(lost: "null", losses: losses), local: nil, now: Self.now))
        #expect(lines[6] == "Lost:         7 tasks owned by node-2; no replica survived (logged as ledger 4 in view 9)")
        #expect(
            lines[7].trimmed
                == "tasks owned by node-3; no replica survived (logged as ledger 3 in view 9, ledger 5 in view 12)")
    }

    @Test(arguments: [
        (UInt64(0), "0 B"), (999, "999 B"), (1000, "1.0 kB"), (9949, "9.9 kB"), (9950, "10 kB"), (999_499, "999 kB"),
        (999_500, "1.0 MB"), (123_456_789, "123 MB"), (1_200_000_000, "1.2 GB"), (5_000_000_000_000, "5.0 TB"),
        (5_000_000_000_000_000, "5000 TB"),
    ])
    func byteCountsAreAbbreviated(count: UInt64, text: String) {
        #expect(formatBytes(count) == text)
    }

    @Test func colorsAreUsedOnlyWhenEnabled() throws {
        let report = StatusReport(cluster: try document(), local: nil, now: Self.now)
        #expect(!lines(report).joined().contains("\u{1B}"))
        #expect(
            lines(report, isColored: true).map { renderForTerminal($0) }.joined().contains("\u{1B}[32malive\u{1B}[0m"))
        #expect(!Terminal(descriptor: STDOUT_FILENO, environment: ["NO_COLOR": "1", "TERM": "xterm"]).usesColor)
    }

    @Test func killedLocalNodeIsShownWithRestartHint() throws {
        var local = LocalClusterState()
        local.insertOrReplace(try killedNode())
        let lines = lines(StatusReport(cluster: try document(), local: local, now: Self.now))
        #expect(lines.last == "node-2: killed 3s ago. Run `apus restart 2` to start it.")
    }

    @Test func aDismissedLocalNodeIsNotReportedAsACrash() throws {
        var node = try killedNode()
        node.lastAction = nil
        var local = LocalClusterState()
        local.insertOrReplace(node)
        let left = lines(StatusReport(cluster: try document(states: ["alive", "left", "alive"]), local: local))
        #expect(left.last == "node-2: left the cluster. Run `apus restart 2` to add it again.")
        let dead = lines(StatusReport(cluster: try document(states: ["alive", "dead", "alive"]), local: local))
        #expect(dead.last == "node-2: exited. See `apus logs 2`, or run `apus restart 2` to start it.")
    }

    @Test func columnsThatDoNotFitAreDroppedByRank() {
        var table = TextTable(columns: [
            .init(title: "a"), .init(title: "bb", isRightAligned: true, dropPriority: 1),
            .init(title: "ccc", dropPriority: 2),
        ])
        table.rows = [["1", "2", "3"], ["long", "22", "x"]]
        let terminal = Terminal(usesColor: false, isInteractive: false)
        #expect(table.renderLines(width: nil, terminal: terminal) == ["A     BB  CCC", "1      2  3", "long  22  x"])
        #expect(table.renderLines(width: 12, terminal: terminal) == ["A     BB", "1      2", "long  22"])
        #expect(table.renderLines(width: 1, terminal: terminal) == ["A", "1", "long"])
    }

    @Test(arguments: [(0, "0"), (99_999, "99999"), (100_000, "100k"), (99_999_999, "99999k"), (100_000_000, "100M")])
    func largeCountsAreAbbreviated(count: Int, text: String) {
        #expect(formatCount(count) == text)
    }

    @Test func zonesAreShownOnlyIfANodeHasOne() throws {
        var cluster = try document()
        func text() -> String { lines(StatusReport(cluster: cluster, now: Self.now)).joined(separator: "\n") }
        #expect(!text().lowercased().contains("zone"))
        var zones = ClusterDocument.Zones()
        (zones.names, zones.survivesZoneLoss, zones.risks) = (["a", "b", "c"], true, [])
        cluster.zones = zones
        cluster.members[0].zone = "a"
        cluster.members[0].isImpaired = true
        #expect(text().contains("3 zones, the loss of any one zone is survivable"))
        #expect(text().contains("node-1  impaired  a  ") && text().contains("node-2  alive     -  "))
        (zones.survivesZoneLoss, zones.risks) = (false, ["node-2 has no zone"])
        cluster.zones = zones
        for warnings in [[], zones.risks] {
            cluster.warnings = warnings
            #expect(text().contains("may not be survivable") && text().ranges(of: zones.risks[0]).count == 1)
        }
    }
}
