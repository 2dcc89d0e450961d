import ApusPeers
import ApusPrimitives
import ApusWire

/// Asking and telling nodes: this one, whose actors are called at once, or another one, which is sent a frame.
///
/// The generic functions here, and others that only pass a request or a reply along, are marked so that the optimizer does not
/// specialize them. A copy for each message type makes the build much longer and the node no faster.
extension NodeContext {
    // MARK: From any thread

    /// - Parameter limit: another node has so long to answer, and the way there and back besides; this one keeps to limits of its own.
    /// - Returns: `timedOut` if the question may have arrived and has no answer, or none that makes sense.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, at name: NodeName, within timeout: Duration
    ) async -> Result<Reply, PeerError> {
        guard name == self.name else {
            guard let peer = peers[name] else { return .failure(.unknownPeer) }
            return await self.call(call, request, of: peer, within: timeout)
        }
        return Self.localResult(await awaitOnLoop { [self] in callLocally(call, request, $0) })
    }

    /// Asks another process.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, of peer: NodeID, within timeout: Duration
    ) async -> Result<Reply, PeerError> {
        let frame = encodeFrame(call.request, call.tag, request)
        return decodeReply(
            await awaitOnLoop { [self] in self.sendRequest(frame, to: peer, within: timeout, $0) }, call, from: peer)
    }

    /// Asks all other nodes at once.
    ///
    /// - Parameter vocabulary: nodes with a lower one are not asked: see `canAsk`.
    /// - Returns: what they answer, and who does not.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func callPeers<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, within timeout: Duration, featureLevel: UInt64 = 0
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        let reachable = await awaitOnLoop { [self] in $0(Set(peers.values.filter(isReachable))) }
        return await withTaskGroup(of: (NodeName, Reply?).self) { group in
            for (name, peer) in peers.sorted(by: { $0.key < $1.key }) {
                group.addTask { [self] in
                    guard reachable.contains(peer) else { return (name, nil) }
                    if featureLevel > 0, await !peerSupports(name, featureLevel: featureLevel) { return (name, nil) }
                    let response = await self.call(call, request, of: peer, within: timeout)
                    return (name, valueOrLog(response, at: .request, "the report omits \(name)"))
                }
            }
            var responses: [NodeName: Reply] = [:]
            var missing: [NodeName] = []
            for await (name, reply) in group {
                if let reply { responses[name] = reply } else { missing.append(name) }
            }
            return (responses, missing.sorted())
        }
    }

    /// Whether a node reads the newest questions. An earlier version would not even refuse them, and the asker would wait.
    func peerSupports(_ name: NodeName, featureLevel: UInt64 = Limits.historyFeatureLevel) async -> Bool {
        await awaitOnLoop { [self] in history.checkSupport(name, featureLevel: featureLevel, $0) }
    }

    /// Has `ask` called on the loop, and returns what it is told. It has to be told something, once.
    func awaitOnLoop<Value: Sendable>(
        _ operation: @escaping @Sendable (@escaping @Sendable (Value) -> Void) -> Void
    ) async -> Value {
        await withCheckedContinuation { continuation in
            scheduler.execute { operation { continuation.resume(returning: $0) } }
        }
    }

    // MARK: On the loop

    /// The process that has the name now; nil: it is none of those that are to be linked.
    func nodeID(named name: NodeName) -> NodeID? { name == self.name ? identity : peers[name] }

    /// `completion` is called on the loop: before this returns, if this node knows the answer.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, at process: NodeID, within timeout: Duration,
        _ completion: @escaping @Sendable (Result<Reply, PeerError>) -> Void
    ) {
        guard process != identity else {
            return callLocally(call, request) { completion(Self.localResult($0)) }
        }
        self.sendRequest(encodeFrame(call.request, call.tag, request), to: process, within: timeout) { [self] in
            completion(decodeReply($0, call, from: process))
        }
    }

    /// Best effort.
    ///
    /// - Returns: false if it certainly does not arrive.
    @discardableResult
    func notify<Content>(_ call: Call<Content, Void>, _ content: Content, to process: NodeID) -> Bool {
        guard process != identity else {
            callLocally(call, content) { _ in }  // Dropped: nobody waits for an answer.
            return true
        }
        return sendMessage(encodeFrame(call.request, call.tag, content), to: process)
    }

    /// In as many messages as it takes.
    @discardableResult
    func notify<Element>(
        _ call: Call<[Element], Void>, _ all: [Element], to process: NodeID, within bound: Bound,
        _ cost: (Element) -> Int
    ) -> Bool {
        var isSent = true
        for part in all.parts(within: bound, cost: cost) { isSent = notify(call, Array(part), to: process) && isSent }
        return isSent
    }

    /// Tells the process that listens at `address`, over a link of its own. Best effort.
    func notify<Content>(_ call: Call<Content, Void>, _ content: Content, at address: Address) {
        transport.request(
            encodeFrame(call.request, call.tag, content), at: address,
            within: .seconds(1) + roundTripTimes.longestAllowance
        ) {
            [self] result in
            _ = valueOrLog(result, at: .request, "the message to \(address) will be resent")
        }
    }

    // MARK: Frames

    /// With `readsBack`, what no node could read ends this one.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func encodeFrame<Value>(_ codec: Codec<Value>, _ tag: MessageTag, _ value: Value) -> Frame {
        let frame = codec.encode(tag, value, at: now)
        if configuration.verifiesEncoding {
            do throws(WireError) {
                _ = try codec.decode(frame, at: now)
            } catch {
                components.node.requestStop(
                    "internal error: encoded a `\(tag)` message that cannot be decoded: \(error)")
            }
        }
        return frame
    }

    // MARK: Answers

    /// This node asks itself. What it says is bound as if it went to another node, which may have to answer next time.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    private func callLocally<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, _ completion: @escaping @Sendable (Reply?) -> Void
    ) {
        guard configuration.verifiesEncoding else { return call.handler(components, request, identity, completion) }
        _ = encodeFrame(call.request, call.tag, request)
        call.handler(components, request, identity) { [self] reply in
            if let reply { _ = encodeFrame(call.reply, call.tag, reply) }
            completion(reply)
        }
    }

    private static func localResult<Reply>(_ reply: Reply?) -> Result<Reply, PeerError> {
        reply.map { .success($0) } ?? .failure(.timedOut(sent: true))
    }

    /// An answer that makes no sense is as good as none: the question has arrived, and nobody knows what came of it.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    private func decodeReply<Request, Reply>(
        _ response: Result<Frame, PeerError>, _ call: Call<Request, Reply>, from peer: NodeID
    ) -> Result<Reply, PeerError> {
        response.flatMap { frame in
            do throws(WireError) {
                return .success(try call.reply.decode(frame, at: now))
            } catch {
                logger.warning(
                    "cannot decode a response from a peer",
                    metadata: ["from": "\(peer)", "to": "\(call.tag)", "reason": "\(error)"])
                return .failure(.timedOut(sent: true))
            }
        }
    }
}
