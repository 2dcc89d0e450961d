import ApusPrimitives

/// Handles membership updates (rumors) about this node. If this node is suspected, it announces that it is alive. If it
/// is declared dead, it must accept that and rejoin under a new generation, with one exception.
///
/// After a partition, two members may each consider the other dead. If both rejoined, a minority's mistake would
/// disrupt the majority. The two members are therefore ranked by view number, then by name. The higher-ranked member
/// ignores the claim that it is dead, and replies that the other member is dead.
///
/// The same rule applies if the claim comes from a process that this node does not know. An example is a node that
/// could receive but not send, and has since rejoined.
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
            // Normally only this node raises its own incarnation number (the version of its `alive` announcements). If
            // a higher number is circulating anyway, this node must exceed it, or peers would ignore its announcements.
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

    /// Handles a rumor about a process that has this node's name and a higher generation number. If that process has
    /// ended, requests a restart above its generation. Otherwise, or if its generation is invalid, records a name
    /// conflict.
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

    /// Decides which of two nodes must rejoin when this node and `source` each consider the other dead. Returns true if
    /// this node wins and may keep running. Both nodes compute the same winner.
    ///
    /// The node with the higher view number wins, and the lower name breaks a tie. The exception is a difference of at
    /// least `Limits.minimumForcedLead`, which shows that the higher view was forced instead of agreed by a majority.
    /// The lower view number then wins, because the side that kept running without forcing a view is the majority.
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
        // Use the same sequence number for every ping to the process with this node's name. That process may trigger
        // several pings before its first ack arrives, and the ack must still match.
        let sequence = known.sequence ?? probes.allocateSequenceNumber()
        nameConflict?.sequence = sequence
        send(.ping(sequence: sequence, target: sender), to: address, into: &effects)
    }

    /// Records that another process has this node's name and a higher generation number. Emits `nameTaken` once it is
    /// certain that the process is still running.
    ///
    /// A rumor alone is not certain. It may describe this node's own previous process, if this node has a new disk and
    /// its clock was set back. In that case, peers soon detect that the process has exited, and this node restarts with
    /// a higher generation. The conflict is certain if the other process responds directly, or if peers still consider
    /// it alive after `nameConflictTimeout`.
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
}
