import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// The tasks that were running on a node that just died, according to the sender's ledgers and replicas.
struct CrashReport: Hashable, Sendable {
    var subject: NodeID
    var digests: [UInt64]
    /// Whether the sender has processed every message that it received from `subject`.
    var isComplete: Bool
}

extension Call {
    static var suspects: Call<CrashReport, Void> {
        .init(.suspects, from: .members, .crashReport, .none, by: \.slots) { slots, crashReport, reporter in
            slots.node.handleCrashReport(crashReport, from: reporter)
        }
    }
}

extension Codec {
    static var crashReport: Codec<CrashReport> {
        let digests = Codec<[UInt64]>.array(of: .number, upTo: Limits.suspects, "suspects")
        return .init(
            { writer, crashReport in
                writer.writeNodeID(crashReport.subject)
                digests.write(&writer, crashReport.digests)
                writer.writeBool(crashReport.isComplete)
            },
            { CrashReport(subject: try $0.readNodeID(), digests: try digests.read(&$0), isComplete: try $0.readBool()) }
        )
    }
}

// Crash reports are exchanged immediately, because clients retry at another node within milliseconds, long before a
// view reassigns the dead node's tasks.
extension NodeContext {
    /// Reports the tasks that were running on `peer`, after a link to it ended without a goodbye or a view removed it.
    /// Each pair of nodes has two links, and either may end first.
    ///
    /// - Parameters:
    ///   - isLost: Whether the peer closed the connection, as an exiting process does, rather than going silent.
    ///   - isInbound: Whether the link carried the peer's leases, so that no more leases can arrive.
    func reportCrashSuspects(of peer: NodeID, isLost: Bool = false, isInbound: Bool = false) {
        guard platform.suspects != nil, !isInbound || views.isNameListedInView(peer) else { return }
        let others = links.peers.values.filter { $0 != peer && links.isLinked($0) }.sorted()
        if isLost, views.isNameListedInView(peer) {
            updateInvestigation(about: peer) { $0.recordLostLink(peer, awaiting: Set(others + [identity])) }
        }
        let begun =
            replicas.copies.flatMap { $0.state.startedTasks(by: peer) }
            + components.queue.onLoop { $0.owner.inspector.startedTasks(by: peer) }
        let digests = Array(Set(begun.lazy.map(WorkDigest.compute)).prefix(Limits.suspects))
        guard isInbound || !digests.isEmpty else { return }
        let crashReport = CrashReport(subject: peer, digests: digests, isComplete: isInbound)
        handleCrashReport(crashReport, from: identity)
        for other in others { rpc.notify(.suspects, crashReport, to: other) }
    }

    fileprivate func handleCrashReport(_ crashReport: CrashReport, from reporter: NodeID) {
        let subject = crashReport.subject
        platform.suspects?.add(crashReport.digests)
        if crashReport.isComplete, views.isNameListedInView(subject) {
            updateInvestigation(about: subject) { $0.recordReport(about: subject, from: reporter) }
        }
        guard !crashReport.digests.isEmpty else { return }
        logger.info(
            "a node died while running tasks; similar tasks will first run in isolated processes",
            metadata: ["peer": "\(subject)", "count": "\(crashReport.digests.count)", "witness": "\(reporter)"])
    }

    private func updateInvestigation(about subject: NodeID, _ change: (inout CrashInvestigations) -> Void) {
        guard let suspects = platform.suspects else { return }
        var isNew = false
        suspects.updateInvestigations { investigations in
            isNew = !investigations.isInvestigating(subject)
            change(&investigations)
        }
        guard isNew else { return }
        _ = scheduler.schedule(after: Limits.crashInvestigationTimeout) {
            suspects.updateInvestigations { $0.remove(subject) }
        }
    }
}
