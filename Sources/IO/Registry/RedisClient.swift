import ApusEventLoop
import ApusPrimitives
import ApusSecurity

/// Maintains a connection to Redis: resolves the host, connects, performs a handshake, and reconnects after a failure.
///
///     idle -> resolving -> connecting -> handshaking -> open
///     any of these, on failure -> backingOff -> resolving
///     any state -> stopped
///
/// The backoff doubles from `Settings.initialBackoff` to `Settings.maxBackoff`, is multiplied by a random factor
/// between 0.5 and 1, and resets after a successful handshake.
///
/// The handshake detects whether Redis has lost its data, by comparing the server's run ID and the sentinel key with
/// their previous values. The first client that finds the sentinel missing writes a new random value, so later clients
/// see that it changed. While the link is open, the sentinel is probed every `Settings.probeInterval`, which also
/// detects a hung server.
///
/// Redis Cluster spreads keys over shards. In that mode, the cluster name is a hash tag so that one shard holds all
/// keys but the results, and the handshake finds that shard. `RedisShardRouter` has a client for each other shard, which
/// uses no sentinel. The client remembers the other servers, and after a failure tries them in
/// turn with the configured one. `ASK` redirects are not followed: while the slot migrates, calls fail and their
/// callers retry.
///
/// With TLS, the certificate files are read for each connection attempt, so a renewed certificate needs no restart.
///
/// The event loop retains a started client until either of them stops.
final class RedisClient {
    typealias Settings = RedisRegistry.Settings

    private enum State {
        case idle
        case resolving
        case connecting(RedisLink)
        case handshaking(RedisLink)
        case open(RedisLink)
        case backingOff
        case stopped
    }

    private let loop: EventLoop
    private let url: RedisURL
    private let settings: Settings
    private let cluster: String
    /// The prefix of keys without a hash tag.
    let plainPrefix: String
    private let taggedPrefix: String
    /// Whether this client serves only the results on one shard.
    private let isForShard: Bool
    private var random: SeededGenerator
    private var observer: (RegistryEvent) -> Void = { _ in }
    private var state = State.idle
    /// Identifies the current connection attempt, so that callbacks from earlier attempts are ignored.
    private var attempt: UInt64 = 0
    private var failures = 0
    private var lastError = RegistryError.unavailable("no connection to Redis has been attempted yet")
    private var timer: (any ScheduledAction)?
    private var probeDue = Instant.zero
    private var shutdownHook = 0

    private var dataLoss = DataLossDetector()
    private var digests: [RedisScript: [UInt8]] = [:]  // Bound: one entry per script.
    /// A warning for operators about Redis's memory usage or eviction policy. Nil if no problem is known.
    private(set) var warning: String?
    private var memoryDue = Instant.zero
    private var topology: RedisTopology
    /// Whether a `MOVED` redirect has been followed in the current connection attempt.
    private var hasFollowedRedirect = false
    /// The TLS configuration. Nil without TLS, or until the files have been read.
    private var trust: ClientTrust?

    /// Creates a client without connecting.
    ///
    /// - Parameter cluster: The cluster name, which is part of every key.
    init(on loop: EventLoop, url: RedisURL, cluster: String, settings: Settings, seed: UInt64, shard: Address? = nil) {
        (plainPrefix, taggedPrefix) = ("apus:\(cluster):", "apus:{\(cluster)}:")
        isForShard = shard != nil
        self.loop = loop
        self.url = url
        self.cluster = cluster
        self.settings = settings
        topology = RedisTopology(configuredServer: shard ?? Address(host: url.host, port: url.port))
        random = SeededGenerator(seed: seed)
    }

    var isConnected: Bool { if case .open = state { true } else { false } }
    var connectedServer: Address? { link?.address }
    var isSharded: Bool { topology.isSharded }
    /// The prefix of the keys on this client's server.
    var prefix: String { topology.isSharded ? taggedPrefix : plainPrefix }

    func makeClient(forShardAt address: Address) -> RedisClient {
        RedisClient(on: loop, url: url, cluster: cluster, settings: settings, seed: random.next(), shard: address)
    }

    /// Tells the observer that an open connection to another shard is lost. Does nothing once this client has stopped.
    func reportLostShard() { observer(.shardDisconnected) }

    private var candidate: Address { topology.serverToTry(afterFailures: failures) }

    func start(_ observer: @escaping (RegistryEvent) -> Void) {
        guard case .idle = state else { preconditionFailure("The Redis client was already started.") }
        self.observer = observer
        guard !loop.isShuttingDown else { return state = .stopped }
        shutdownHook = loop.addShutdownHook { [self] in stop() }
        scheduleHealthCheck()
        beginConnectionAttempt()
    }

    func stop() {
        let link = link
        if case .stopped = state { return }
        if case .idle = state {} else { loop.removeShutdownHook(id: shutdownHook) }
        state = .stopped
        attempt += 1
        timer?.cancel()
        timer = nil
        observer = { _ in }
        link?.close(reason: .stopped)
    }

    /// Sends a command. Fails without sending if the client is disconnected or overloaded.
    func send(_ command: [RedisPart], _ completion: @escaping RegistryCompletion<RedisValue>) {
        switch linkWithCapacity(for: CollectionOfOne(command)) {
        case .success(let link): link.send(command, completion)
        case .failure(let error): loop.executeLater { completion(.failure(error)) }
        }
    }

    /// Sends all of the commands as a pipeline, or none of them. `completion` receives all replies together, or the
    /// first connection error.
    func send(_ commands: [[RedisPart]], _ completion: @escaping RegistryCompletion<[RedisValue]>) {
        switch linkWithCapacity(for: commands) {
        case .success(let link): sendPipeline(commands, on: link, completion)
        case .failure(let error): loop.executeLater { completion(.failure(error)) }
        }
    }

    /// Runs a Lua script. Sends only the script's digest if Redis has cached the script, and the full source otherwise.
    func run(
        _ script: RedisScript, keys: [RedisPart], arguments: [RedisPart],
        _ completion: @escaping RegistryCompletion<RedisValue>
    ) {
        let tail = [.text(String(keys.count))] + keys + arguments
        guard let digest = digests[script] else { return send(["EVAL", .text(script.source)] + tail, completion) }
        send(["EVALSHA", .bytes(digest)] + tail) { [self] result in
            if case .success(.error(let text)) = result, text.hasPrefix("NOSCRIPT") {
                send(["EVAL", .text(script.source)] + tail, completion)
            } else {
                completion(result)
            }
        }
    }

    /// Returns the link if it is open and has capacity for the commands, or else the error.
    private func linkWithCapacity(for commands: some Collection<[RedisPart]>) -> Result<RedisLink, RegistryError> {
        switch state {
        case .open(let link):
            let bytes = commands.reduce(0) { sum, parts in parts.reduce(sum) { $0 + $1.count } }
            guard link.waitingCalls + commands.count <= Limits.registryCommands,
                link.waitingBytes + bytes <= Limits.registryBytes
            else {
                return .failure(
                    .overloaded(
                        """
                        too many pending Redis commands (\(link.waitingCalls) commands, \(link.waitingBytes) \
                        bytes); retry later
                        """))
            }
            return .success(link)
        case .stopped: return .failure(.stopped)
        case .idle, .resolving, .connecting, .handshaking, .backingOff:
            return .failure(.unavailable("not connected to Redis: \(lastError)"))
        }
    }

    private var link: RedisLink? {
        switch state {
        case .connecting(let link), .handshaking(let link), .open(let link): link
        case .idle, .resolving, .backingOff, .stopped: nil
        }
    }

    private func sendPipeline(
        _ commands: [[RedisPart]], on link: RedisLink, _ completion: @escaping RegistryCompletion<[RedisValue]>
    ) {
        let replies = PipelineReplies(count: commands.count, completion)
        for command in commands { link.send(command) { replies.add($0) } }
    }

    // MARK: - Connecting

    private func beginConnectionAttempt() {
        state = .resolving
        attempt += 1
        hasFollowedRedirect = false
        guard let tls = url.tls, trust == nil || !tls.files.isEmpty else { return connect(to: candidate) }
        loop.offload {
            Result { () throws(SystemError) in try tls.loadTrustConfiguration() }
        } completion: { [weak self, attempt] result in
            guard let self, attempt == self.attempt else { return }
            switch result {
            case .success(let read):
                trust = read
                connect(to: candidate)
            case .failure(let error): backOff(after: .unavailable(error.description))
            }
        }
    }

    private func connect(to server: Address) {
        // Choose the name to verify the TLS certificate against. If a shard is addressed by IP, use the configured host
        // name, because the shards of a Redis Cluster usually share one certificate.
        let name = Self.isIPAddress(server.host) && !Self.isIPAddress(url.host) ? url.host : server.host
        loop.resolveHost(server.host) { [weak self, attempt] result in
            guard let self, attempt == self.attempt else { return }
            switch result {
            // If a host name resolves to several addresses, each pass over the known servers uses the next address.
            case .success(let hosts):
                dial(
                    Address(
                        host: hosts[topology.completedPassesOverServers(afterFailures: failures) % hosts.count],
                        port: server.port),
                    serverName: name
                )
            case .failure(let error): backOff(after: .unavailable(error.description))
            }
        }
    }

    private func dial(_ address: Address, serverName name: String) {
        var network: any StreamNetwork = TCPNetwork(on: loop, keepAlive: nil)
        if let trust { network = SecureNetwork(expecting: name, trust: trust, over: network, scheduler: loop) }
        let link = RedisLink(on: loop, to: address, by: network, timeout: settings.timeout) { [weak self, attempt] in
            guard let self, attempt == self.attempt else { return }
            startHandshake()
        } onClose: { [weak self, attempt] error in
            guard let self, attempt == self.attempt else { return }
            backOff(after: error)
        }
        state = .connecting(link)
    }

    private func backOff(after error: RegistryError) {
        state = .backingOff
        attempt += 1
        lastError = error
        let doubled = settings.initialBackoff * (1 << min(failures, 20))
        let remaining = min(doubled, settings.maxBackoff) * Double.random(in: 0.5...1, using: &random)
        failures += 1
        scheduleReconnect(after: remaining)
        observer(.disconnected(error))
    }

    private func scheduleReconnect(after remaining: Duration) {
        _ = loop.schedule(after: remaining) { [weak self, attempt] in
            guard let self, attempt == self.attempt else { return }
            beginConnectionAttempt()
        }
    }

    // MARK: - Handshake

    private func startHandshake() {
        guard case .connecting(let link) = state else { return }
        state = .handshaking(link)
        var commands: [[RedisPart]] = []
        if let password = url.password {
            commands.append(["AUTH"] + (url.user.map { [.text($0)] } ?? []) + [.text(password)])
        }
        if url.database != 0 { commands.append(["SELECT", .text(String(url.database))]) }
        commands.append(["INFO", "server"])
        commands.append(["INFO", "memory"])
        commands.append(RedisSharding.crossSlotProbeCommand(keyPrefix: plainPrefix))
        for script in RedisScript.allCases { commands.append(["SCRIPT", "LOAD", .text(script.source)]) }
        sendPipeline(commands, on: link) { [weak self, attempt] result in
            guard let self, attempt == self.attempt else { return }
            completeHandshake(withReplies: result, on: link)
        }
    }

    private func completeHandshake(withReplies result: Result<[RedisValue], RegistryError>, on link: RedisLink) {
        guard case .success(let values) = result else { return }  // Dropped: the link error, which `onClose` reports.
        var remaining = values[...]
        if url.password != nil, let reply = remaining.popFirst(), !reply.isOK {
            return link.close(reason: .refused("Redis at \(link.address) rejected the password with \(reply.kind)"))
        }
        if url.database != 0, let reply = remaining.popFirst(), !reply.isOK {
            return link.close(
                reason: .refused(
                    "cannot select database \(url.database) in Redis at \(link.address): it replied with \(reply.kind)"
                ))
        }
        let serverInfo = remaining.popFirst()
        let runID = Self.infoField(named: "run_id", in: serverInfo)
        // An error reply is acceptable, because an ACL may deny INFO.
        switch serverInfo {
        case .error?: break
        case .bytes(let info)? where info.contains(UInt8(ascii: ":")): break
        default:
            let reply = serverInfo?.kind ?? "nothing"
            return link.close(
                reason: .refused("Redis at \(link.address) sent an unexpected reply to INFO: \(reply)"))
        }
        let mode =
            Self.infoField(named: "redis_mode", in: serverInfo) ?? Self.infoField(named: "server_mode", in: serverInfo)
        guard mode != Array("sentinel".utf8) else {
            return link.close(
                reason: .refused(
                    """
                    \(link.address) is a Redis Sentinel, which is not supported; set --redis to the address of \
                    the primary
                    """))
        }
        warning = Self.memoryWarning(from: remaining.popFirst(), server: link.address)
        let isSharded = RedisSharding.needsHashTags(probeReply: remaining.popFirst(), serverMode: mode)
        guard topology.tryAcceptServer(isSharded: isSharded, afterFailures: failures), isSharded || !isForShard else {
            return link.close(reason: .refused("Redis at \(link.address) is no longer part of the Redis Cluster"))
        }
        digests = [:]
        for (script, reply) in zip(RedisScript.allCases, remaining) {
            // If Redis could not load a script, later calls send the script's source and report the error.
            if case .bytes(let digest) = reply, digest.count == 40 { digests[script] = digest }
        }
        let isOtherRun = dataLoss.detectRestart(runID: runID)
        detectDataLossUsingSentinelKey(on: link) { [weak self, attempt] isFresh in
            guard let self, attempt == self.attempt else { return }
            state = .open(link)
            failures = 0
            probeDue = loop.now + settings.probeInterval
            refreshKnownServers(on: link)
            observer(.connected(isFresh: isFresh || isOtherRun))
        }
    }

    /// Refreshes the list of Redis Cluster servers. Keeps the previous list if the ACL denies the command.
    private func refreshKnownServers(on link: RedisLink) {
        guard topology.isSharded, !isForShard else { return }
        sendPipeline([["CLUSTER", "SLOTS"]], on: link) { [weak self, attempt] result in
            guard let self, attempt == self.attempt, case .success(let values) = result else { return }
            topology.recordServers(RedisSharding.serverAddresses(inClusterSlotsReply: values.first, from: link.address))
        }
    }

    /// Returns the value of a field in an INFO reply, or nil if it is missing or invalid.
    static func infoField(named name: String, in reply: RedisValue?) -> [UInt8]? {
        guard case .bytes(let info)? = reply else { return nil }
        let start = Array((name + ":").utf8)
        for line in info.split(whereSeparator: { $0 == 0x0D || $0 == 0x0A }) where line.starts(with: start) {
            let value = line.dropFirst(start.count)
            return (1...64).contains(value.count) ? Array(value) : nil
        }
        return nil
    }

    /// Creates the sentinel key, a random marker value, if it is missing. Calls `completion` with true if the key was
    /// missing or had changed, which means that Redis is new or has lost its data. `completion` is not called if the
    /// link breaks.
    private func detectDataLossUsingSentinelKey(on link: RedisLink, _ completion: @escaping (Bool) -> Void) {
        guard !isForShard else { return completion(false) }
        let value = String(random.next() | 1 << 63, radix: 16)
        let key = RedisPart.text(prefix + "sentinel")
        sendPipeline([["SET", key, .text(value), "NX"], ["GET", key]], on: link) { [weak self] result in
            guard let self, case .success(let values) = result else { return }
            if case .bytes(let present) = values[1], present.count == value.utf8.count {
                let hasChanged = dataLoss.detectSentinelChange(newValue: present)
                completion(values[0].isOK || hasChanged)
            } else if case .error(let text) = values[1], !text.hasPrefix("WRONGTYPE") {
                if case .handshaking = state, !hasFollowedRedirect,
                    let shard = RedisSharding.redirectAddress(inError: text, from: link.address)
                {
                    hasFollowedRedirect = true
                    // Redis redirected this client to another shard. Start a new attempt, so that callbacks from the
                    // old link are ignored.
                    attempt += 1
                    link.close(reason: .stopped)
                    state = .resolving
                    return connect(to: shard)
                }
                link.close(reason: .refused("Redis at \(link.address) is rejecting commands: \(text)"))
            } else {
                // The sentinel key holds a value that Apus did not write, so overwrite it and assume that other keys
                // were lost.
                sendPipeline([["SET", key, .text(value)]], on: link) { [weak self] result in
                    guard let self, case .success(let values) = result else { return }
                    guard values[0].isOK else {
                        return link.close(
                            reason: .refused("Redis at \(link.address) rejected a test write with \(values[0].kind)"))
                    }
                    dataLoss.detectSentinelChange(newValue: Array(value.utf8))
                    completion(true)
                }
            }
        }
    }

    private static func isIPAddress(_ host: String) -> Bool {
        host.contains(":") || host.allSatisfy { $0.isNumber || $0 == "." }
    }

    // MARK: - Health checks

    private func scheduleHealthCheck() {
        timer = loop.schedule(after: settings.timeout / 8) { [weak self] in
            guard let self else { return }
            runPeriodicHealthCheck()
            if case .stopped = state { return }
            scheduleHealthCheck()
        }
    }

    private func runPeriodicHealthCheck() {
        link?.closeIfTimedOut()
        guard case .open(let link) = state, loop.now >= probeDue else { return }
        probeDue = loop.now + settings.probeInterval
        detectDataLossUsingSentinelKey(on: link) { [weak self, attempt] isFresh in
            guard let self, attempt == self.attempt, isFresh else { return }
            observer(.emptied)
        }
        guard loop.now >= memoryDue else { return }
        memoryDue = loop.now + Limits.redisMemoryCheckInterval
        refreshKnownServers(on: link)
        sendPipeline([["INFO", "memory"]], on: link) { [weak self, attempt] result in
            guard let self, attempt == self.attempt, case .success(let values) = result else { return }
            warning = Self.memoryWarning(from: values.first, server: link.address)
        }
    }
}

/// Collects the replies to a pipeline.
private final class PipelineReplies {
    private let count: Int
    private var values: [RedisValue] = []
    private var completion: RegistryCompletion<[RedisValue]>?

    init(count: Int, _ completion: @escaping RegistryCompletion<[RedisValue]>) {
        self.count = count
        self.completion = completion
    }

    func add(_ reply: Result<RedisValue, RegistryError>) {
        guard let completion else { return }
        switch reply {
        case .success(let value):
            values.append(value)
            guard values.count == count else { return }
            self.completion = nil
            completion(.success(values))
        case .failure(let error):
            self.completion = nil
            completion(.failure(error))
        }
    }
}
