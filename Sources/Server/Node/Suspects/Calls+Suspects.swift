import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// What ran at a node that has just ended, as far as the ledgers of the sender show it.
struct Testimony: Hashable, Sendable {
    var subject: NodeID
    var digests: [UInt64]
    /// The sender has read all that the subject has sent to it.
    var isWhole: Bool
}

extension Call {
    static var suspects: Call<Testimony, Void> {
        .init(.suspects, from: .members, .testimony, .none, by: \.slots) { slots, testimony, witness in
            slots.node.take(testimony, of: witness)
        }
    }
}

extension Codec {
    static var testimony: Codec<Testimony> {
        let digests = Codec<[UInt64]>.array(of: .number, upTo: Limits.suspects, "suspects")
        return .init(
            { writer, testimony in
                writer.nodeID(testimony.subject)
                digests.write(&writer, testimony.digests)
                writer.bool(testimony.isWhole)
            }, { Testimony(subject: try $0.nodeID(), digests: try digests.read(&$0), isWhole: try $0.bool()) })
    }
}

// Clients that had no answer ask the next node within milliseconds, long before a view says what becomes of the first one's tasks.
extension NodeContext {
    /// A link with `peer` has ended without a word, or a view has left it out. There are two links, and either may be seen to end first.
    ///
    /// - Parameters:
    ///   - isLost: the other side has closed it, as a process does that ends. It has not just fallen silent.
    ///   - isInbound: it is that by which `peer` has sent its leases, so that no more of them will come.
    func suspectWork(of peer: NodeID, isLost: Bool = false, isInbound: Bool = false) {
        guard suspects != nil, !isInbound || views.lists(peer) else { return }
        let others = peers.values.filter { $0 != peer && isLinked($0) }.sorted()
        if isLost, views.lists(peer) {
            changeInquest(about: peer) { $0.lost(peer, awaiting: Set(others + [identity])) }
        }
        let begun =
            replicas.copies.flatMap { $0.state.begun(by: peer) }
            + colleagues.queue.onLoop { $0.owner.begun(by: peer) }
        let digests = Array(Set(begun.lazy.map(WorkDigest.of)).prefix(Limits.suspects))
        guard isInbound || !digests.isEmpty else { return }
        let testimony = Testimony(subject: peer, digests: digests, isWhole: isInbound)
        take(testimony, of: identity)
        for other in others { tell(.suspects, testimony, to: other) }
    }

    fileprivate func take(_ testimony: Testimony, of witness: NodeID) {
        let subject = testimony.subject
        suspects?.add(testimony.digests)
        if testimony.isWhole, views.lists(subject) {
            changeInquest(about: subject) { $0.heard(of: subject, from: witness) }
        }
        guard !testimony.digests.isEmpty else { return }
        logger.info(
            "a node died while running tasks; similar tasks will first run in isolated processes",
            metadata: ["peer": "\(subject)", "count": "\(testimony.digests.count)", "witness": "\(witness)"])
    }

    private func changeInquest(about subject: NodeID, _ change: (inout Inquests) -> Void) {
        guard let suspects else { return }
        var isNew = false
        suspects.changeInquests { inquests in
            isNew = !inquests.knows(subject)
            change(&inquests)
        }
        guard isNew else { return }
        _ = scheduler.schedule(after: Limits.inquestPatience) { suspects.changeInquests { $0.forget(subject) } }
    }
}
