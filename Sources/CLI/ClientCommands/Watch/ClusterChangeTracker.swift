import ApusAPIReports
import ApusPrimitives

/// Derives human-readable cluster events by comparing each cluster document with the previous one.
///
/// Comparing documents reports every event once, whichever node responds, and gives an event that happened between two
/// polls its actual time.
struct ClusterChangeTracker {
    struct Event: Equatable {
        var at: Timestamp
        var text: String
        var color: Terminal.Color?
    }

    private var last: ClusterDocument?
    private var isUnreachable = false
    /// The failover phases for which an event was already produced, so that none is reported twice. Each entry names
    /// the phase, and identifies the failover by its ledger and term numbers.
    private var reportedPhases: Set<String> = []
    private struct Warning {
        var since: Timestamp
        var isReported = false
    }
    /// The warnings in the most recent cluster document, keyed by their text.
    private var warnings: [String: Warning] = [:]

    /// A warning that clears in less than this time is not reported.
    private static let minWarningMilliseconds: Int64 = 2000

    /// Returns the events since the previous document. The first document produces no events.
    ///
    /// - Parameters:
    ///   - cluster: The latest document, or nil if no node responded.
    ///   - now: The time given to events for which the cluster reports no time.
    mutating func detectChanges(in cluster: ClusterDocument?, at now: Timestamp) -> [Event] {
        guard let cluster else {
            defer { isUnreachable = true }
            return isUnreachable || last == nil ? [] : [Event(at: now, text: "cluster is unreachable", color: .red)]
        }
        var events: [Event] = []
        if isUnreachable { events.append(Event(at: now, text: "reconnected to \(cluster.respondingNode)")) }
        isUnreachable = false
        let before = last
        last = cluster
        guard let before else {
            // This is the first document. Mark its failovers and warnings as reported without producing events, because
            // the status report already shows them.
            for failover in cluster.failovers { _ = takeUnreportedEvents(of: failover, at: now) }
            for warning in cluster.warnings { warnings[warning] = Warning(since: now, isReported: true) }
            return events
        }
        events += membershipEvents(from: before, to: cluster, at: now)
        for failover in cluster.failovers { events += takeUnreportedEvents(of: failover, at: now) }
        if !isFullyReplicated(before), isFullyReplicated(cluster) {
            let text = "replication restored: every task has \(pluralize(cluster.view.copies, "replica"))"
            events.append(Event(at: now, text: text, color: .green))
        }
        events += eventsForLastingWarnings(cluster.warnings, at: now)
        return events.sorted { $0.at.milliseconds < $1.at.milliseconds }
    }

    /// Returns events for the warnings that have just lasted long enough to be reported.
    private mutating func eventsForLastingWarnings(_ currentWarnings: [String], at now: Timestamp) -> [Event] {
        var events: [Event] = []
        let before = warnings
        warnings = [:]
        for warning in currentWarnings {
            var known = before[warning] ?? Warning(since: now)
            if !known.isReported, now.milliseconds - known.since.milliseconds >= Self.minWarningMilliseconds {
                events.append(Event(at: known.since, text: substituteProgramName(in: warning), color: .yellow))
                known.isReported = true
            }
            warnings[warning] = known
        }
        return events
    }

    private func isFullyReplicated(_ cluster: ClusterDocument) -> Bool {
        cluster.ledgers.allSatisfy { $0.isAvailable && $0.isFullyReplicated }
    }

    private func membershipEvents(from before: ClusterDocument, to cluster: ClusterDocument, at now: Timestamp)
        -> [Event]
    {
        // Skip nodes in the brief `joining` state. They are reported once they have joined.
        cluster.members.filter { $0.state != "joining" }.compactMap { member in
            let previous = before.members.first { $0.name == member.name }
            guard previous?.state != member.state || previous?.generation != member.generation else {
                guard previous?.load.isDraining != member.load.isDraining, member.load.isDraining else { return nil }
                return Event(at: now, text: "\(member.name) is draining", color: .yellow)
            }
            let (text, color): (String, Terminal.Color?) =
                switch member.state {
                case "alive" where previous == nil || previous?.state == "joining": ("joined", .green)
                case "alive" where previous?.state == "suspect" && previous?.generation == member.generation:
                    ("is responding again", .green)
                case "alive": ("rejoined", .green)
                case "suspect": ("is not responding", .yellow)
                case "dead": ("is dead", .red)
                case "left": ("left the cluster", nil)
                default: ("is \(member.state)", nil)
                }
            return Event(at: member.since, text: "\(member.name) \(text)", color: color)
        }
    }

    /// Returns events for the phases of a failover that have not been reported yet.
    private mutating func takeUnreportedEvents(of failover: FailoverDocument, at now: Timestamp) -> [Event] {
        let name = "\(failover.ledger)/\(failover.term)"
        func markReportedIfNew(phase: String) -> Bool { reportedPhases.insert(name + phase).inserted }
        guard failover.recovered > 0 else { return [] }
        let tasks = pluralize(failover.recovered, "task")
        var events: [Event] = []
        if markReportedIfNew(phase: "") {
            events.append(
                Event(at: failover.at, text: "failover: \(failover.to) took over \(tasks) from \(failover.from)"))
        }
        if let start = failover.firstStart, markReportedIfNew(phase: "start") {
            var text = "work resumed"
            if let lastSeen = failover.lastHeard {
                let downtime = Double(max(0, start.milliseconds - lastSeen.milliseconds)) / 1000
                text += " \(formatSeconds(downtime)) after \(failover.from) was last seen"
            }
            events.append(Event(at: start, text: text, color: .green))
        }
        if failover.left == 0, markReportedIfNew(phase: "end") {
            let rerunNote = failover.wasRunning.map { $0 == 0 ? "" : " (\(formatCount($0)) interrupted and run again)" }
            events.append(
                Event(at: now, text: "\(tasks) from \(failover.from) finished\(rerunNote ?? "")", color: .green))
        }
        return events
    }
}
