import ApusAPIReports
import ApusPrimitives
import Foundation

/// The output of `status`: a summary, the table of nodes, warnings, alerts, and local nodes that are not running.
struct StatusReport {
    /// The request for `queues`. Older nodes ignore the parameter and list all queues, which gives the same report.
    static let queuesPath = "/api/queues?overview=true"

    /// The cluster's state. Nil if no node responded.
    var cluster: ClusterDocument?
    /// The queues, or at least those that `queuesPath` selects. Nil if they could not be fetched.
    var queues: QueuesDocument?
    var alerts: [Alert] = []
    /// Whether the report stopped waiting for the alerts. It then says so, because no alerts would mean that all is well.
    var areAlertsLate = false
    /// The local cluster's state. Nil unless `up` started the cluster on this machine.
    var local: LocalClusterState?
    var now: Date = .now

    /// The exit code: 0 if the cluster is healthy, 1 if it is degraded, 2 if it is unreachable.
    ///
    /// The health comes from the server, so that this command and the dashboard agree. In addition, the cluster counts
    /// as degraded if a local node was just killed or paused. `apus status` therefore fails right after `apus kill 2`,
    /// even before the cluster has detected the failure.
    var exitCode: Int32 {
        guard let cluster else { return 2 }
        let stopped = Set(local?.nodes.filter { $0.processStatus != .running }.map(\.name) ?? [])
        let hasUndetectedFailure = cluster.members.contains { $0.state == "alive" && stopped.contains($0.name) }
        return cluster.isHealthy && !hasUndetectedFailure ? 0 : 1
    }

    private static let maxWidth = 120
    private static let minWidth = 40
    /// The width of the label column. It is fixed so that values do not move when `--watch` adds or removes a field.
    private static let labelWidth = 14

    func renderLines(isWide: Bool, terminal: Terminal) -> [String] {
        // Lines are not wrapped in a pipe, so that scripts find each message on one line.
        let width = terminal.columns.map { isWide ? $0 : min(Self.maxWidth, max($0, Self.minWidth)) }
        var sections: [[String]]
        if let cluster {
            sections = [
                summaryFields(for: cluster, terminal: terminal).flatMap { Self.renderField($0, width: width) },
                NodeTable(members: cluster.members, isWide: isWide, now: now).renderLines(
                    width: width, terminal: terminal)
                    + (TaskCountText.completionsOutsideTable(of: cluster).map { wordWrap($0, width: width) } ?? []),
                warningMessages(for: cluster).flatMap {
                    Self.wrappedMessageLines(label: "Warning:", text: $0, width: width, terminal: terminal)
                },
                applicationAlerts.flatMap {
                    Self.wrappedMessageLines(label: label(of: $0), text: $0.text, width: width, terminal: terminal)
                },
                areAlertsLate
                    ? wordWrap(
                        "The alerts did not arrive in time. Run `\(programName) status --watch` to see them.",
                        width: width) : [],
            ]
        } else {
            sections = [
                Self.renderField(
                    ("Health", terminal.colorize("unreachable", .red) + ", no node responded"), width: width)
            ]
        }
        sections.append(stoppedLocalNodeLines(terminal: terminal).flatMap { wordWrap($0, width: width) })
        return Array(sections.filter { !$0.isEmpty }.joined(separator: [""]))
    }

    // MARK: Summary

    /// One line of the summary. An empty label continues the previous field.
    private typealias Field = (label: String, value: String)

    private static func renderField(_ field: Field, width: Int?) -> [String] {
        let label = field.label.isEmpty ? "" : field.label + ":"
        return wordWrap(field.value, width: width.map { $0 - labelWidth }, indent: "").enumerated().map { index, line in
            ScreenText.paddedOrTruncated(index == 0 ? label : "", to: labelWidth) + line
        }
    }

    private func debugBuildSummary(for cluster: ClusterDocument) -> String? {
        let names = cluster.members.filter { $0.isDebugBuild == true }.map(\.name)
        guard !names.isEmpty else { return nil }
        return "unoptimized debug build on \(names.joined(separator: ", ")); expect much lower throughput"
    }

    private func summaryFields(for cluster: ClusterDocument, terminal: Terminal) -> [Field] {
        let id = cluster.id.map { String($0.prefix(8)) } ?? "not bootstrapped yet"
        let alive = cluster.members.count { $0.state == "alive" }
        let total = cluster.members.count { $0.state != "left" }
        let health = terminal.colorize(cluster.status, cluster.isHealthy ? .green : .yellow)
        let change = cluster.view.agree ? "" : ", membership change in progress"
        let waiting = TaskCountText.waitReasonSummary(cluster.tasks?.reasons ?? [:], in: queues?.queues ?? [])
        let lost: [String] = lostTaskLines(for: cluster).map { terminal.colorize($0, .red) }
        let groups: [(label: String, values: [String?])] = [
            ("Cluster", ["\(terminal.colorize(cluster.name, .bold)) (\(id))"]),
            ("Health", ["\(health), \(alive) of \(pluralize(total, "node")) alive\(change)"]),
            ("Build", [debugBuildSummary(for: cluster).map { terminal.colorize($0, .yellow) }]),
            (
                "Storage",
                [
                    "\(replicationSummary(for: cluster, terminal: terminal)), \(syncPolicySummary(for: cluster)), \(resultStorageSummary(for: cluster, terminal: terminal))"
                ]
            ),
            ("Zones", zoneLines(for: cluster, terminal: terminal)),
            ("Tasks", [taskSummary(for: cluster)]),
            ("Waiting", [waiting]),
            ("Longest wait", [longestWaitSummary(for: cluster)]),
            ("Dead letters", [deadLetterSummary(for: cluster)]),
            ("Evicted", [resultEvictionSummary(for: cluster)]),
            ("Failovers", failoverLines(for: cluster, terminal: terminal)),
            ("Lost", lost),
        ]
        return groups.flatMap { group in
            group.values.compactMap(\.self).enumerated().map { index, value -> Field in
                (index == 0 ? group.label : "", value)
            }
        }
    }

    /// Returns the members that are still running. A dead node's last reported load must not be counted, because other
    /// nodes now own those tasks.
    private func runningMembers(of cluster: ClusterDocument) -> [MemberDocument] {
        cluster.members.filter { !["left", "dead", "absent"].contains($0.state) }
    }

    private func taskSummary(for cluster: ClusterDocument) -> String {
        if let totals = cluster.tasks { return TaskCountText.totalsSummary(totals) }
        // Nodes of earlier releases report no cluster-wide task totals. Add up their per-node counters instead, which
        // reset when a node restarts.
        let present = runningMembers(of: cluster)
        let unfinished = present.reduce(0) { $0 + Int($1.load.open) }
        let ready = present.reduce(0) { $0 + Int($1.load.ready) }
        let completed = cluster.members.reduce(0 as UInt64) { $0 &+ ($1.completed ?? 0) }
        let failed = cluster.members.reduce(0 as UInt64) { $0 &+ ($1.failed ?? 0) }
        return "\(formatCount(unfinished)) unfinished (\(formatCount(ready)) ready); "
            + "\(formatCount(completed)) completed and \(formatCount(failed)) failed since startup"
    }

    /// Describes how long the oldest ready task has been waiting. Returns nil if no task is ready.
    private func longestWaitSummary(for cluster: ClusterDocument) -> String? {
        if let queues { return LongestWait(queues.queues)?.text }
        let seconds = runningMembers(of: cluster).filter { $0.load.ready > 0 }.map(\.load.oldestAgeSeconds).max() ?? 0
        return seconds > 0 ? formatSeconds(seconds) : nil
    }

    private func replicationSummary(for cluster: ClusterDocument, terminal: Terminal) -> String {
        let configured = pluralize(cluster.view.copies, "replica")
        if cluster.ledgers.contains(where: { !$0.isAvailable }) {
            return "\(configured) (\(terminal.colorize("some tasks unavailable", .red)))"
        }
        if cluster.ledgers.contains(where: { !$0.isFullyReplicated }) {
            return "\(configured) (\(terminal.colorize("under-replicated", .yellow)))"
        }
        return configured
    }

    /// Says whether the loss of a zone is survivable, followed by the reasons that no warning gives.
    private func zoneLines(for cluster: ClusterDocument, terminal: Terminal) -> [String] {
        guard let zones = cluster.zones else { return [] }
        let verdict =
            zones.survivesZoneLoss
            ? "the loss of any one zone is survivable"
            : terminal.colorize("the loss of a zone may not be survivable", .yellow)
        return ["\(pluralize(zones.names.count, "zone")), \(verdict)"]
            + zones.risks.filter { risk in !cluster.warnings.contains { $0.contains(risk) } }
    }

    /// Describes the `--sync` setting, with the number of nodes for each value if the nodes differ.
    private func syncPolicySummary(for cluster: ClusterDocument) -> String {
        let counts = Dictionary(grouping: cluster.members.compactMap(\.disk?.sync)) { $0 }.mapValues(\.count).sorted {
            ($1.value, $0.key) < ($0.value, $1.key)
        }
        guard counts.count > 1 else { return "sync \(counts.first?.key ?? "unknown")" }
        return "sync " + counts.map { "\($0.key) on \(pluralize($0.value, "node"))" }.joined(separator: " and ")
    }

    private func resultStorageSummary(for cluster: ClusterDocument, terminal: Terminal) -> String {
        let connections = cluster.members.compactMap(\.registry.isConnected)
        if connections.isEmpty { return "results stored on the nodes (no Redis)" }
        let disconnected = connections.count { !$0 }
        let unwritten = cluster.members.reduce(0 as UInt64) { $0 &+ ($1.registry.unwrittenResults ?? 0) }
        var remarks: [String] = []
        if disconnected > 0 {
            remarks.append(
                terminal.colorize("\(disconnected) of \(pluralize(connections.count, "node")) disconnected", .yellow))
        }
        if unwritten > 0 { remarks.append("\(unwritten) not written yet") }
        return "results in Redis" + (remarks.isEmpty ? "" : " (\(remarks.joined(separator: ", ")))")
    }

    private func deadLetterSummary(for cluster: ClusterDocument) -> String? {
        let deadLetters = cluster.deadLetters
        guard deadLetters.count > 0 || deadLetters.dropped > 0 else { return nil }
        var text = "\(deadLetters.count) (\(formatBytes(deadLetters.bytes)))"
        if let oldest = deadLetters.oldest { text += ", oldest failed \(formatElapsed(since: oldest)) ago" }
        if deadLetters.dropped > 0 { text += ", \(deadLetters.dropped) evicted" }
        return text + "; see `\(programName) dlq`"
    }

    private func resultEvictionSummary(for cluster: ClusterDocument) -> String? {
        guard cluster.outcomes.evicted > 0 else { return nil }
        let deleted = "\(pluralize(cluster.outcomes.evicted, "result")) deleted early because result storage was full"
        guard let seconds = cluster.outcomes.retention else { return deleted }
        return
            "kept for \(formatDuration(.seconds(seconds), decimalPlaces: 0)), which is below their result_ttl; \(deleted)"
    }

    private func failoverLines(for cluster: ClusterDocument, terminal: Terminal) -> [String] {
        var lines: [String] = []
        if cluster.recovered > 0 || cluster.lost != 0 {
            let lost = cluster.lost.map { "\($0) lost" } ?? "an unknown number lost"
            lines.append(
                "\(pluralize(cluster.recovered, "task")) recovered, \(terminal.colorize(lost, cluster.lost == 0 ? nil : .red))"
            )
        }
        let recent = FailoverSummary.recent(of: cluster.failovers, at: now)
        return lines + recent.map { $0.displayText(at: now) }
    }

    /// Returns one line for each node whose tasks are lost.
    private func lostTaskLines(for cluster: ClusterDocument) -> [String] {
        Dictionary(grouping: cluster.losses, by: \.primary).sorted { $0.key < $1.key }.map { owner, losses in
            let counts = losses.compactMap(\.tasks)
            let tasks = counts.count == losses.count ? pluralize(counts.reduce(0, &+), "task") : "tasks"
            // Include the numbers of the ledger (the replicated task log) and the view (the cluster configuration), so
            // that the user can find the loss in the nodes' logs.
            let ledgers = losses.map { "ledger \($0.ledger) in view \($0.view)" }.joined(separator: ", ")
            return "\(tasks) owned by \(owner); no replica survived (logged as \(ledgers))"
        }
    }

    private func formatElapsed(since time: Timestamp) -> String {
        formatAge(seconds: now.timeIntervalSince1970 - Double(time.milliseconds) / 1000)
    }

    // MARK: Warnings and alerts

    /// The alerts to show. Alerts named `cluster` are omitted, because they repeat the cluster's warnings.
    private var applicationAlerts: [Alert] { alerts.filter { $0.name != "cluster" } }

    private func warningMessages(for cluster: ClusterDocument) -> [String] {
        let alertTexts = Set(applicationAlerts.map(\.text))
        return (cluster.warnings + (cluster.notices ?? [])).filter { !alertTexts.contains($0) }
    }

    private func label(of alert: Alert) -> String {
        alert.since.map { "Alert (\(formatElapsed(since: $0))):" } ?? "Alert:"
    }

    private static func wrappedMessageLines(label: String, text: String, width: Int?, terminal: Terminal) -> [String] {
        // An alert can quote a task's error, which may be very long.
        wordWrap(
            terminal.colorize(label, .yellow) + " " + truncateText(substituteProgramName(in: text), to: 1000),
            width: width)
    }

    // MARK: Local processes

    private func stoppedLocalNodeLines(terminal: Terminal) -> [String] {
        guard let nodes = local?.nodes, !nodes.isEmpty else { return [] }
        if nodes.allSatisfy({ $0.process == nil }) {
            return ["The local cluster is stopped. Run `\(programName) up` to start it."]
        }
        return nodes.filter { $0.processStatus != .running }.map { node -> String in
            let condition = node.processStatus
            let hasLeft = cluster?.members.contains { $0.name == node.name && $0.state == "left" } ?? false
            if hasLeft, condition == .exited {
                return "\(node.name): left the cluster. Run `\(programName) restart \(node.index)` to add it again."
            }
            let advice =
                switch condition {
                case .paused: "Run `\(programName) resume \(node.index)` to resume it."
                case .exited:
                    "See `\(programName) logs \(node.index)`, or run `\(programName) restart \(node.index)` to start it."
                case .running, .killed, .stopped: "Run `\(programName) restart \(node.index)` to start it."
                }
            return "\(node.name): \(terminal.colorize(condition.displayText(at: now), .red)). \(advice)"
        }
    }
}

/// Breaks text between words into lines of at most `width` columns. If `width` is nil, returns the text as one line.
///
/// - Parameter indent: The prefix of every line after the first.
func wordWrap(_ text: String, width: Int?, indent: String = "  ") -> [String] {
    guard let width else { return [text] }
    var lines = [""]
    for word in escapeControlCharacters(text).split(separator: " ") {
        let line = lines[lines.count - 1]
        if line.isEmpty {
            lines[lines.count - 1] = String(word)
        } else if ScreenText.displayWidth(of: line) + 1 + ScreenText.displayWidth(of: String(word)) <= width {
            lines[lines.count - 1] = line + " " + word
        } else {
            lines.append(indent + word)
        }
    }
    return lines
}
