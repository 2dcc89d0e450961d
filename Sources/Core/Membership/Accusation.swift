import ApusPrimitives

/// What others say of this node: it refutes suspicions; a verdict it has to accept, with one exception.
///
/// After a partition two members may hold each other dead. Both returning under new generations would do, but a
/// majority would then pay for what a minority believed. So the one that outranks the other, by view number and then by
/// name, ignores the verdict and passes its own. The same holds for the verdict of a generation never met: one that
/// could hear but not be heard, say, and has returned meanwhile.
extension Membership {
    var ownRumor: Rumor { Rumor(own, toldBy: own.id.name) }

    mutating func hearOfMyself(
        _ rumor: Rumor, from teller: Teller, corrections: inout [Rumor], at now: Instant,
        into effects: inout [Effect]
    ) {
        guard rumor.subject == own.id else {
            if rumor.subject.generation > own.id.generation {
                hearOfLater(rumor, at: now, into: &effects)
            } else if rumor.state.isLiving {
                corrections.append(ownRumor)
            }
            return
        }
        guard phase == .active else { return }
        switch rumor {
        case .alive(_, let incarnation, _):
            // Nobody but this node raises it; but once somebody has, lower ones would be ignored.
            if incarnation > own.incarnation { announce(above: incarnation) }
        case .suspect(_, let incarnation, _, _):
            if incarnation >= own.incarnation {
                health.worsen()
                announce(above: incarnation)
            }
            corrections.append(ownRumor)
        case .dead, .left:
            condemn(by: teller, into: &effects)
        }
    }

    /// The rumor is of a later generation of this node's name.
    mutating func hearOfLater(_ rumor: Rumor, at now: Instant, into effects: inout [Effect]) {
        if rumor.state.isLiving || !outlive(rumor.subject, into: &effects) {
            noticeRival(rumor.subject, isItself: false, at: now, into: &effects)
        }
    }

    /// Spreads that this node is alive, under an incarnation that overrides `incarnation`.
    mutating func announce(above incarnation: Incarnation) {
        own.incarnation = max(own.incarnation, incarnation).next
        queue.enqueue(ownRumor)
        isUrgent = true
    }

    mutating func condemn(by teller: Teller, into effects: inout [Effect]) {
        guard phase == .active, !isCondemned else { return }
        isCondemned = true
        effects.append(.declaredDead(by: teller.id))
    }

    func isVerdictOnMyself(_ rumor: Rumor) -> Bool { rumor.subject == own.id && !rumor.state.isLiving }

    /// Whether, of two that hold each other dead, this one stays. Both sides come to the same answer.
    ///
    /// A view whose number has jumped was forced without the others. If those go on they are a majority, and stay.
    func outranks(_ teller: Teller) -> Bool {
        guard teller.viewNumber != own.viewNumber else { return own.id.name < teller.id.name }
        let isAhead = own.viewNumber > teller.viewNumber
        let ahead = isAhead ? own.viewNumber - teller.viewNumber : teller.viewNumber - own.viewNumber
        return isAhead == (ahead < Limits.leastJump)
    }

    /// Somebody speaks under this node's name. One datagram may come from anybody, and does not end a node: only an answer to a
    /// ping shows that a process is there.
    mutating func meetRival(
        _ message: GossipMessage, from address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        let sender = message.sender
        guard sender != own.id else { return }
        if case .ping(let sequence, own.id) = message.body {
            return send(.ack(sequence: sequence, of: own.id), to: address, into: &effects)
        }
        if case .ack(let sequence, sender) = message.body, sequence == rival?.sequence {
            return noticeRival(sender, isItself: true, at: now, into: &effects)
        }
        noticeRival(sender, isItself: false, at: now, into: &effects)
        guard let known = rival, known.generation == sender.generation, !known.isTold, spendCourtesy() else { return }
        // The same for each ping: it may say more before its answer is here.
        let sequence = known.sequence ?? takeSequence()
        rival?.sequence = sequence
        send(.ping(sequence: sequence, target: sender), to: address, into: &effects)
    }

    /// A later generation of this node's name is about. What others say of it may be what is left of one that has ended,
    /// if this node's clock was set back since and its disk is new: they will notice soon, and then this one takes its
    /// place. If they do not, or it speaks for itself, another process has the name.
    mutating func noticeRival(_ id: NodeID, isItself: Bool, at now: Instant, into effects: inout [Effect]) {
        guard id.generation > own.id.generation, id.generation >= rival?.generation ?? own.id.generation else { return }
        if rival?.generation != id.generation { rival = Rival(generation: id.generation, since: now) }
        guard let known = rival, !known.isTold, isItself || now - known.since >= settings.rivalPatience else { return }
        rival?.isTold = true
        effects.append(.nameTaken(id))
    }

    /// That later generation is over.
    /// - Returns: whether there can be one above it, and again and again: no clock leads to so high ones.
    private mutating func outlive(_ id: NodeID, into effects: inout [Effect]) -> Bool {
        guard id.generation <= .last else { return false }
        guard phase == .active, !isCondemned else { return true }
        isCondemned = true
        effects.append(.outlived(id))
        return true
    }

    mutating func changeProfile(to profile: MemberProfile) {
        guard profile != own.profile else { return }
        own.profile = profile
        announce(above: own.incarnation)
    }
}
