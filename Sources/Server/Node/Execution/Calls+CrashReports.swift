import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// What ran at a node that has just ended, as far as the ledgers of the sender show it.
struct CrashReport: Hashable, Sendable {
    var subject: NodeID
    var digests: [UInt64]
    /// The sender has read all that the subject has sent to it.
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

// Clients that had no answer ask the next node within milliseconds, long before a view says what becomes of the first one's tasks.
extension NodeContext {
    /// A link with `peer` has ended without a word, or a view has left it out. There are two links, and either may be seen to end first.
    ///
    /// - Parameters:
    ///   - isLost: the other side has closed it, as a process does that ends. It has not just fallen silent.
    ///   - isInbound: it is that by which `peer` has sent its leases, so that no more of them will come.
    func reportCrashSuspects(of peer: NodeID, isLost: Bool = false, isInbound: Bool = false) {
        guard suspects != nil, !isInbound || views.isListed(peer) else { return }
        let others = peers.values.filter { $0 != peer && isLinked($0) }.sorted()
        if isLost, views.isListed(peer) {
            updateInvestigation(about: peer) { $0.recordLostLink(peer, awaiting: Set(others + [identity])) }
        }
        let begun =
            replicas.copies.flatMap { $0.state.startedTasks(by: peer) }
            + components.queue.onLoop { $0.owner.startedTasks(by: peer) }
        let digests = Array(Set(begun.lazy.map(WorkDigest.compute)).prefix(Limits.suspects))
        guard isInbound || !digests.isEmpty else { return }
        let crashReport = CrashReport(subject: peer, digests: digests, isComplete: isInbound)
        handleCrashReport(crashReport, from: identity)
        for other in others { notify(.suspects, crashReport, to: other) }
    }

    fileprivate func handleCrashReport(_ crashReport: CrashReport, from reporter: NodeID) {
        let subject = crashReport.subject
        suspects?.add(crashReport.digests)
        if crashReport.isComplete, views.isListed(subject) {
            updateInvestigation(about: subject) { $0.recordReport(about: subject, from: reporter) }
        }
        guard !crashReport.digests.isEmpty else { return }
        logger.info(
            "a node died while running tasks; similar tasks will first run in isolated processes",
            metadata: ["peer": "\(subject)", "count": "\(crashReport.digests.count)", "witness": "\(reporter)"])
    }

    private func updateInvestigation(about subject: NodeID, _ change: (inout CrashInvestigations) -> Void) {
        guard let suspects else { return }
        var isNew = false
        suspects.updateInvestigations { investigations in
            isNew = !investigations.contains(subject)
            change(&investigations)
        }
        guard isNew else { return }
        _ = scheduler.schedule(after: Limits.crashInvestigationTimeout) {
            suspects.updateInvestigations { $0.remove(subject) }
        }
    }
}
