import ApusPeers
import ApusPrimitives
import ApusWire

/// A message that is forwarded through a third node. Relaying is used when two nodes still exchange gossip but have had
/// no TCP connection for 1 s, for example because of a firewall. Without relaying, a task that one of the two nodes
/// runs for the other would stay `processing` until the connection returns.
///
/// Replication messages are never relayed. Instead, a new view assigns another secondary.
struct RelayedMessage: Hashable, Sendable {
    var origin: NodeID
    var target: NodeID
    /// How long the sender waits for a reply. Nil for a one-way message.
    var timeout: Duration?
    var frame: Frame
}

extension Call {
    /// Relays a message to its target. The reply is the target's own reply, or an empty frame for a one-way message.
    static var relay: Call<RelayedMessage, Frame> {
        .init(.relay, from: .members, .relayedMessage, .frame, deferredBy: \.queue) { queue, message, _, reply in
            message.target == queue.node.identity
                ? queue.node.rpc.handleRelayedMessage(message, reply) : queue.node.rpc.relayToTarget(message, reply)
        }
    }
}

extension Codec {
    static var frame: Codec<Frame> {
        .record { try Frame($0.next(\.tag, .uint16), $0.next(\.body, .bytes(upTo: Limits.frameBytes, "frame"))) }
    }

    static var relayedMessage: Codec<RelayedMessage> {
        .record {
            try RelayedMessage(
                origin: $0.next(\.origin, .nodeID), target: $0.next(\.target, .nodeID),
                timeout: $0.next(\.timeout, .duration.optional), frame: $0.next(\.frame, .frame))
        }
    }
}

// MARK: - Sending

extension RPCClient {
    /// The messages that are never relayed. For replication, a new view assigns a directly connected secondary
    /// instead. Capabilities are sent only once per connection, so they must not be lost unless that connection fails.
    private static let neverRelayedTags: Set<UInt16> = [
        MessageTag.appendEntries.rawValue, MessageTag.copyLedger.rawValue, MessageTag.relay.rawValue,
        MessageTag.capabilities.rawValue,
    ]

    /// Returns a connected peer that can probably relay to `process`. Returns nil if `process` has a usable link,
    /// is not alive, or lost its connection only just now. Call on the event loop.
    private func relayNode(for process: NodeID) -> NodeID? {
        if node.links.isLossy(process.name) { return node.links.nextRelayNode(to: process) }
        guard !node.links.isLinked(process), let since = node.links.linkOutageStart(to: process),
            node.now - since >= Limits.relayDelay
        else {
            return nil
        }
        let isAlive = node.membership.onLoop {
            $0.members.contains { $0.id == process && $0.state == .alive }
        }
        return isAlive ? node.links.nextRelayNode(to: process) : nil
    }

    /// Returns whether a request may reach `process`, directly or through a relay. Call on the event loop.
    func isReachable(_ process: NodeID) -> Bool { node.links.isLinked(process) || relayNode(for: process) != nil }

    /// Sends a request to another node, directly or through a relay. Call on the event loop.
    ///
    /// - Parameter limit: the timeout, to which an allowance for the network round trip is added.
    func sendRequest(_ frame: Frame, to process: NodeID, within limit: Duration, _ completion: @escaping PeerCompletion)
    {
        let limit = limit + node.links.roundTripTimes.requestLatencyAllowance(to: process.name)
        guard !Self.neverRelayedTags.contains(frame.tag), let relay = relayNode(for: process) else {
            return node.transport.request(frame, to: process, within: limit, completion)
        }
        let message = RelayedMessage(origin: node.identity, target: process, timeout: limit, frame: frame)
        node.transport.request(
            self.encodeFrame(.relayedMessage, .relay, message), to: relay,
            within: limit + node.links.roundTripTimes.requestLatencyAllowance(to: relay.name)
        ) { [self] result in
            completion(result.flatMap(unwrapRelayedReply))
        }
    }

    /// Sends a one-way message to another node, directly or through a relay. Call on the event loop.
    /// - Returns: false if the message certainly will not arrive.
    func sendMessage(_ frame: Frame, to process: NodeID) -> Bool {
        guard !Self.neverRelayedTags.contains(frame.tag), let relay = relayNode(for: process) else {
            return node.transport.send(frame, to: process)
        }
        let message = RelayedMessage(origin: node.identity, target: process, timeout: nil, frame: frame)
        node.transport.request(
            self.encodeFrame(.relayedMessage, .relay, message), to: relay,
            within: Limits.relayDelay + node.links.roundTripTimes.requestLatencyAllowance(to: relay.name)
        ) {
            [self] result in
            _ = node.valueOrLogError(
                result, at: .request, effect: "a message relayed to \(process.name) may have been lost")
        }
        return true
    }

    /// Extracts the target's reply from a relay node's reply.
    private func unwrapRelayedReply(_ relayReply: Frame) -> Result<Frame, PeerError> {
        // Dropped: the decoding error. It is reported as a timeout, because the request's outcome is unknown.
        guard let frame = try? Codec<Frame>.frame.decode(relayReply, at: node.now) else {
            return .failure(.timedOut(sent: true))
        }
        return RemoteError(frame).map { .failure(.refused($0)) } ?? .success(frame)
    }

    // MARK: Relaying and receiving

    fileprivate func relayToTarget(_ message: RelayedMessage, _ reply: @escaping @Sendable (Frame?) -> Void) {
        // A lossy link would drop a large message, and with it the small ones behind it.
        guard node.links.isLinked(message.target),
            message.frame.body.count <= Limits.smallMessageBytes || !node.links.isLossy(message.target.name)
        else {
            return reply(
                RemoteError(
                    "relay node \(node.name) cannot forward the message, because it has no working link to \(message.target.name)",
                    wasExecuted: false
                )
                .frame)
        }
        let timeout =
            message.timeout ?? Limits.relayDelay
            + node.links.roundTripTimes.requestLatencyAllowance(to: message.target.name)
        let limit = min(timeout, Limits.maximumRelayTimeout)
        node.transport.request(encodeFrame(.relayedMessage, .relay, message), to: message.target, within: limit) {
            [self] result in
            switch result.flatMap(unwrapRelayedReply) {
            case .success(let frame): reply(frame)
            case .failure(.refused(let remoteError)): reply(remoteError.frame)
            case .failure: reply(nil)
            }
        }
    }

    fileprivate func handleRelayedMessage(_ message: RelayedMessage, _ reply: @escaping @Sendable (Frame?) -> Void) {
        guard node.links.peers[message.origin.name] == message.origin,
            !Self.neverRelayedTags.contains(message.frame.tag)
        else {
            return reply(
                RemoteError("\(node.name) does not recognize the sender \(message.origin)", wasExecuted: false).frame)
        }
        let dispatcher = RPCDispatcher(node)
        guard message.timeout != nil else {
            dispatcher.received(message: message.frame, from: message.origin)
            return reply(Frame(0, []))
        }
        dispatcher.received(request: message.frame, from: message.origin) { reply($0) }
    }
}

extension Limits {
    /// The size up to which a message fits one packet on any network.
    static let smallMessageBytes = 1024
    /// How long a connection must be down before messages are relayed. Reconnection attempts continue in the meantime.
    fileprivate static let relayDelay = Duration.seconds(1)
    /// The longest time that a relay node waits for the target's reply.
    fileprivate static let maximumRelayTimeout = Duration.seconds(90)
}
