import ApusPrimitives
import ApusTaskLedger
import ApusWire

extension Call {
    /// What ran at a node that has just ended.
    static var suspects: Call<[UInt64], Void> {
        .init(.suspects, from: .members, .array(of: .number, upTo: Limits.suspects, "suspects"), .none, by: \.slots) {
            workers, digests, _ in
            workers.node.suspects?.add(digests)
        }
    }
}

extension NodeContext {
    /// The link to `peer` has ended without a word. Clients that had no answer ask the next node within milliseconds, long before a
    /// view says what becomes of that one's tasks.
    func suspectWork(of peer: NodeID) {
        guard let suspects else { return }
        let begun =
            replicas.copies.flatMap { $0.state.begun(by: peer) }
            + colleagues.queue.onLoop { $0.owner.begun(by: peer) }
        let digests = Array(Set(begun.lazy.map(WorkDigest.of)).prefix(Limits.suspects))
        guard !digests.isEmpty else { return }
        suspects.add(digests)
        for other in peers.values.sorted() where other != peer && isLinked(other) {
            tell(.suspects, digests, to: other)
        }
    }
}
