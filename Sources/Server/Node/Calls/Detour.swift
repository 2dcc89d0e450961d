import ApusPeers
import ApusPrimitives
import ApusWire

/// A message that a third node relays, because two nodes exchange gossip but have had no TCP connection for 1 s, for
/// example because of a firewall. Without the relay, tasks that one of the nodes runs for the other would stay
/// `processing` until the connection returns.
///
/// Replication is never relayed. The view assigns another secondary instead.
struct Detour: Hashable, Sendable {
    var origin: NodeID
    var target: NodeID
    /// Nil: nobody waits for an answer.
    var patience: Duration?
    var frame: Frame
}

extension Call {
    /// Answered with the target's own answer; by nothing where there is none.
    static var detour: Call<Detour, Frame> {
        .init(.detour, from: .members, .detour, .frame, laterBy: \.queue) { queue, detour, _, reply in
            detour.target == queue.node.identity ? queue.node.take(detour, reply) : queue.node.passOn(detour, reply)
        }
    }
}

extension Codec {
    static var frame: Codec<Frame> {
        .init(
            { writer, frame in
                writer.uint16(frame.tag)
                writer.byteString(frame.body)
            },
            { reader in
                let tag = try reader.uint16()
                return Frame(tag, try reader.byteString(upTo: Limits.frameBytes, "frame"))
            })
    }

    static var detour: Codec<Detour> {
        .init(
            { writer, detour in
                writer.nodeID(detour.origin)
                writer.nodeID(detour.target)
                writer.optional(detour.patience) { $0.duration($1) }
                Codec<Frame>.frame.write(&writer, detour.frame)
            },
            { reader in
                Detour(
                    origin: try reader.nodeID(), target: try reader.nodeID(),
                    patience: try reader.optional { (reader) throws(WireError) in try reader.duration() },
                    frame: try Codec<Frame>.frame.read(&reader))
            })
    }
}

// MARK: - Who sends

extension NodeContext {
    /// Copies of ledgers do not go this way: a view gives them another backup, which has a link.
    private static let direct: Set<UInt16> = [
        MessageTag.append.rawValue, MessageTag.copy.rawValue, MessageTag.detour.rawValue,
    ]

    /// The node that has a link to this one, and probably one to that process; nil: it is linked itself, or gone, or the link was
    /// lost only now. On the loop.
    private func helper(towards process: NodeID) -> NodeID? {
        guard !isLinked(process), let since = unlinkedSince(process), now - since >= Limits.detourPatience else {
            return nil
        }
        let isAlive = colleagues.membership.onLoop { $0.members.contains { $0.id == process && $0.state == .alive } }
        guard isAlive else { return nil }
        let helpers = peers.values.filter { $0 != process && isLinked($0) }.sorted()
        // Not always the same one: it may have no link either.
        return helpers.isEmpty ? nil : helpers[Int(truncatingIfNeeded: nextDetour()) % helpers.count]
    }

    /// Whether what is asked may arrive. On the loop.
    func isReachable(_ process: NodeID) -> Bool { isLinked(process) || helper(towards: process) != nil }

    /// Asks another process, by whatever way there is. On the loop.
    ///
    /// - Parameter limit: without the way there and back.
    func request(_ frame: Frame, to process: NodeID, within limit: Duration, _ completion: @escaping PeerCompletion) {
        let limit = limit + distances.allowance(to: process.name)
        guard !Self.direct.contains(frame.tag), let helper = helper(towards: process) else {
            return transport.request(frame, to: process, within: limit, completion)
        }
        let detour = Detour(origin: identity, target: process, patience: limit, frame: frame)
        transport.request(
            self.frame(.detour, .detour, detour), to: helper, within: limit + distances.allowance(to: helper.name)
        ) { [self] result in
            completion(result.flatMap(opened))
        }
    }

    /// Tells another process. On the loop.
    /// - Returns: false if it certainly does not arrive.
    func send(_ frame: Frame, to process: NodeID) -> Bool {
        guard !Self.direct.contains(frame.tag), let helper = helper(towards: process) else {
            return transport.send(frame, to: process)
        }
        let detour = Detour(origin: identity, target: process, patience: nil, frame: frame)
        transport.request(
            self.frame(.detour, .detour, detour), to: helper,
            within: Limits.detourPatience + distances.allowance(to: helper.name)
        ) {
            [self] result in
            _ = value(of: result, at: .question, "a message relayed to \(process.name) may have been lost")
        }
        return true
    }

    /// The answer that has come back by way of another node.
    private func opened(_ outer: Frame) -> Result<Frame, PeerError> {
        // Dropped: whoever asks is told that there is no answer.
        guard let frame = try? Codec<Frame>.frame.value(of: outer, at: now) else {
            return .failure(.timedOut(sent: true))
        }
        return Objection(frame).map { .failure(.refused($0)) } ?? .success(frame)
    }

    // MARK: Who passes on, and who takes

    fileprivate func passOn(_ detour: Detour, _ reply: @escaping @Sendable (Frame?) -> Void) {
        guard isLinked(detour.target) else {
            return reply(
                Objection(
                    "relay node \(name) cannot forward the message, because it is not connected to \(detour.target.name)",
                    isCarriedOut: false
                )
                .frame)
        }
        let patience = detour.patience ?? Limits.detourPatience + distances.allowance(to: detour.target.name)
        let limit = min(patience, Limits.longestDetour)
        transport.request(frame(.detour, .detour, detour), to: detour.target, within: limit) { [self] result in
            switch result.flatMap(opened) {
            case .success(let frame): reply(frame)
            case .failure(.refused(let objection)): reply(objection.frame)
            case .failure: reply(nil)
            }
        }
    }

    fileprivate func take(_ detour: Detour, _ reply: @escaping @Sendable (Frame?) -> Void) {
        guard peers[detour.origin.name] == detour.origin, !Self.direct.contains(detour.frame.tag) else {
            return reply(Objection("\(name) does not recognize the sender \(detour.origin)", isCarriedOut: false).frame)
        }
        let switchboard = Switchboard(self)
        guard detour.patience != nil else {
            switchboard.received(message: detour.frame, from: detour.origin)
            return reply(Frame(0, []))
        }
        switchboard.received(request: detour.frame, from: detour.origin) { reply($0) }
    }
}

extension Limits {
    /// How long a link may be away before messages go another way; it is dialled again all the while.
    fileprivate static let detourPatience = Duration.seconds(1)
    /// How long a node waits at most for the answer to what it passes on.
    fileprivate static let longestDetour = Duration.seconds(90)
}
