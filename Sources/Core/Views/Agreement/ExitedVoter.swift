public import ApusPrimitives

/// A voter whose process has exited, and whose votes a surviving node on the same machine casts in its place.
///
/// For each message, the survivor locks the voter's data directory, runs the voter's own state machine on the stored
/// record, writes the record back and only then counts the reply. To Paxos, this is a voter that starts, handles one
/// message and crashes. The view is therefore decided by an ordinary majority, with these consequences:
/// - An outdated survivor learns of the views and votes that it missed, before it can decide anything.
/// - The voters find the survivor's view when they restart, so they cannot continue from the view before it.
public struct ExitedVoter: Hashable, Sendable {
    public let voter: StoreHolder
    /// The view whose successor is being decided.
    private let view: View

    init(_ voter: StoreHolder, of view: View) {
        self.voter = voter
        self.view = view
    }

    /// Applies `message` to the voter's record, and returns the voter's reply, if any. The caller must hold the lock on
    /// the voter's data directory, and must make the record durable before it uses the reply.
    public func handle(_ message: ViewMessage, updating record: inout VoterRecord) -> ViewMessage? {
        // A record from before the listed process started is an outdated copy, which has forgotten votes.
        guard var member = view.member(voter.name), record.generation >= member.id.generation else { return nil }
        member.id = NodeID(name: voter.name, generation: record.generation)
        // The voter may have exited before it learned of `view`.
        let announcement = ViewMessage(
            cluster: view.cluster, sender: message.sender, number: view.number, body: .decided(view))
        var agreement = ViewAgreement(myself: member, record: record, seed: 0)
        var effects: [ViewAgreement.Effect] = []
        for event in [ViewAgreement.Event.received(announcement), .received(message), .persisted(ticket: .max)] {
            agreement.handle(event, at: .zero, into: &effects)
        }
        record = agreement.record
        for case .send(let reply, message.sender.id.name, _) in effects where reply.body != .wantView { return reply }
        return nil
    }
}
