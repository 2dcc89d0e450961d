import ApusPeers
import ApusPrimitives
import ApusWire

/// Sends requests and one-way messages to nodes. A call to this node invokes the handler directly, and a call to
/// another node is sent as a frame, through a relay if necessary (see `RelayedMessage`).
struct RPCClient: Sendable {
    let node: NodeContext

    init(_ node: NodeContext) { self.node = node }

    // MARK: Callable from any thread

    /// Sends a request to the node called `name`, which may be this node, and waits for the reply.
    ///
    /// - Parameter timeout: how long a remote node has to reply, excluding the network round trip. A local call relies
    ///   on the handler's own timeouts.
    /// - Returns: the reply, or `timedOut` if the request may have arrived but there is no valid reply.
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, at name: NodeName, within timeout: Duration
    ) async -> Result<Reply, PeerError> {
        guard name == node.name else {
            guard let peer = node.links.peers[name] else { return .failure(.unknownPeer) }
            return await self.call(call, request, of: peer, within: timeout)
        }
        return Self.resultOfLocalCall(
            reply: await node.awaitCallbackOnLoop { [self] in callLocally(call, request, $0) })
    }

    /// Sends a request to a specific remote process, and waits for the reply.
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, of peer: NodeID, within timeout: Duration
    ) async -> Result<Reply, PeerError> {
        let frame = encodeFrame(call.request, call.tag, request)
        return decodeReply(
            await node.awaitCallbackOnLoop { [self] in self.sendRequest(frame, to: peer, within: timeout, $0) },
            to: call,
            from: peer)
    }

    /// Sends a request to all other nodes concurrently.
    ///
    /// - Parameter requiredFeatureLevel: Nodes with a lower feature level are skipped and reported as missing.
    /// - Returns: The responses, and the nodes that did not respond.
    func callPeers<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, within timeout: Duration, requiredFeatureLevel: UInt64 = 0
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        let reachable = await node.awaitCallbackOnLoop { [self] in
            $0(Set(node.links.peers.values.filter(isReachable)))
        }
        return await withTaskGroup(of: (NodeName, Reply?).self) { group in
            for (name, peer) in node.links.peers.indexSorted(by: { $0.key < $1.key }) {
                group.addTask { [self] in
                    guard reachable.contains(peer), node.featureLevel(of: peer) ?? 0 >= requiredFeatureLevel else {
                        return (name, nil)
                    }
                    let response = await self.call(call, request, of: peer, within: timeout)
                    return (name, node.valueOrLogError(response, at: .request, effect: "the report omits \(name)"))
                }
            }
            var responses: [NodeName: Reply] = [:]
            var missing: [NodeName] = []
            for await (name, reply) in group {
                if let reply { responses[name] = reply } else { missing.append(name) }
            }
            return (responses, missing.indexSorted())
        }
    }

    // MARK: Callable only on the event loop

    /// Sends a request to `process`. `completion` runs on the event loop, and may run before this function returns if
    /// the call is local.
    func call<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, at process: NodeID, within timeout: Duration,
        _ completion: @escaping (Result<Reply, PeerError>) -> Void
    ) {
        guard process != node.identity else {
            return callLocally(call, request, node.scheduler.bind { completion(Self.resultOfLocalCall(reply: $0)) })
        }
        self.sendRequest(encodeFrame(call.request, call.tag, request), to: process, within: timeout) { [self] in
            completion(decodeReply($0, to: call, from: process))
        }
    }

    /// Sends a one-way message on a best-effort basis.
    ///
    /// - Returns: false if the message certainly will not arrive.
    @discardableResult
    func notify<Content>(_ call: Call<Content, Void>, _ content: Content, to process: NodeID) -> Bool {
        guard process != node.identity else {
            callLocally(call, content) { _ in }  // Dropped: the reply, which is empty for a one-way message.
            return true
        }
        return sendMessage(encodeFrame(call.request, call.tag, content), to: process)
    }

    /// Sends `elements` as one-way messages, split into batches that each fit `batchLimit`. Returns false if any batch
    /// certainly will not arrive.
    @discardableResult
    func notifyInBatches<Element>(
        _ call: Call<[Element], Void>, _ elements: [Element], to process: NodeID, batchLimit: Bound,
        byteCount: (Element) -> Int
    ) -> Bool {
        var isSent = true
        for part in elements.splitIntoBatches(within: batchLimit, byteSize: byteCount) {
            isSent = notify(call, Array(part), to: process) && isSent
        }
        return isSent
    }

    /// Sends a best-effort message to the process that listens at `address`, over a separate connection.
    func notify<Content>(_ call: Call<Content, Void>, _ content: Content, at address: Address) {
        node.transport.request(
            encodeFrame(call.request, call.tag, content), at: address,
            within: .seconds(1) + node.links.roundTripTimes.longestAllowance
        ) {
            [self] result in
            _ = node.valueOrLogError(result, at: .request, effect: "the message to \(address) will be resent")
        }
    }

    // MARK: Frames

    /// Encodes a frame. If `verifiesEncoding` is set, also decodes the frame, and stops the node if decoding fails.
    func encodeFrame<Value>(_ codec: Codec<Value>, _ tag: MessageTag, _ value: Value) -> Frame {
        let frame = codec.encode(tag, value, at: node.now)
        if node.configuration.verifiesEncoding {
            do throws(WireError) {
                _ = try codec.decode(frame, at: node.now)
            } catch {
                node.core.requestStop(
                    reason: "internal error: encoded a `\(tag)` message that cannot be decoded: \(error)")
            }
        }
        return frame
    }

    // MARK: Local calls and replies

    /// Handles a call from this node to itself. If `verifiesEncoding` is set, the request and the reply are also
    /// encoded, to verify that they would fit the limits of a remote call.
    private func callLocally<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, _ completion: @escaping @Sendable (Reply?) -> Void
    ) {
        guard node.configuration.verifiesEncoding else {
            return call.handler(node, request, node.identity, completion)
        }
        _ = encodeFrame(call.request, call.tag, request)
        call.handler(node, request, node.identity) { [self] reply in
            if let reply { _ = encodeFrame(call.reply, call.tag, reply) }
            completion(reply)
        }
    }

    private static func resultOfLocalCall<Reply>(reply: Reply?) -> Result<Reply, PeerError> {
        reply.map { .success($0) } ?? .failure(.timedOut(sent: true))
    }

    /// Decodes a reply. An undecodable reply counts as a timeout, because the request arrived but its outcome is
    /// unknown.
    private func decodeReply<Request, Reply>(
        _ response: Result<Frame, PeerError>, to call: Call<Request, Reply>, from peer: NodeID
    ) -> Result<Reply, PeerError> {
        if case .failure(.refused(.unconfirmed)) = response { return .failure(.timedOut(sent: true)) }
        return response.flatMap { frame in
            do throws(WireError) {
                return .success(try call.reply.decode(frame, at: node.now))
            } catch {
                node.logger.warning(
                    "cannot decode a response from a peer",
                    metadata: ["from": "\(peer)", "to": "\(call.tag)", "reason": "\(error)"])
                return .failure(.timedOut(sent: true))
            }
        }
    }
}
