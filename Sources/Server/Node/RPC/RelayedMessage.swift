import ApusPeers
import ApusPrimitives
import ApusWire

/// A message that a third node relays, because two nodes exchange gossip but have had no TCP connection for 1 s, for
/// example because of a firewall. Without the relay, tasks that one of the nodes runs for the other would stay
/// `processing` until the connection returns.
///
/// Replication is never relayed. The view assigns another secondary instead.
struct RelayedMessage: Hashable, Sendable {
    var origin: NodeID
    var target: NodeID
    /// Nil: nobody waits for an answer.
    var timeout: Duration?
    var frame: Frame
}

extension Call {
    /// Answered with the target's own answer; by nothing where there is none.
    static var relay: Call<RelayedMessage, Frame> {
        .init(.relay, from: .members, .relayedMessage, .frame, deferredBy: \.queue) { queue, message, _, reply in
            message.target == queue.node.identity
                ? queue.node.handleRelayedMessage(message, reply) : queue.node.relayToTarget(message, reply)
        }
    }
}

extension Codec {
    static var frame: Codec<Frame> {
        .init(
            { writer, frame in
                writer.writeUInt16(frame.tag)
                writer.writeByteString(frame.body)
            },
            { reader in
                let tag = try reader.readUInt16()
                return Frame(tag, try reader.readByteString(upTo: Limits.frameBytes, "frame"))
            })
    }

    static var relayedMessage: Codec<RelayedMessage> {
        .init(
            { writer, message in
                writer.writeNodeID(message.origin)
                writer.writeNodeID(message.target)
                writer.writeOptional(message.timeout) { $0.writeDuration($1) }
                Codec<Frame>.frame.write(&writer, message.frame)
            },
            { reader in
                RelayedMessage(
                    origin: try reader.readNodeID(), target: try reader.readNodeID(),
                    timeout: try reader.readOptional { (reader) throws(WireError) in try reader.readDuration() },
                    frame: try Codec<Frame>.frame.read(&reader))
            })
    }
}

// MARK: - Who sends

extension NodeContext {
    /// Copies of ledgers do not go this way: a view gives them another backup, which has a link.
    private static let neverRelayedTags: Set<UInt16> = [
        MessageTag.append.rawValue, MessageTag.copy.rawValue, MessageTag.relay.rawValue,
    ]

    /// The node that has a link to this one, and probably one to that process; nil: it is linked itself, or gone, or the link was
    /// lost only now. On the loop.
    private func relayNode(for process: NodeID) -> NodeID? {
        guard !isLinked(process), let since = unlinkedSince(process), now - since >= Limits.relayDelay else {
            return nil
        }
        let isAlive = components.membership.onLoop { $0.members.contains { $0.id == process && $0.state == .alive } }
        guard isAlive else { return nil }
        let candidates = peers.values.filter { $0 != process && isLinked($0) }.sorted()
        // Not always the same one: it may have no link either.
        return candidates.isEmpty ? nil : candidates[Int(truncatingIfNeeded: nextRelayNumber()) % candidates.count]
    }

    /// Whether what is asked may arrive. On the loop.
    func isReachable(_ process: NodeID) -> Bool { isLinked(process) || relayNode(for: process) != nil }

    /// Asks another process, by whatever way there is. On the loop.
    ///
    /// - Parameter limit: without the way there and back.
    func sendRequest(_ frame: Frame, to process: NodeID, within limit: Duration, _ completion: @escaping PeerCompletion)
    {
        let limit = limit + roundTripTimes.allowance(to: process.name)
        guard !Self.neverRelayedTags.contains(frame.tag), let relay = relayNode(for: process) else {
            return transport.request(frame, to: process, within: limit, completion)
        }
        let message = RelayedMessage(origin: identity, target: process, timeout: limit, frame: frame)
        transport.request(
            self.encodeFrame(.relayedMessage, .relay, message), to: relay,
            within: limit + roundTripTimes.allowance(to: relay.name)
        ) { [self] result in
            completion(result.flatMap(unwrapRelayedReply))
        }
    }

    /// Tells another process. On the loop.
    /// - Returns: false if it certainly does not arrive.
    func sendMessage(_ frame: Frame, to process: NodeID) -> Bool {
        guard !Self.neverRelayedTags.contains(frame.tag), let relay = relayNode(for: process) else {
            return transport.send(frame, to: process)
        }
        let message = RelayedMessage(origin: identity, target: process, timeout: nil, frame: frame)
        transport.request(
            self.encodeFrame(.relayedMessage, .relay, message), to: relay,
            within: Limits.relayDelay + roundTripTimes.allowance(to: relay.name)
        ) {
            [self] result in
            _ = valueOrLog(result, at: .request, "a message relayed to \(process.name) may have been lost")
        }
        return true
    }

    /// The answer that has come back by way of another node.
    private func unwrapRelayedReply(_ outer: Frame) -> Result<Frame, PeerError> {
        // Dropped: whoever asks is told that there is no answer.
        guard let frame = try? Codec<Frame>.frame.decode(outer, at: now) else {
            return .failure(.timedOut(sent: true))
        }
        return RemoteError(frame).map { .failure(.refused($0)) } ?? .success(frame)
    }

    // MARK: Who passes on, and who takes

    fileprivate func relayToTarget(_ message: RelayedMessage, _ reply: @escaping @Sendable (Frame?) -> Void) {
        guard isLinked(message.target) else {
            return reply(
                RemoteError(
                    "relay node \(name) cannot forward the message, because it is not connected to \(message.target.name)",
                    wasExecuted: false
                )
                .frame)
        }
        let timeout = message.timeout ?? Limits.relayDelay + roundTripTimes.allowance(to: message.target.name)
        let limit = min(timeout, Limits.maximumRelayTimeout)
        transport.request(encodeFrame(.relayedMessage, .relay, message), to: message.target, within: limit) {
            [self] result in
            switch result.flatMap(unwrapRelayedReply) {
            case .success(let frame): reply(frame)
            case .failure(.refused(let remoteError)): reply(remoteError.frame)
            case .failure: reply(nil)
            }
        }
    }

    fileprivate func handleRelayedMessage(_ message: RelayedMessage, _ reply: @escaping @Sendable (Frame?) -> Void) {
        guard peers[message.origin.name] == message.origin, !Self.neverRelayedTags.contains(message.frame.tag) else {
            return reply(
                RemoteError("\(name) does not recognize the sender \(message.origin)", wasExecuted: false).frame)
        }
        let dispatcher = RPCDispatcher(self)
        guard message.timeout != nil else {
            dispatcher.received(message: message.frame, from: message.origin)
            return reply(Frame(0, []))
        }
        dispatcher.received(request: message.frame, from: message.origin) { reply($0) }
    }
}

extension Limits {
    /// How long a link may be away before messages go another way; it is dialled again all the while.
    fileprivate static let relayDelay = Duration.seconds(1)
    /// How long a node waits at most for the answer to what it passes on.
    fileprivate static let maximumRelayTimeout = Duration.seconds(90)
}
