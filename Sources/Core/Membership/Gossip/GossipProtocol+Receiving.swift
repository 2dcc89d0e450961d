import ApusPrimitives

/// Handles incoming gossip datagrams.
extension GossipProtocol {
    mutating func receive(
        _ message: GossipMessage, from address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        guard phase != .gone else { return }
        let sender = message.sender
        guard acceptIfClusterMatches(message, from: address) else {
            // A sender that has no cluster yet does not belong to another cluster with the same name.
            let isForeign = message.cluster != 0 && cluster != 0
            if isForeign { foreignNodes.recordDatagram(senderName: sender.name, from: address, at: now) }
            return
        }
        guard sender.name != own.id.name else {
            return handleMessageFromNodeWithSameName(message, from: address, at: now, into: &effects)
        }
        var index = table.index(of: sender.name)
        if let index, isEndedGeneration(sender, inRowAt: index) {
            return handleMessageFromEndedGeneration(
                message, knownMember: table.rows[index], from: address, at: now, into: &effects)
        }
        let isUnknownSender = index.map { table.rows[$0].id.generation != sender.generation } ?? true
        let needsState = table.livingCount == 0 || joins.awaitsWelcome && isUnknownSender
        var corrections: [Rumor] = []
        if !message.rumors.isEmpty {
            let source = RumorSource(id: sender, viewNumber: message.viewNumber)
            if isUnknownSender, message.rumors.contains(where: isRumorOfOwnDeath), winsMutualDeathClaim(against: source)
            {
                return rejectUnknownAccuser(sender, at: address, into: &effects)
            }
            for rumor in message.rumors.prefix(GossipMessage.maximumRumors)
            where shouldApplyRumor(rumor, carriedBy: message) {
                applyRumor(rumor, from: source, corrections: &corrections, at: now, into: &effects)
            }
            index = table.index(of: sender.name)
        }
        let isKnown = storeLoadIfSenderIsLiving(from: message, inRowAt: index, at: now, into: &effects)
        if case .ping(let sequence, own.id) = message.body {
            let leaveRumors = phase == .active ? [] : [ownRumor]
            let rumors = leaveRumors + corrections + suspicionRumors(about: sender)
            send(.ack(sequence: sequence, of: own.id), to: address, leadingRumors: rumors, into: &effects)
        } else if !corrections.isEmpty, tryConsumeReplyBudget() {
            send(.gossip, to: address, leadingRumors: corrections, into: &effects)
        }
        handleMessageBody(
            message, from: address, isSenderKnown: isKnown, needsMemberList: needsState, at: now, into: &effects)
    }

    /// Returns whether the process `id` is dead, has left, or was replaced by a later generation of the same name. Most
    /// rumors from such a process are ignored; `GossipProtocol+Refutation.swift` describes the exceptions.
    ///
    /// - Parameter index: The index of the member table's row for `id.name`.
    func isEndedGeneration(_ id: NodeID, inRowAt index: Int) -> Bool {
        let known = table.rows[index].id.generation
        return id.generation < known || id.generation == known && !table.rows[index].state.isLiving
    }

    /// Returns whether to trust a rumor. Accusations against other members are ignored if the sender is unknown or
    /// joining, because the sender has been out of contact.
    private func shouldApplyRumor(_ rumor: Rumor, carriedBy message: GossipMessage) -> Bool {
        if rumor.state == .alive || rumor.subject.name == own.id.name { return true }
        return message.body != .join
            && table.index(of: message.sender.name).map { table.rows[$0].id == message.sender } ?? false
    }

    /// Responds to an unknown node that claims that this node is dead, by declaring the unknown node dead. The unknown
    /// node is the one that was out of contact, so it has to rejoin.
    private mutating func rejectUnknownAccuser(_ accuser: NodeID, at address: Address, into effects: inout [Effect]) {
        guard tryConsumeReplyBudget() else { return }
        let deathRumor = Rumor.dead(accuser, Incarnation(0), by: own.id.name, isProven: false)
        send(.gossip, to: address, leadingRumors: [deathRumor], into: &effects)
    }

    private mutating func handleMessageFromEndedGeneration(
        _ message: GossipMessage, knownMember: MemberRecord, from address: Address, at now: Instant,
        into effects: inout [Effect]
    ) {
        let source = RumorSource(id: message.sender, viewNumber: message.viewNumber)
        // If a later generation has taken this node's name, members ignore this node's pings, and this node ends up
        // considering them all dead. Messages from those supposedly dead members are then the only way to learn of the
        // later generation.
        if let later = message.rumors.first(where: { $0.subject.name == own.id.name && $0.subject > own.id }) {
            return handleRumorOfLaterOwnGeneration(later, at: now, into: &effects)
        }
        if message.rumors.contains(where: isRumorOfOwnDeath), !winsMutualDeathClaim(against: source) {
            acceptOwnDeath(declaredBy: source, into: &effects)
        } else if tryConsumeReplyBudget() {
            send(.gossip, to: address, leadingRumors: [Rumor(knownMember, reportedBy: own.id.name)], into: &effects)
        }
    }

    /// Stores the load and view number from the message header. Returns whether the sender is a living member.
    private mutating func storeLoadIfSenderIsLiving(
        from message: GossipMessage, inRowAt index: Int?, at now: Instant, into effects: inout [Effect]
    ) -> Bool {
        guard let index, table.rows[index].id.generation == message.sender.generation,
            table.rows[index].state.isLiving
        else { return false }
        if table.storeLoadIfChanged(message.load, viewNumber: message.viewNumber, forMemberAt: index, reportedAt: now) {
            effects.append(.loadChanged(message.sender, message.load, viewNumber: message.viewNumber))
        }
        return true
    }

    private mutating func handleMessageBody(
        _ message: GossipMessage, from address: Address, isSenderKnown: Bool, needsMemberList: Bool, at now: Instant,
        into effects: inout [Effect]
    ) {
        switch message.body {
        case .ping(_, let target):
            // The ping is addressed to another generation of this node's name, so the sender needs the current one.
            if target.name == own.id.name, target != own.id, tryConsumeReplyBudget() {
                send(.gossip, to: address, leadingRumors: [ownRumor], into: &effects)
            }
        case .pingRequest(let sequence, let target, _):
            handlePingRequest(sequence: sequence, target: target, origin: address, at: now, into: &effects)
        case .ack(let sequence, let member):
            handleAck(sequence: sequence, of: member, from: message.sender, at: now, into: &effects)
        case .nack(let sequence):
            probes.recordNack(sequence: sequence, from: message.sender.name)
        case .join:
            if phase == .active, tryConsumeReplyBudget() { send(makeWelcomeMessage(), to: address, into: &effects) }
            return
        case .welcome:
            if isSenderKnown, needsMemberList {
                joins.awaitsWelcome = false
                effects.append(.pushPull(message.sender))
            }
            return
        case .gossip: break
        }
        // This node does not know the sender, so it sends a join, which makes the two nodes introduce themselves.
        if !isSenderKnown, phase == .active, tryConsumeReplyBudget() {
            send(.join, to: address, leadingRumors: [ownRumor], into: &effects)
        }
    }
}
