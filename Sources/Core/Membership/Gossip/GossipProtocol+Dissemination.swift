import ApusPrimitives

/// Sends gossip messages, and attaches pending membership updates (rumors) to them.
extension GossipProtocol {
    /// Sends a message with as many rumors as fit.
    ///
    /// - Parameter leadingRumors: Rumors to include before those from the queue.
    mutating func send(
        _ body: GossipMessage.Body, to address: Address, leadingRumors: [Rumor] = [], into effects: inout [Effect]
    ) {
        if leadingRumors.isEmpty, queue.isEmpty {
            let message = GossipMessage(
                sender: own.id, cluster: cluster, load: own.load, viewNumber: own.viewNumber, body: body)
            return effects.append(.send(message, to: address))
        }
        var message = GossipMessage(
            sender: own.id, cluster: cluster, load: own.load, viewNumber: own.viewNumber, body: body)
        var remaining = GossipMessage.maximumBytes - message.encodedBytesWithoutRumors
        for rumor in leadingRumors.prefix(GossipMessage.maximumRumors) where rumor.encodedBytes <= remaining {
            remaining -= rumor.encodedBytes
            message.rumors.append(rumor)
        }
        message.rumors += queue.takeRumorsToSend(
            maxBytes: remaining, retransmitLimit: settings.retransmitLimit(memberCount: livingCount),
            excluding: message.rumors)
        effects.append(.send(message, to: address))
    }

    mutating func send(_ message: GossipMessage, to address: Address, into effects: inout [Effect]) {
        effects.append(.send(message, to: address))
    }

    /// Sends the pending membership updates (rumors) and this node's load to up to `memberCount` random living members.
    /// Skips members whose process has probably exited. Each rumor is sent only a limited number of times, and sending
    /// it to such a member would waste one of those times.
    ///
    /// - Parameter excluded: The table index of a member to skip, or nil to skip none.
    mutating func sendGossip(
        toAtMost memberCount: Int, exceptMemberAt excluded: Int? = nil, into effects: inout [Effect]
    ) {
        let count = table.livingCount
        guard count > 0 else { return }
        func isExcludedRecipient(memberAt index: Int) -> Bool {
            index == excluded || !evidence.isEmpty && evidence.contains { $0.subject == table.rows[index].id }
        }
        var candidates = table.livingIndices.count { !isExcludedRecipient(memberAt: $0) }
        var remaining = min(memberCount, candidates)
        // Choose the recipients uniformly at random in one pass (Knuth's algorithm S). Recipients late in the pass may
        // get fewer rumors, so start at a random position to avoid always favoring the same members.
        var position = Int.random(in: 0..<count, using: &random)
        while remaining > 0 {
            let index = table.livingIndices[position]
            position = position + 1 < count ? position + 1 : 0
            if isExcludedRecipient(memberAt: index) { continue }
            if remaining == candidates || Int.random(in: 0..<candidates, using: &random) < remaining {
                send(.gossip, to: table.rows[index].profile.gossip, into: &effects)
                remaining -= 1
            }
            candidates -= 1
        }
    }

    /// Builds a welcome message that lists this node and as many living members as fit. The members are chosen
    /// randomly, so that nodes that join together discover each other sooner.
    mutating func makeWelcomeMessage() -> GossipMessage {
        var message = GossipMessage(
            sender: own.id, cluster: cluster, load: own.load, viewNumber: own.viewNumber, body: .welcome,
            rumors: [ownRumor])
        var remaining = GossipMessage.maximumBytes - message.encodedBytes
        for index in pickRandomMemberIndices(count: GossipMessage.maximumRumors - 1, from: table.livingIndices) {
            let rumor = Rumor(table.rows[index], reportedBy: own.id.name)
            guard rumor.encodedBytes <= remaining else { continue }
            remaining -= rumor.encodedBytes
            message.rumors.append(rumor)
        }
        return message
    }

    /// Returns up to `count` of the table indices in `candidates`, in random order.
    mutating func pickRandomMemberIndices(count: Int, from candidates: [Int]) -> ArraySlice<Int> {
        var remaining = candidates
        let taken = min(count, remaining.count)
        for position in 0..<taken {
            remaining.swapAt(position, Int.random(in: position..<remaining.count, using: &random))
        }
        return remaining[..<taken]
    }

    /// Counts one reply toward the per-period limit `GossipLimits.unsolicitedReplies`. Returns false if the limit is
    /// reached, in which case the caller must not send the reply. The limit prevents the node from amplifying a flood
    /// of invalid messages.
    mutating func tryConsumeReplyBudget() -> Bool {
        guard unsolicitedReplies < GossipLimits.unsolicitedReplies else { return false }
        unsolicitedReplies += 1
        return true
    }
}
