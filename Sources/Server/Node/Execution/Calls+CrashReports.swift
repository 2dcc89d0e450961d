import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// The tasks that were running on a node that just died, according to the sender's ledgers and replicas.
struct CrashReport: Hashable, Sendable {
    var subject: NodeID
    var digests: [UInt64]
    /// Whether this is the sender's final report about the dead node (`subject`). True once the sender has processed
    /// every message from that node, and so cannot discover more tasks that were running there.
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
        .record {
            try CrashReport(
                subject: $0.next(\.subject, .nodeID),
                digests: $0.next(\.digests, .uint64.array(upTo: Limits.suspects, "suspects")),
                isComplete: $0.next(\.isComplete, .bool))
        }
    }
}

// A crash report lists the tasks that were running on a node when it died. Nodes exchange these reports immediately,
// without waiting for a view change, because a client may resubmit the task that caused the crash to another node
// within milliseconds.
extension NodeContext {
    /// Reports the tasks that were running on `peer` to all connected nodes, because one of those tasks may have
    /// crashed `peer`.
    ///
    /// Called when a connection to `peer` ends unexpectedly, or when a view removes `peer`. Two nodes have one
    /// connection in each direction, and either connection may end first.
    ///
    /// - Parameters:
    ///   - wasClosedByPeer: Whether the peer closed the connection, as an exiting process does, rather than going
    ///     silent.
    ///   - isInboundLink: Whether the ended connection is the one on which the peer sent its leases. If so, no more
    ///     leases can arrive.
    func reportCrashSuspects(of peer: NodeID, wasClosedByPeer: Bool = false, isInboundLink: Bool = false) {
        guard platform.suspects != nil, !isInboundLink || isNameListedInView(peer) else { return }
        let others = links.peers.values.filter { $0 != peer && links.isLinked($0) }.indexSorted()
        if wasClosedByPeer, isNameListedInView(peer) {
            updateCrashInvestigation(about: peer) {
                $0.recordLostLink(to: peer, awaitingReportsFrom: Set(others + [identity]))
            }
        }
        let begun =
            replicas.onLoop { $0.copies }.flatMap { $0.state.startedTasks(by: peer) }
            + queue.onLoop { $0.owner.inspector.startedTasks(by: peer) }
        let digests = Array(Set(begun.lazy.map(WorkDigest.compute)).prefix(Limits.suspects))
        guard isInboundLink || !digests.isEmpty else { return }
        let crashReport = CrashReport(subject: peer, digests: digests, isComplete: isInboundLink)
        handleCrashReport(crashReport, from: identity)
        for other in others { rpc.notify(.suspects, crashReport, to: other) }
    }

    fileprivate func handleCrashReport(_ crashReport: CrashReport, from reporter: NodeID) {
        let subject = crashReport.subject
        platform.suspects?.addSuspects(taskDigests: crashReport.digests)
        if crashReport.isComplete, isNameListedInView(subject) {
            updateCrashInvestigation(about: subject) { $0.recordReport(about: subject, from: reporter) }
        }
        guard !crashReport.digests.isEmpty else { return }
        logger.info(
            "a node died while running tasks; similar tasks will first run in isolated processes",
            metadata: ["peer": "\(subject)", "count": "\(crashReport.digests.count)", "witness": "\(reporter)"])
    }

    private func updateCrashInvestigation(about subject: NodeID, _ mutate: (inout CrashInvestigations) -> Void) {
        guard let suspects = platform.suspects else { return }
        var isNew = false
        suspects.updateInvestigations { investigations in
            isNew = !investigations.isInvestigating(subject)
            mutate(&investigations)
        }
        guard isNew else { return }
        _ = scheduler.schedule(after: Limits.crashInvestigationTimeout) {
            suspects.updateInvestigations { $0.removeInvestigation(of: subject) }
        }
    }
}
