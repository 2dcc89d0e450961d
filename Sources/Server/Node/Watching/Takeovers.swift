import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// The takeovers that this node has made, and how they go on.
struct Takeovers {
    private(set) var all: [Takeover] = []
    /// Some of them wait for their first start.
    private(set) var areAwaited = false

    mutating func add(_ takeover: Takeover) {
        all.append(takeover)
        all.removeFirst(max(0, all.count - Limits.takeovers))
        areAwaited = true
    }

    /// Tasks of these ledgers have begun.
    mutating func began(_ ledgers: some Sequence<LedgerID>, at now: Timestamp) {
        guard areAwaited else { return }
        let ledgers = Set(ledgers)
        for place in all.indices where all[place].course?.firstStart == nil && ledgers.contains(all[place].ledger) {
            all[place].course?.firstStart = now
        }
        areAwaited = all.contains { $0.recovered > 0 && $0.course?.firstStart == nil }
    }

    /// - Parameter open: open tasks of a ledger that is served in this term; nil: it is not.
    func told(open: (LedgerID, Term) -> Int?) -> [Takeover] {
        all.map { takeover in
            var takeover = takeover
            takeover.course?.left = UInt64(open(takeover.ledger, takeover.term) ?? 0)
            return takeover
        }
    }
}

extension OwnedQueue {
    var toldTakeovers: [Takeover] {
        takeovers.told { ledger, term in owner.term(of: ledger) == term ? owner.openCount(of: ledger) : nil }
    }

    func noteTakeover(_ record: TaskOwner.TakeoverRecord, from former: NodeName) {
        func wallClock(_ instant: Instant) -> Timestamp {
            Timestamp(milliseconds: node.timestamp.milliseconds - (node.now - instant).milliseconds)
        }
        node.past.tookOver(from: former, in: view?.number ?? 0)
        node.meters.onLoop.takeovers += 1
        node.meters.onLoop.recovered += UInt64(record.recovered)
        let member = node.colleagues.membership.onLoop { $0.members.last { $0.id.name == former } }
        // A node that shuts down in order hands its ledgers over. That is not a failover, so it is not reported as one.
        guard view?.member(former)?.isDraining != true, member?.state != .left else { return }
        takeovers.add(
            Takeover(
                ledger: record.ledger, term: record.term, from: former, to: node.name, at: node.timestamp,
                recovered: UInt64(record.recovered),
                course: Takeover.Course(
                    // The system ends the links of a process that is killed: until then it was there.
                    lastHeard: [member?.heardAt, node.lostLink(to: former)].compactMap(\.self).max().map(wallClock),
                    decidedAt: member.flatMap { $0.state.isLiving ? nil : wallClock($0.since) },
                    wasRunning: UInt64(record.cutOff))))
    }
}
