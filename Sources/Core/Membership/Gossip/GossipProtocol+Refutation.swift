import ApusPrimitives

/// What others say of this node: it refutes suspicions; a verdict it has to accept, with one exception.
///
/// After a partition two members may hold each other dead. Both returning under new generations would do, but a
/// majority would then pay for what a minority believed. So the one that outranks the other, by view number and then by
/// name, ignores the verdict and passes its own. The same holds for the verdict of a generation never met: one that
/// could hear but not be heard, say, and has returned meanwhile.
extension GossipProtocol {
    var ownRumor: Rumor { Rumor(own, reportedBy: own.id.name) }

    mutating func handleRumorAboutSelf(
        _ rumor: Rumor, from source: RumorSource, corrections: inout [Rumor], at now: Instant,
        into effects: inout [Effect]
    ) {
        guard rumor.subject == own.id else {
            if rumor.subject.generation > own.id.generation {
                handleLaterGeneration(rumor, at: now, into: &effects)
            } else if rumor.state.isLiving {
                corrections.append(ownRumor)
            }
            return
        }
        guard phase == .active else { return }
        switch rumor {
        case .alive(_, let incarnation, _):
            // Nobody but this node raises it; but once somebody has, lower ones would be ignored.
            if incarnation > own.incarnation { announceAlive(above: incarnation) }
        case .suspect(_, let incarnation, _, _):
            if incarnation >= own.incarnation {
                health.worsen()
                announceAlive(above: incarnation)
            }
            corrections.append(ownRumor)
        case .dead, .left:
            acceptOwnDeath(declaredBy: source, into: &effects)
        }
    }

    /// The rumor is of a later generation of this node's name.
    mutating func handleLaterGeneration(_ rumor: Rumor, at now: Instant, into effects: inout [Effect]) {
        if rumor.state.isLiving || !supersedeGeneration(rumor.subject, into: &effects) {
            recordNameConflict(rumor.subject, isConfirmed: false, at: now, into: &effects)
        }
    }

    /// Spreads that this node is alive, under an incarnation that overrides `incarnation`.
    mutating func announceAlive(above incarnation: Incarnation) {
        own.incarnation = max(own.incarnation, incarnation).next
        queue.enqueue(ownRumor)
        isUrgent = true
    }

    mutating func acceptOwnDeath(declaredBy source: RumorSource, into effects: inout [Effect]) {
        guard phase == .active, !isDeclaredDead else { return }
        isDeclaredDead = true
        effects.append(.declaredDead(by: source.id))
    }

    func declaresSelfDead(_ rumor: Rumor) -> Bool { rumor.subject == own.id && !rumor.state.isLiving }

    /// Whether, of two that hold each other dead, this one stays. Both sides come to the same answer.
    ///
    /// A view whose number has jumped was forced without the others. If those go on they are a majority, and stay.
    func outranks(_ source: RumorSource) -> Bool {
        guard source.viewNumber != own.viewNumber else { return own.id.name < source.id.name }
        let isAhead = own.viewNumber > source.viewNumber
        let gap = isAhead ? own.viewNumber - source.viewNumber : source.viewNumber - own.viewNumber
        return isAhead == (gap < Limits.minimumForcedLead)
    }

    /// Somebody speaks under this node's name. One datagram may come from anybody, and does not end a node: only an answer to a
    /// ping shows that a process is there.
    mutating func handleMessageFromOwnName(
        _ message: GossipMessage, from address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        let sender = message.sender
        guard sender != own.id else { return }
        if case .ping(let sequence, own.id) = message.body {
            return send(.ack(sequence: sequence, of: own.id), to: address, into: &effects)
        }
        if case .ack(let sequence, sender) = message.body, sequence == nameConflict?.sequence {
            return recordNameConflict(sender, isConfirmed: true, at: now, into: &effects)
        }
        recordNameConflict(sender, isConfirmed: false, at: now, into: &effects)
        guard let known = nameConflict, known.generation == sender.generation, !known.isReported, consumeReplyBudget()
        else { return }
        // The same for each ping: it may say more before its answer is here.
        let sequence = known.sequence ?? allocateSequenceNumber()
        nameConflict?.sequence = sequence
        send(.ping(sequence: sequence, target: sender), to: address, into: &effects)
    }

    /// A later generation of this node's name is about. What others say of it may be what is left of one that has ended,
    /// if this node's clock was set back since and its disk is new: they will notice soon, and then this one takes its
    /// place. If they do not, or it speaks for itself, another process has the name.
    mutating func recordNameConflict(_ id: NodeID, isConfirmed: Bool, at now: Instant, into effects: inout [Effect]) {
        guard id.generation > own.id.generation, id.generation >= nameConflict?.generation ?? own.id.generation else {
            return
        }
        if nameConflict?.generation != id.generation {
            nameConflict = NameConflict(generation: id.generation, since: now)
        }
        guard let known = nameConflict, !known.isReported,
            isConfirmed || now - known.since >= settings.nameConflictTimeout
        else { return }
        nameConflict?.isReported = true
        effects.append(.nameTaken(id))
    }

    /// That later generation is over.
    /// - Returns: whether there can be one above it, and again and again: no clock leads to so high ones.
    private mutating func supersedeGeneration(_ id: NodeID, into effects: inout [Effect]) -> Bool {
        guard id.generation <= .last else { return false }
        guard phase == .active, !isDeclaredDead else { return true }
        isDeclaredDead = true
        effects.append(.laterGenerationEnded(id))
        return true
    }

    mutating func changeProfile(to profile: MemberProfile) {
        guard profile != own.profile else { return }
        own.profile = profile
        announceAlive(above: own.incarnation)
    }
}
