public import ApusEventLoop
public import ApusPrimitives

/// The Redis implementation of `Registry`.
///
/// | Key | Value |
/// | --- | --- |
/// | `apus:{cluster}:member:{name}` | a member's JSON entry, with a TTL |
/// | `apus:{cluster}:members` | the set of member names, some of which may have expired |
/// | `apus:{cluster}:uuid` | the cluster ID |
/// | `apus:{cluster}:founder` | the node that may bootstrap the cluster, until the cluster ID is stored |
/// | `apus:{cluster}:view:{number}` | the node that won the tiebreak for this view number, with a TTL |
/// | `apus:{cluster}:result:{task}`, `apus:{cluster}:token:{task}` | a task's outcome, with its TTL; see `RedisResults` |
/// | `apus:{cluster}:sentinel` | a random number that changes when Redis loses its data |
///
/// In Redis Cluster, the braces around the cluster name are part of the key; see `RedisClient`.
public final class RedisRegistry: Registry {
    public struct Settings: Hashable, Sendable {
        /// The timeout for connecting and for each reply. A timeout closes the connection.
        public var timeout: Duration
        /// The interval at which an open connection is probed and checked for data loss.
        public var probeInterval: Duration
        /// The delay before the first reconnection attempt. The delay doubles up to `maxBackoff`, which is short on
        /// purpose: after Redis loses its data, existing nodes must register again before a new node finds Redis empty
        /// and starts a second cluster.
        public var initialBackoff: Duration
        public var maxBackoff: Duration

        public init(
            timeout: Duration = .seconds(2), probeInterval: Duration = .seconds(1),
            initialBackoff: Duration = .milliseconds(50),
            maxBackoff: Duration = .seconds(1)
        ) {
            self.timeout = timeout
            self.probeInterval = probeInterval
            self.initialBackoff = initialBackoff
            self.maxBackoff = maxBackoff
        }
    }

    private struct State {
        let client: RedisClient
        let shards: RedisShardRouter
        let results: RedisResults
        /// The permanent ID of this node's cluster, or nil until it has been confirmed with Redis. Once the ID is set,
        /// member listings ignore the entries of other clusters.
        var cluster: ClusterID?
        var registered: (id: NodeID, entry: [UInt8])?
    }

    private let loop: EventLoop
    private let state: LoopBound<State>
    private var client: RedisClient { state.value.client }
    private var prefix: String { client.prefix }

    /// Creates a registry without connecting.
    ///
    /// - Parameters:
    ///   - name: The cluster name, which is part of every key.
    ///   - seed: The seed for the backoff jitter and the sentinel value.
    public init(
        on loop: EventLoop, url: RedisURL, cluster name: String, settings: Settings = Settings(),
        seed: UInt64 = .random(in: 0...UInt64.max)
    ) {
        self.loop = loop
        let client = RedisClient(on: loop, url: url, cluster: name, settings: settings, seed: seed)
        let shards = RedisShardRouter(client)
        let results = RedisResults(client, shards: shards, clock: loop)
        state = LoopBound(sending: State(client: client, shards: shards, results: results), to: loop)
    }

    public var storesResults: Bool { true }
    public var isConnected: Bool { client.isConnected }
    public var warning: String? { client.warning ?? state.value.shards.warning }

    public func start(_ observer: @escaping (RegistryEvent) -> Void) { client.start(observer) }

    public func stop() {
        client.stop()
        state.value.shards.stop()
    }

    // MARK: - Members

    public func register(_ member: RegisteredMember, ttl: Duration, _ completion: @escaping RegistryCompletion<Void>) {
        let entry: [UInt8]
        do throws(RegistryError) { entry = try MemberEntry.encode(member) } catch {
            return loop.executeLater { completion(.failure(error)) }
        }
        state.value.registered = (NodeID(name: member.name, generation: member.generation), entry)
        let key = RedisPart.text(prefix + "member:\(member.name)")
        client.send(
            [
                ["SET", key, .bytes(entry), "PX", Self.clampedMillisecondsArgument(ttl)],
                ["SADD", .text(prefix + "members"), .text(member.name.rawValue)],
            ]
        ) { result in
            completion(
                result.flatMap { replies in
                    Self.validateOKReply(replies[0]).flatMap { Self.integer(fromReply: replies[1]).map { _ in } }
                })
        }
    }

    public func unregister(_ node: NodeID, _ completion: @escaping RegistryCompletion<Void>) {
        guard let registered = state.value.registered, registered.id == node else {
            return loop.executeLater { completion(.success(())) }
        }
        state.value.registered = nil
        let key = prefix + "member:\(node.name)"
        client.run(.deleteIfEqual, keys: [.text(key)], arguments: [.bytes(registered.entry)]) { result in
            completion(result.flatMap { Self.integer(fromReply: $0).map { _ in } })
        }
    }

    public func listMembers(_ completion: @escaping RegistryCompletion<MemberListing>) {
        let cluster = state.value.cluster
        MemberReader(client, prefix: prefix + "member:", index: prefix + "members", cluster: cluster, completion)
            .start()
    }

    // MARK: - Cluster ID

    public func claimBootstrap(by node: NodeName, _ completion: @escaping RegistryCompletion<BootstrapClaim>) {
        let founder = RedisPart.text(prefix + "founder")
        let claim: [RedisPart] = ["SET", founder, .text(node.rawValue), "NX"]
        // Read the cluster ID last. The claim may succeed only because `confirmClusterID` has just deleted an earlier
        // claim, which it does after storing the ID.
        client.send([claim, ["GET", founder], ["GET", .text(prefix + "uuid")]]) { result in
            completion(
                result.flatMap { replies in
                    guard replies[2] == .null else {
                        return Self.clusterID(fromReply: replies[2]).map(BootstrapClaim.clusterExists)
                    }
                    if case .error(let text) = replies[0] { return .failure(.refused(text)) }
                    return Self.nodeName(fromReply: replies[1], in: "the claim to bootstrap the cluster")
                        .map(BootstrapClaim.held)
                })
        }
    }

    public func confirmClusterID(_ id: ClusterID, _ completion: @escaping RegistryCompletion<ClusterID>) {
        state.value.cluster = id
        let key = RedisPart.text(prefix + "uuid")
        client.send([["SET", key, .text(id.description), "NX"], ["GET", key]]) { [self] result in
            let stored: Result<ClusterID, RegistryError> = result.flatMap { replies in
                if case .error(let text) = replies[0] { return .failure(.refused(text)) }
                return Self.clusterID(fromReply: replies[1])
            }
            // The deletion is not part of the pipeline, because a full Redis refuses `SET` but executes `DEL`.
            guard case .success = stored else { return completion(stored) }
            // Dropped: a failed deletion, because the claim has no effect while the cluster ID is stored.
            client.send(["DEL", .text(prefix + "founder")]) { _ in completion(stored) }
        }
    }

    public func fetchClusterID(_ completion: @escaping RegistryCompletion<ClusterID?>) {
        client.send(["GET", .text(prefix + "uuid")]) { result in
            completion(
                result.flatMap { reply in
                    reply == .null ? .success(nil) : Self.clusterID(fromReply: reply).map(Optional.some)
                })
        }
    }

    public func claimTiebreak(
        viewNumber number: UInt64, by node: NodeName, ttl: Duration,
        _ completion: @escaping RegistryCompletion<NodeName>
    ) {
        let key = RedisPart.text(prefix + "view:\(number)")
        let claim: [RedisPart] = ["SET", key, .text(node.rawValue), "NX", "PX", Self.clampedMillisecondsArgument(ttl)]
        client.send([claim, ["GET", key]]) { result in
            completion(
                result.flatMap { replies in
                    if case .error(let text) = replies[0] { return .failure(.refused(text)) }
                    return Self.nodeName(
                        fromReply: replies[1], in: "the tiebreaker entry for cluster configuration \(number)")
                })
        }
    }

    // MARK: - Results

    public func writeResult(_ result: StoredResult, _ completion: @escaping RegistryCompletion<WriteOutcome>) {
        guard result.document.count <= Limits.registryDocumentBytes else {
            let error = RegistryError.unsupported(
                """
                the result is \(result.document.count) bytes, which exceeds the limit of \
                \(Limits.registryDocumentBytes)
                """)
            return loop.executeLater { completion(.failure(error)) }
        }
        state.value.results.write(result, completion)
    }

    public func keepResult(_ id: TaskID, forAtLeast ttl: Duration, _ completion: @escaping RegistryCompletion<Void>) {
        state.value.results.keep(id, forAtLeast: ttl, completion)
    }

    public func readResult(_ id: TaskID, _ completion: @escaping RegistryCompletion<[UInt8]?>) {
        state.value.results.read(id, completion)
    }

    // MARK: - Encoding and decoding

    /// Returns the TTL in milliseconds, clamped because Redis rejects 0 and values that overflow its clock.
    static func clampedMillisecondsArgument(_ ttl: Duration) -> RedisPart {
        .text(String(min(max(1, ttl.milliseconds), Int64(Limits.horizonSeconds) * 1000)))
    }

    private static func validateOKReply(_ value: RedisValue) -> Result<Void, RegistryError> {
        if case .error(let text) = value { return .failure(.refused("Redis rejected a write: \(text)")) }
        return value.isOK
            ? .success(()) : .failure(.malformed("unexpected Redis reply: expected OK, got \(value.kind)"))
    }

    static func integer(fromReply value: RedisValue) -> Result<Int64, RegistryError> {
        switch value {
        case .integer(let number): .success(number)
        case .error(let text): .failure(.refused("Redis rejected a write: \(text)"))
        case .null, .bytes, .array: .failure(.malformed("unexpected Redis reply: expected a number, got \(value.kind)"))
        }
    }

    static func bytes(fromReply value: RedisValue) -> Result<[UInt8], RegistryError> {
        switch value {
        case .bytes(let bytes): .success(bytes)
        case .error(let text): .failure(.refused("Redis rejected a read: \(text)"))
        case .null: .failure(.malformed("a Redis key expired between two commands; retry the operation"))
        case .integer, .array: .failure(.malformed("unexpected Redis reply: expected a string, got \(value.kind)"))
        }
    }

    private static func nodeName(fromReply value: RedisValue, in entry: String) -> Result<NodeName, RegistryError> {
        bytes(fromReply: value).flatMap { bytes in
            NodeName(String(decoding: bytes, as: UTF8.self)).map { .success($0) }
                ?? .failure(.malformed("\(entry) in Redis has no valid node name"))
        }
    }

    private static func clusterID(fromReply value: RedisValue) -> Result<ClusterID, RegistryError> {
        bytes(fromReply: value).flatMap { bytes in
            ClusterID(String(decoding: bytes.prefix(64), as: UTF8.self)).map { .success($0) }
                ?? .failure(.malformed("the Redis key that stores this cluster's ID contains an invalid value"))
        }
    }
}
