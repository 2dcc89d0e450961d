import ApusPrimitives

extension ViewAgreement {
    /// Handles a prepare request (Paxos phase 1). A repeated request gets another response, because the first response
    /// may have been lost.
    mutating func handlePrepare(
        _ ballot: Ballot, from sender: ViewMessage.Sender, at now: Instant, into effects: inout [Effect]
    ) {
        guard ballot.name == sender.id.name else { return }
        if let promised = record.promised, ballot < promised {
            replyWhenDurable(to: sender, with: .reject(ballot, promised: promised), into: &effects)
            return
        }
        recordPromise(ballot)
        replyWhenDurable(to: sender, with: .promise(ballot, accepted: record.accepted), into: &effects)
        postponeOwnProposal(inFavorOf: ballot, at: now)
    }

    /// Handles a proposal (Paxos phase 2), and accepts the view if it is valid and no higher ballot was promised.
    mutating func handleProposal(
        _ view: View, in ballot: Ballot, from sender: ViewMessage.Sender, at now: Instant, into effects: inout [Effect]
    ) {
        guard ballot.name == sender.id.name, let current = record.view else { return }
        if let promised = record.promised, ballot < promised {
            replyWhenDurable(to: sender, with: .reject(ballot, promised: promised), into: &effects)
            return
        }
        if let accepted = record.accepted, accepted.ballot == ballot {
            guard accepted.view == view else {
                effects.append(.rejected(.conflictingProposal(ballot), from: sender.id.name))
                return
            }
        } else {
            do throws(ViewError) {
                try view.validate(after: current)
            } catch {
                effects.append(.rejected(.invalidView(error), from: sender.id.name))
                return
            }
            recordPromise(ballot)
            invariant(
                record.promised == ballot, "a view is accepted in ballot \(ballot), which is not the promised one")
            record.accepted = AcceptedView(ballot: ballot, view: view)
            writes.markDirty()
        }
        replyWhenDurable(to: sender, with: .accepted(ballot), into: &effects)
        postponeOwnProposal(inFavorOf: ballot, at: now)
    }

    private mutating func recordPromise(_ ballot: Ballot) {
        invariant(record.promised.map { $0 <= ballot } ?? true, "the promise would go back to ballot \(ballot)")
        highestRound = max(highestRound, ballot.round)
        guard record.promised != ballot else { return }
        record.promised = ballot
        writes.markDirty()
    }

    /// Sends a reply to a proposer once the current voter record is on disk. If the proposer is this node, the reply is
    /// counted locally instead.
    private mutating func replyWhenDurable(
        to proposer: ViewMessage.Sender, with body: ViewMessage.Body, into effects: inout [Effect]
    ) {
        guard let view = record.view else { return }
        let message = makeMessage(body, viewNumber: view.number &+ 1)
        if proposer.id == myself.id {
            writes.deferUntilDurable(.count(message))
        } else {
            writes.deferUntilDurable(.send(message, to: proposer.id.name, address: proposer.address))
        }
    }
}
