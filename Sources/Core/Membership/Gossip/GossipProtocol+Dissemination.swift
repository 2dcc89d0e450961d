import ApusPrimitives

/// Messages and what rides on them.
extension GossipProtocol {
    /// - Parameter first: rumors that this message is for; those of the queue follow as far as they fit.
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
        message.rumors += queue.selectRumors(
            fitting: remaining, retransmitLimit: settings.retransmitLimit(members: livingCount),
            excluding: message.rumors)
        effects.append(.send(message, to: address))
    }

    mutating func send(_ message: GossipMessage, to address: Address, into effects: inout [Effect]) {
        effects.append(.send(message, to: address))
    }

    /// Sends what news there is to some living members, and the load in any case. Those of whose end there is some
    /// proof are left out: a rumor is sent so often and no more.
    ///
    /// - Parameter excluded: an index of the table.
    mutating func sendGossip(toAtMost fanout: Int, except excluded: Int? = nil, into effects: inout [Effect]) {
        let count = table.livingCount
        guard count > 0 else { return }
        func isExcluded(_ index: Int) -> Bool {
            index == excluded || !evidence.isEmpty && evidence.contains { $0.subject == table.rows[index].id }
        }
        var candidates = table.livingIndices.count { !isExcluded($0) }
        var remaining = min(fanout, candidates)
        // Each as likely as any other (Knuth, algorithm S), from a random place on, since the last may get less news.
        var position = Int.random(in: 0..<count, using: &random)
        while remaining > 0 {
            let index = table.livingIndices[position]
            position = position + 1 < count ? position + 1 : 0
            if isExcluded(index) { continue }
            if remaining == candidates || Int.random(in: 0..<candidates, using: &random) < remaining {
                send(.gossip, to: table.rows[index].profile.gossip, into: &effects)
                remaining -= 1
            }
            candidates -= 1
        }
    }

    /// This node, and as many living members as fit, chosen at random: those who join together meet more quickly.
    mutating func makeWelcomeMessage() -> GossipMessage {
        var message = GossipMessage(
            sender: own.id, cluster: cluster, load: own.load, viewNumber: own.viewNumber, body: .welcome,
            rumors: [ownRumor])
        var remaining = GossipMessage.maximumBytes - message.encodedBytes
        for index in pickRandom(GossipMessage.maximumRumors - 1, of: table.livingIndices) {
            let rumor = Rumor(table.rows[index], reportedBy: own.id.name)
            guard rumor.encodedBytes <= remaining else { continue }
            remaining -= rumor.encodedBytes
            message.rumors.append(rumor)
        }
        return message
    }

    /// At most `count` of `candidates` (indices of the table), in random order.
    mutating func pickRandom(_ count: Int, of candidates: [Int]) -> ArraySlice<Int> {
        var remaining = candidates
        let taken = min(count, remaining.count)
        for position in 0..<taken {
            remaining.swapAt(position, Int.random(in: position..<remaining.count, using: &random))
        }
        return remaining[..<taken]
    }

    /// Whether an answer that nobody waits for may still be sent in this period: no flood of nonsense becomes two.
    mutating func consumeReplyBudget() -> Bool {
        guard unsolicitedReplies < GossipLimits.unsolicitedReplies else { return false }
        unsolicitedReplies += 1
        return true
    }
}
