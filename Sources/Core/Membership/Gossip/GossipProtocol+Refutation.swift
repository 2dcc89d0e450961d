import ApusPrimitives

/// Handles rumors about this node. The node refutes a suspicion, but must accept being declared dead, with one
/// exception.
///
/// After a partition, two members may each consider the other dead. Both could rejoin under new generations, but then
/// the majority would be disrupted by a minority's mistake. Instead, the member that outranks the other (by view
/// number, then by name) ignores the declaration and sends its own. The same rule applies to a declaration from an
/// unknown generation, such as a node that could receive but not send, and has since rejoined.
extension GossipProtocol {
    var ownRumor: Rumor { Rumor(own, reportedBy: own.id.name) }

    mutating func handleRumorAboutSelf(
        _ rumor: Rumor, from source: RumorSource, corrections: inout [Rumor], at now: Instant,
        into effects: inout [Effect]
    ) {
        guard rumor.subject == own.id else {
            if rumor.subject.generation > own.id.generation {
                handleRumorOfLaterOwnGeneration(rumor, at: now, into: &effects)
            } else if rumor.state.isLiving {
                corrections.append(ownRumor)
            }
            return
        }
        guard phase == .active else { return }
        switch rumor {
        case .alive(_, let incarnation, _):
            // Only this node should raise its own incarnation number. If a higher number is circulating anyway, this
            // node must exceed it, or peers would ignore its announcements.
            if incarnation > own.incarnation { announceAlive(withIncarnationAbove: incarnation) }
        case .suspect(_, let incarnation, _, _):
            if incarnation >= own.incarnation {
                pacing.health.worsenScore()
                announceAlive(withIncarnationAbove: incarnation)
            }
            corrections.append(ownRumor)
        case .dead, .left:
            acceptOwnDeath(declaredBy: source, into: &effects)
        }
    }

    /// Handles a rumor about a later generation of this node's name.
    mutating func handleRumorOfLaterOwnGeneration(_ rumor: Rumor, at now: Instant, into effects: inout [Effect]) {
        if rumor.state.isLiving || !tryRequestRestart(aboveGenerationOf: rumor.subject, into: &effects) {
            recordNameConflict(with: rumor.subject, isConfirmed: false, at: now, into: &effects)
        }
    }

    /// Gossips that this node is alive, with an incarnation higher than `incarnation`.
    mutating func announceAlive(withIncarnationAbove incarnation: Incarnation) {
        own.incarnation = max(own.incarnation, incarnation).next
        queue.enqueue(ownRumor)
        timers.requestUrgentGossip()
    }

    mutating func acceptOwnDeath(declaredBy source: RumorSource, into effects: inout [Effect]) {
        guard phase == .active, !isDeclaredDead else { return }
        isDeclaredDead = true
        effects.append(.declaredDead(by: source.id))
    }

    func isRumorOfOwnDeath(_ rumor: Rumor) -> Bool { rumor.subject == own.id && !rumor.state.isLiving }

    /// Returns whether this node may keep running when this node and `source` each consider the other dead. Both nodes
    /// compute the same winner.
    ///
    /// The higher view number wins, and the lower name breaks a tie. A gap of at least `Limits.minimumForcedLead` shows
    /// that the higher view was forced. The lower view number then wins, because the side that kept running without a
    /// forced view is the majority.
    func winsMutualDeathClaim(against source: RumorSource) -> Bool {
        guard source.viewNumber != own.viewNumber else { return own.id.name < source.id.name }
        let isAhead = own.viewNumber > source.viewNumber
        let gap = isAhead ? own.viewNumber - source.viewNumber : source.viewNumber - own.viewNumber
        return isAhead == (gap < Limits.minimumForcedLead)
    }

    /// Handles a message from another process that uses this node's name. Anyone can forge a single datagram, so the
    /// conflict is confirmed only when that process acknowledges a ping.
    mutating func handleMessageFromNodeWithSameName(
        _ message: GossipMessage, from address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        let sender = message.sender
        guard sender != own.id else { return }
        if case .ping(let sequence, own.id) = message.body {
            return send(.ack(sequence: sequence, of: own.id), to: address, into: &effects)
        }
        if case .ack(let sequence, sender) = message.body, sequence == nameConflict?.sequence {
            return recordNameConflict(with: sender, isConfirmed: true, at: now, into: &effects)
        }
        recordNameConflict(with: sender, isConfirmed: false, at: now, into: &effects)
        guard let known = nameConflict, known.generation == sender.generation, !known.isReported,
            tryConsumeReplyBudget()
        else { return }
        // Reuses the sequence number, because the other process may send more messages before its ack arrives.
        let sequence = known.sequence ?? probes.allocateSequenceNumber()
        nameConflict?.sequence = sequence
        send(.ping(sequence: sequence, target: sender), to: address, into: &effects)
    }

    /// Records that a later generation of this node's name exists, and reports a name conflict once it is certain.
    ///
    /// Rumors alone may describe a process that has exited, if this node has a new disk and its clock was set back.
    /// Peers soon detect that exit, and this node then supersedes the generation. The conflict is real if the
    /// generation responds itself, or is still considered alive after `nameConflictTimeout`.
    mutating func recordNameConflict(with id: NodeID, isConfirmed: Bool, at now: Instant, into effects: inout [Effect])
    {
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

    /// Requests a restart with a generation above that of `id`, an ended process that had this node's name.
    ///
    /// - Returns: False if the generation of `id` exceeds `Generation.last`. No clock produces such a generation, and
    ///   this node cannot safely exceed it.
    private mutating func tryRequestRestart(aboveGenerationOf id: NodeID, into effects: inout [Effect]) -> Bool {
        guard id.generation <= .last else { return false }
        guard phase == .active, !isDeclaredDead else { return true }
        isDeclaredDead = true
        effects.append(.laterGenerationEnded(id))
        return true
    }

    mutating func changeProfile(to profile: MemberProfile) {
        guard profile != own.profile else { return }
        own.profile = profile
        announceAlive(withIncarnationAbove: own.incarnation)
    }
}
