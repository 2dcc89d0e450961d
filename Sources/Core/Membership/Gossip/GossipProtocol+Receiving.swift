import ApusPrimitives

/// Handles incoming gossip datagrams.
extension GossipProtocol {
    mutating func receive(
        _ message: GossipMessage, from address: Address, at now: Instant, into effects: inout [Effect]
    ) {
        guard phase != .gone else { return }
        let sender = message.sender
        guard acceptSenderCluster(message, from: address) else {
            // A sender that has no cluster yet does not belong to another cluster with the same name.
            let isForeign = message.cluster != 0 && cluster != 0
            if isForeign { foreignNodes.recordDatagram(sender.name, from: address, at: now) }
            return
        }
        guard sender.name != own.id.name else {
            return handleMessageFromOwnName(message, from: address, at: now, into: &effects)
        }
        var index = table.index(of: sender.name)
        if let index, isEndedGeneration(sender, row: index) {
            return handleMessageFromEndedGeneration(
                message, known: table.rows[index], from: address, at: now, into: &effects)
        }
        let isUnknownSender = index.map { table.rows[$0].id.generation != sender.generation } ?? true
        let needsState = table.livingCount == 0 || joins.awaitsWelcome && isUnknownSender
        var corrections: [Rumor] = []
        if !message.rumors.isEmpty {
            let source = RumorSource(id: sender, viewNumber: message.viewNumber)
            if isUnknownSender, message.rumors.contains(where: declaresSelfDead), outranks(source) {
                return rejectUnknownAccuser(sender, at: address, into: &effects)
            }
            for rumor in message.rumors.prefix(GossipMessage.maximumRumors) where shouldApplyRumor(rumor, of: message) {
                applyRumor(rumor, from: source, corrections: &corrections, at: now, into: &effects)
            }
            index = table.index(of: sender.name)
        }
        let isKnown = updateSenderLoad(message, of: index, at: now, into: &effects)
        if case .ping(let sequence, own.id) = message.body {
            let leaveRumors = phase == .active ? [] : [ownRumor]
            let rumors = leaveRumors + corrections + suspicionRumors(about: sender)
            send(.ack(sequence: sequence, of: own.id), to: address, leadingRumors: rumors, into: &effects)
        } else if !corrections.isEmpty, consumeReplyBudget() {
            send(.gossip, to: address, leadingRumors: corrections, into: &effects)
        }
        handleMessageBody(message, from: address, isKnown: isKnown, needsState: needsState, at: now, into: &effects)
    }

    /// Returns whether the generation `id` is dead, has left or was replaced. Rumors from such a sender are ignored,
    /// except as `GossipProtocol+Refutation.swift` describes.
    ///
    /// - Parameter index: The table index of the row for that name.
    func isEndedGeneration(_ id: NodeID, row index: Int) -> Bool {
        let known = table.rows[index].id.generation
        return id.generation < known || id.generation == known && !table.rows[index].state.isLiving
    }

    /// Returns whether to trust a rumor. Accusations against other members are ignored if the sender is unknown or
    /// joining, because the sender has been out of contact.
    private func shouldApplyRumor(_ rumor: Rumor, of message: GossipMessage) -> Bool {
        if rumor.state == .alive || rumor.subject.name == own.id.name { return true }
        return message.body != .join
            && table.index(of: message.sender.name).map { table.rows[$0].id == message.sender } ?? false
    }

    /// Declares dead an unknown node that considers this node dead, because the unknown node is the one that was out of
    /// contact.
    private mutating func rejectUnknownAccuser(_ accuser: NodeID, at address: Address, into effects: inout [Effect]) {
        guard consumeReplyBudget() else { return }
        let deathRumor = Rumor.dead(accuser, Incarnation(0), by: own.id.name, isProven: false)
        send(.gossip, to: address, leadingRumors: [deathRumor], into: &effects)
    }

    private mutating func handleMessageFromEndedGeneration(
        _ message: GossipMessage, known: MemberRecord, from address: Address, at now: Instant,
        into effects: inout [Effect]
    ) {
        let source = RumorSource(id: message.sender, viewNumber: message.viewNumber)
        // Members ignore pings from a process whose name a later generation has taken, so that process considers them
        // all dead. Only their messages can reveal the later generation to it.
        if let later = message.rumors.first(where: { $0.subject.name == own.id.name && $0.subject > own.id }) {
            return handleLaterGeneration(later, at: now, into: &effects)
        }
        if message.rumors.contains(where: declaresSelfDead), !outranks(source) {
            acceptOwnDeath(declaredBy: source, into: &effects)
        } else if consumeReplyBudget() {
            send(.gossip, to: address, leadingRumors: [Rumor(known, reportedBy: own.id.name)], into: &effects)
        }
    }

    /// Stores the load and view number from the message header. Returns whether the sender is a living member.
    private mutating func updateSenderLoad(
        _ message: GossipMessage, of index: Int?, at now: Instant, into effects: inout [Effect]
    ) -> Bool {
        guard let index, table.rows[index].id.generation == message.sender.generation,
            table.rows[index].state.isLiving
        else { return false }
        if table.updateLoad(message.load, viewNumber: message.viewNumber, of: index, at: now) {
            effects.append(.loadChanged(message.sender, message.load, viewNumber: message.viewNumber))
        }
        return true
    }

    private mutating func handleMessageBody(
        _ message: GossipMessage, from address: Address, isKnown: Bool, needsState: Bool, at now: Instant,
        into effects: inout [Effect]
    ) {
        switch message.body {
        case .ping(_, let target):
            // The ping is addressed to another generation of this node's name, so the sender needs the current one.
            if target.name == own.id.name, target != own.id, consumeReplyBudget() {
                send(.gossip, to: address, leadingRumors: [ownRumor], into: &effects)
            }
        case .pingRequest(let sequence, let target, _):
            handlePingRequest(sequence, target: target, origin: address, now: now, into: &effects)
        case .ack(let sequence, let member):
            handleAck(sequence, of: member, from: message.sender, at: now, into: &effects)
        case .nack(let sequence):
            probes.recordNack(sequence, from: message.sender.name)
        case .join:
            if phase == .active, consumeReplyBudget() { send(makeWelcomeMessage(), to: address, into: &effects) }
            return
        case .welcome:
            if isKnown, needsState {
                joins.awaitsWelcome = false
                effects.append(.pushPull(message.sender))
            }
            return
        case .gossip: break
        }
        // The sender is unknown, so a join makes the two nodes introduce themselves to each other.
        if !isKnown, phase == .active, consumeReplyBudget() {
            send(.join, to: address, leadingRumors: [ownRumor], into: &effects)
        }
    }
}
