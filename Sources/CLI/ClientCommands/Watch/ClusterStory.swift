import ApusAPIModel
import ApusAPIReports
import ApusPrimitives

/// What happens to a cluster, in sentences: found by comparing what it says now with what it said before.
///
/// So nothing is told twice, whichever node answers, and what happened between two looks has its true time.
struct ClusterStory {
    struct Event: Equatable {
        var at: Timestamp
        var text: String
        var colour: Terminal.Colour?
    }

    private var last: ClusterDocument?
    private var isSilent = false
    /// What was told of takeovers, by ledger and term.
    private var told: Set<String> = []
    private struct Warning {
        var since: Timestamp
        var isTold = false
    }
    /// Those of the last document.
    private var warnings: [String: Warning] = [:]

    /// What a cluster mends faster is not worth a line, in milliseconds.
    private static let patience: Int64 = 2000

    /// What is new since the last document. Nothing is new in the first.
    ///
    /// - Parameter now: for what no node tells the time of.
    mutating func take(_ cluster: ClusterDocument?, at now: Timestamp) -> [Event] {
        guard let cluster else {
            defer { isSilent = true }
            return isSilent || last == nil ? [] : [Event(at: now, text: "cluster is unreachable", colour: .red)]
        }
        var events: [Event] = []
        if isSilent { events.append(Event(at: now, text: "reconnected to \(cluster.answeredBy)")) }
        isSilent = false
        let before = last
        last = cluster
        guard let before else {
            // Old takeovers and warnings are in the report; only what is still to come of them is an event.
            for takeover in cluster.takeovers { _ = phases(of: takeover, at: now) }
            for warning in cluster.warnings { warnings[warning] = Warning(since: now, isTold: true) }
            return events
        }
        events += members(before, cluster, at: now)
        for takeover in cluster.takeovers { events += phases(of: takeover, at: now) }
        if !isWhole(before), isWhole(cluster) {
            let text = "replication restored: every task has \(counted(cluster.view.copies, "replica"))"
            events.append(Event(at: now, text: text, colour: .green))
        }
        events += lasting(cluster.warnings, at: now)
        return events.sorted { $0.at.milliseconds < $1.at.milliseconds }
    }

    /// Warnings that have just become old enough.
    private mutating func lasting(_ current: [String], at now: Timestamp) -> [Event] {
        var events: [Event] = []
        let before = warnings
        warnings = [:]
        for warning in current {
            var known = before[warning] ?? Warning(since: now)
            if !known.isTold, now.milliseconds - known.since.milliseconds >= Self.patience {
                events.append(Event(at: known.since, text: asCalled(warning), colour: .yellow))
                known.isTold = true
            }
            warnings[warning] = known
        }
        return events
    }

    private func isWhole(_ cluster: ClusterDocument) -> Bool {
        cluster.ledgers.allSatisfy { $0.isAvailable && $0.isFullyReplicated }
    }

    private func members(_ before: ClusterDocument, _ cluster: ClusterDocument, at now: Timestamp) -> [Event] {
        // That one joins is over in a moment: it has joined then.
        cluster.members.filter { $0.state != "joining" }.compactMap { member in
            let was = before.members.first { $0.name == member.name }
            guard was?.state != member.state || was?.generation != member.generation else {
                guard was?.load.isDraining != member.load.isDraining, member.load.isDraining else { return nil }
                return Event(at: now, text: "\(member.name) is draining", colour: .yellow)
            }
            let (text, colour): (String, Terminal.Colour?) =
                switch member.state {
                case "alive" where was == nil || was?.state == "joining": ("joined", .green)
                case "alive" where was?.state == "suspect" && was?.generation == member.generation:
                    ("is responding again", .green)
                case "alive": ("rejoined", .green)
                case "suspect": ("is not responding", .yellow)
                case "dead": ("is dead", .red)
                case "left": ("left the cluster", nil)
                default: ("is \(member.state)", nil)
                }
            return Event(at: member.since, text: "\(member.name) \(text)", colour: colour)
        }
    }

    /// Those that were not told yet.
    private mutating func phases(of takeover: TakeoverDocument, at now: Timestamp) -> [Event] {
        let name = "\(takeover.ledger)/\(takeover.term)"
        func isNew(_ phase: String) -> Bool { told.insert(name + phase).inserted }
        guard takeover.recovered > 0 else { return [] }
        let tasks = counted(takeover.recovered, "task")
        var events: [Event] = []
        if isNew("") {
            events.append(
                Event(at: takeover.at, text: "failover: \(takeover.to) took over \(tasks) from \(takeover.from)"))
        }
        if let start = takeover.firstStart, isNew("start") {
            var text = "work resumed"
            if let heard = takeover.lastHeard {
                let pause = Double(max(0, start.milliseconds - heard.milliseconds)) / 1000
                text += " \(span(pause)) after \(takeover.from) was last seen"
            }
            events.append(Event(at: start, text: text, colour: .green))
        }
        if takeover.left == 0, isNew("end") {
            let again = takeover.wasRunning.map { $0 == 0 ? "" : " (\(compact($0)) interrupted and run again)" }
            events.append(
                Event(at: now, text: "\(tasks) from \(takeover.from) finished\(again ?? "")", colour: .green))
        }
        return events
    }
}
