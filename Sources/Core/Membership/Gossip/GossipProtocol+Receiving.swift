import ApusPrimitives

/// Handles incoming gossip datagrams.
extension GossipProtocol {
    mutating func receive(
        _ message: GossipMessage, from address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        guard phase != .gone else { return }
        let sender = message.sender
        guard acceptIfClusterMatches(message, from: address) else {
            // Record the sender as foreign (a member of another cluster with the same name) only if both nodes have a
            // cluster ID. An ID of 0 means that the node has no cluster yet.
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

    /// Returns whether to trust a membership update (rumor). A rumor that another member is suspected, dead or departed
    /// is ignored if the sender is unknown or still joining. Such a sender has been out of contact, so its information
    /// may be outdated.
    private func shouldApplyRumor(_ rumor: Rumor, carriedBy message: GossipMessage) -> Bool {
        if rumor.state == .alive || rumor.subject.name == own.id.name { return true }
        return message.body != .join
            && table.index(of: message.sender.name).map { table.rows[$0].id == message.sender } ?? false
    }

    /// Handles an unknown node's claim that this node is dead, by replying that the unknown node is dead instead. The
    /// unknown node is the one that was out of contact, so it has to rejoin.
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
        // Look for a rumor about a newer process that uses this node's name, even though this node considers the sender
        // dead. If such a process exists, members ignore this node's pings, so this node eventually considers all of
        // them dead. Their messages are then the only way to learn of the newer process.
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
            // If the ping is addressed to another process (generation) with this node's name, send this node's current
            // ID so that the sender can update its member table.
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
        // Send a join to an unknown sender, so that the two nodes exchange their member information.
        if !isSenderKnown, phase == .active, tryConsumeReplyBudget() {
            send(.join, to: address, leadingRumors: [ownRumor], into: &effects)
        }
    }
}
