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
        _ call: Call<Request, Reply>, _ request: Request, at name: NodeName, within limit: Duration
    ) async -> Result<Reply, PeerError> {
        guard name == self.name else {
            guard let peer = peers[name] else { return .failure(.unknownPeer) }
            return await self.call(call, request, of: peer, within: limit)
        }
        return Self.known(await told { [self] in answer(call, request, $0) })
    }

    /// Asks another process.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, of peer: NodeID, within limit: Duration
    ) async -> Result<Reply, PeerError> {
        let frame = frame(call.request, call.tag, request)
        return read(
            await told { [self] in self.request(frame, to: peer, within: limit, $0) }, call, from: peer)
    }

    /// Asks all other nodes at once.
    ///
    /// - Parameter vocabulary: nodes with a lower one are not asked: see `canAsk`.
    /// - Returns: what they answer, and who does not.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func callOthers<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, within limit: Duration, vocabulary: UInt64 = 0
    ) async -> (answers: [NodeName: Reply], missing: [NodeName]) {
        let reachable = await told { [self] in $0(Set(peers.values.filter(isReachable))) }
        return await withTaskGroup(of: (NodeName, Reply?).self) { group in
            for (name, peer) in peers.sorted(by: { $0.key < $1.key }) {
                group.addTask { [self] in
                    guard reachable.contains(peer) else { return (name, nil) }
                    if vocabulary > 0, await !canAsk(name, vocabulary: vocabulary) { return (name, nil) }
                    let answer = await self.call(call, request, of: peer, within: limit)
                    return (name, value(of: answer, at: .question, "the report omits \(name)"))
                }
            }
            var answers: [NodeName: Reply] = [:]
            var missing: [NodeName] = []
            for await (name, reply) in group {
                if let reply { answers[name] = reply } else { missing.append(name) }
            }
            return (answers, missing.sorted())
        }
    }

    /// Whether a node reads the newest questions. An earlier version would not even refuse them, and the asker would wait.
    func canAsk(_ name: NodeName, vocabulary: UInt64 = Limits.vocabularyOfPast) async -> Bool {
        await told { [self] in past.canAsk(name, vocabulary: vocabulary, $0) }
    }

    /// Has `ask` called on the loop, and returns what it is told. It has to be told something, once.
    func told<Value: Sendable>(
        _ ask: @escaping @Sendable (@escaping @Sendable (Value) -> Void) -> Void
    ) async -> Value {
        await withCheckedContinuation { continuation in
            scheduler.execute { ask { continuation.resume(returning: $0) } }
        }
    }

    // MARK: On the loop

    /// The process that has the name now; nil: it is none of those that are to be linked.
    func process(_ name: NodeName) -> NodeID? { name == self.name ? identity : peers[name] }

    /// `completion` is called on the loop: before this returns, if this node knows the answer.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, at process: NodeID, within limit: Duration,
        _ completion: @escaping @Sendable (Result<Reply, PeerError>) -> Void
    ) {
        guard process != identity else {
            return answer(call, request) { completion(Self.known($0)) }
        }
        self.request(frame(call.request, call.tag, request), to: process, within: limit) { [self] in
            completion(read($0, call, from: process))
        }
    }

    /// Best effort.
    ///
    /// - Returns: false if it certainly does not arrive.
    @discardableResult
    func tell<Content>(_ call: Call<Content, Void>, _ content: Content, to process: NodeID) -> Bool {
        guard process != identity else {
            answer(call, content) { _ in }  // Dropped: nobody waits for an answer.
            return true
        }
        return send(frame(call.request, call.tag, content), to: process)
    }

    /// In as many messages as it takes.
    @discardableResult
    func tell<Element>(
        _ call: Call<[Element], Void>, _ all: [Element], to process: NodeID, within bound: Bound,
        _ cost: (Element) -> Int
    ) -> Bool {
        var isSent = true
        for part in all.parts(within: bound, cost: cost) { isSent = tell(call, Array(part), to: process) && isSent }
        return isSent
    }

    /// Tells the process that listens at `address`, over a link of its own. Best effort.
    func tell<Content>(_ call: Call<Content, Void>, _ content: Content, at address: Address) {
        transport.request(
            frame(call.request, call.tag, content), at: address, within: .seconds(1) + distances.longestAllowance
        ) {
            [self] result in
            _ = value(of: result, at: .question, "the message to \(address) will be resent")
        }
    }

    // MARK: Frames

    /// With `readsBack`, what no node could read ends this one.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func frame<Value>(_ codec: Codec<Value>, _ tag: MessageTag, _ value: Value) -> Frame {
        let frame = codec.frame(tag, value, at: now)
        if configuration.readsBack {
            do throws(WireError) {
                _ = try codec.value(of: frame, at: now)
            } catch {
                colleagues.node.stopBecause(
                    "internal error: encoded a `\(tag)` message that cannot be decoded: \(error)")
            }
        }
        return frame
    }

    // MARK: Answers

    /// This node asks itself. What it says is bound as if it went to another node, which may have to answer next time.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    private func answer<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, _ completion: @escaping @Sendable (Reply?) -> Void
    ) {
        guard configuration.readsBack else { return call.answer(colleagues, request, identity, completion) }
        _ = frame(call.request, call.tag, request)
        call.answer(colleagues, request, identity) { [self] reply in
            if let reply { _ = frame(call.reply, call.tag, reply) }
            completion(reply)
        }
    }

    private static func known<Reply>(_ reply: Reply?) -> Result<Reply, PeerError> {
        reply.map { .success($0) } ?? .failure(.timedOut(sent: true))
    }

    /// An answer that makes no sense is as good as none: the question has arrived, and nobody knows what came of it.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    private func read<Request, Reply>(
        _ answer: Result<Frame, PeerError>, _ call: Call<Request, Reply>, from peer: NodeID
    ) -> Result<Reply, PeerError> {
        answer.flatMap { frame in
            do throws(WireError) {
                return .success(try call.reply.value(of: frame, at: now))
            } catch {
                logger.warning(
                    "cannot decode a response from a peer",
                    metadata: ["from": "\(peer)", "to": "\(call.tag)", "reason": "\(error)"])
                return .failure(.timedOut(sent: true))
            }
        }
    }
}
