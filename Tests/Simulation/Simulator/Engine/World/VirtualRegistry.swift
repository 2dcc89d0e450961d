import ApusPrimitives
import ApusRegistry

/// One process's connection to the simulated Redis server. The states mirror those of `RedisClient`:
///
///     idle -> connecting -> open -> backingOff -> connecting; any -> stopped
///
/// Commands and their replies arrive in the order of the calls. The connection is closed when a reply times out, and is
/// reset when the server stops. Pending calls then fail, although they may have taken effect. The client probes the
/// sentinel key on connecting and every `probeInterval`, to detect whether the server has lost its data.
///
/// `@unchecked`: used only on the simulation thread.
final class VirtualRegistry: Registry, @unchecked Sendable {
    private enum State { case idle, connecting, open, backingOff, stopped }

    private struct Call {
        let number: UInt64
        let deadline: Instant
        let fail: (RegistryError) -> Void
    }

    /// Detects that the server may have lost its data, from a change of its run ID or of the sentinel key.
    private struct DataLossDetector {
        private var runID: UInt64?
        private var sentinel: UInt64?

        /// Records the server's run ID and sentinel key as read by a new connection. Returns true if they show that
        /// Redis may have lost its data.
        mutating func recordHandshakeAndDetectDataLoss(runID: UInt64, sentinel: UInt64, wasSentinelCreated: Bool)
            -> Bool
        {
            defer { (self.runID, self.sentinel) = (runID, sentinel) }
            return wasSentinelCreated || (self.sentinel ?? sentinel) != sentinel || (self.runID ?? runID) != runID
        }

        /// Records the sentinel key as read by a periodic probe. Returns true if the key shows that Redis may have lost
        /// its data.
        mutating func recordProbeAndDetectDataLoss(sentinel: UInt64, wasSentinelCreated: Bool) -> Bool {
            defer { self.sentinel = sentinel }
            return wasSentinelCreated || self.sentinel != sentinel
        }
    }

    let node: Int
    private let redis: VirtualRedis
    private let process: VirtualProcess
    private let settings = RedisRegistry.Settings()
    private var random: SeededGenerator
    private var observer: (RegistryEvent) -> Void = { _ in }
    private var state = State.idle
    /// Incremented for each connection, so that events of an earlier connection are ignored.
    private var connection: UInt64 = 0
    private var failures = 0
    private var lastError = RegistryError.unavailable("no connection to Redis was tried yet")
    private var calls: [Call] = []
    private var lastCall: UInt64 = 0
    private var lastArrival = Instant.zero
    private var lastResponse = Instant.zero
    private var timeoutTimer: VirtualTimer?
    private var probe: VirtualTimer?
    private var openedAt = Instant.zero
    private var dataLoss = DataLossDetector()
    private var cluster: ClusterID?
    private var registered: RegisteredMember?

    init(_ redis: VirtualRedis, on node: Int, process: VirtualProcess, seed: UInt64) {
        self.redis = redis
        self.node = node
        self.process = process
        random = SeededGenerator(seed: seed)
    }

    var storesResults: Bool { true }
    var isConnected: Bool { state == .open }

    func start(_ observer: @escaping (RegistryEvent) -> Void) {
        guard state == .idle else { return }
        self.observer = observer
        redis.add(self)
        connect()
    }

    func stop() {
        guard state != .stopped else { return }
        state = .stopped
        observer = { _ in }
        redis.remove(self)
        closeConnection(withError: .stopped)
    }

    /// Stops the client because its process has exited.
    func stopAfterProcessExit() { stop() }

    // MARK: Connecting

    private func connect() {
        state = .connecting
        connection += 1
        let connection = connection
        // Commands keep their order within a connection, but do not wait for those of an abandoned one.
        (lastArrival, lastResponse) = (.zero, .zero)
        // Connecting and the initial handshake take one round trip each.
        let greeting = redis.drawLatency() * 2
        let responseLatency = redis.drawLatency() * 2
        guard redis.isReachable(from: node), greeting + responseLatency <= settings.timeout else {
            return scheduleTimer(after: settings.timeout) { [self] in
                if connection == self.connection { backOff(after: .timedOut("Redis did not answer in time")) }
            }
        }
        // Schedule the event for the network rather than for this process, so that the connection attempt reaches Redis
        // even while the process is paused.
        process.timeline.schedule(.registry, for: nil, node: node, at: process.timeline.now + greeting) { [self] in
            guard connection == self.connection, state == .connecting else { return }
            guard redis.isUp else {
                return process.deliverInput(.registry) { [self] in
                    guard connection == self.connection else { return }
                    backOff(after: .unavailable("cannot connect to Redis: connection refused"))
                }
            }
            if redis.condition == .replica {
                return process.deliverInput(.registry) { [self] in
                    guard connection == self.connection else { return }
                    backOff(after: Self.readOnly)
                }
            }
            let runID = redis.runID
            let (isNew, sentinel) = redis.readOrCreateSentinel()
            process.timeline.schedule(.registry, for: process, at: process.timeline.now + responseLatency) { [self] in
                guard connection == self.connection, state == .connecting else { return }
                let isFresh = dataLoss.recordHandshakeAndDetectDataLoss(
                    runID: runID, sentinel: sentinel, wasSentinelCreated: isNew)
                state = .open
                failures = 0
                openedAt = process.now
                if !redis.isUp || !redis.isReachable(from: node) { return handleConnectionLoss() }
                observer(.connected(isFresh: isFresh))
            }
        }
    }

    private func scheduleTimer(after delay: Duration, _ action: @escaping () -> Void) {
        _ = process.schedule(.timer, after: delay, action)
    }

    private func backOff(after error: RegistryError) {
        guard state != .stopped else { return }
        state = .backingOff
        connection += 1
        lastError = error
        let doubled = settings.initialBackoff * (1 << min(failures, 20))
        let delay = min(doubled, settings.maxBackoff) * Double.random(in: 0.5...1, using: &random)
        failures += 1
        let connection = connection
        scheduleTimer(after: delay) { [self] in if connection == self.connection, state == .backingOff { connect() } }
        observer(.disconnected(error))
    }

    /// Closes the connection, fails the pending calls asynchronously and in order, and then backs off.
    private func closeConnection(withError error: RegistryError) {
        connection += 1
        timeoutTimer?.cancel()
        timeoutTimer = nil
        probe?.cancel()
        probe = nil
        let pending = calls
        calls = []
        let now = process.now
        guard !pending.isEmpty || state != .stopped else { return }
        // Leave the open state first, so that a caller that retries from its failure handler fails instead of using
        // this connection or the next one.
        if state != .stopped { state = .backingOff }
        process.enqueueOnSimulationThread { [self] in
            for call in pending {
                if case .timedOut = error, call.deadline > now {
                    call.fail(.disconnected("the connection to Redis was given up: \(error)"))
                } else {
                    call.fail(error)
                }
            }
            backOff(after: error)
        }
    }

    // MARK: Server events

    /// Resets the connection because the server has stopped.
    func handleConnectionLoss() {
        guard state == .open || state == .connecting else { return }
        let connection = connection
        let arrival = process.timeline.now + redis.drawLatency()
        guard redis.isReachable(from: node) else { return handleReachabilityChange() }
        process.timeline.schedule(.registry, for: process, at: arrival) { [self] in
            guard connection == self.connection, state == .open else { return }
            closeConnection(withError: .disconnected("the connection to Redis broke"))
        }
    }

    /// Schedules a probe after the server's reachability has changed, because an open connection notices the change
    /// only when it probes.
    func handleReachabilityChange() {
        guard state == .open else { return }
        scheduleProbe()
    }

    /// Schedules the probe that notices that the server was flushed.
    func handleServerFlush() {
        guard state == .open else { return }
        scheduleProbe()
    }

    /// Schedules the next probe of the sentinel key. Probes are due at multiples of `probeInterval` since the
    /// connection opened, but only probes that could notice a change are simulated.
    private func scheduleProbe() {
        guard probe == nil else { return }
        let every = settings.probeInterval
        let elapsedIntervals = (process.now - openedAt) / every
        let wait = every * (elapsedIntervals.rounded(.down) + 1) - (process.now - openedAt)
        probe = process.schedule(.timer, after: max(wait, .milliseconds(1))) { [self] in
            probe = nil
            probeSentinel()
        }
    }

    private func probeSentinel() {
        guard state == .open else { return }
        send({ $0.readOrCreateSentinel() }) { [self] result in
            // Dropped: a probe error is safe to lose, because the connection reports its own failures.
            guard case .success(let (isNew, value)) = result else { return }
            if dataLoss.recordProbeAndDetectDataLoss(sentinel: value, wasSentinelCreated: isNew) { observer(.emptied) }
        }
    }

    // MARK: Calls

    private static let readOnly = RegistryError.refused("Redis is a read-only replica")

    /// Sends a command, and calls `completion` with the reply or an error.
    /// - Parameter writes: Whether the command writes, in which case a replica or a full server rejects it.
    private func send<Value>(
        writes: Bool = true, _ command: @escaping (VirtualRedis) -> Value,
        _ completion: @escaping (Result<Value, RegistryError>) -> Void
    ) {
        switch state {
        case .open: break
        case .stopped: return process.enqueueOnSimulationThread { completion(.failure(.stopped)) }
        case .idle, .connecting, .backingOff:
            let error = RegistryError.unavailable("there is no connection to Redis: \(lastError)")
            return process.enqueueOnSimulationThread { completion(.failure(error)) }
        }
        guard calls.count < Self.maxPendingCalls else {
            let error = RegistryError.overloaded("\(calls.count) commands wait for Redis: try again later")
            return process.enqueueOnSimulationThread { completion(.failure(error)) }
        }
        lastCall += 1
        let number = lastCall
        calls.append(
            Call(number: number, deadline: process.now + settings.timeout, fail: { completion(.failure($0)) }))
        scheduleTimeoutCheck()
        guard redis.isReachable(from: node) else { return }
        let timeline = process.timeline
        let connection = connection
        lastArrival = max(timeline.now + redis.drawLatency(), lastArrival + .nanoseconds(1))
        timeline.schedule(.registry, for: nil, node: node, at: lastArrival) { [self] in
            guard connection == self.connection, redis.isUp, redis.isReachable(from: node) else { return }
            let condition = writes ? redis.condition : .healthy
            let result: Result<Value, RegistryError> =
                switch condition {
                case .healthy: .success(command(redis))
                case .replica: .failure(Self.readOnly)
                case .full: .failure(.refused("OOM: Redis has no memory left"))
                }
            lastResponse = max(timeline.now + redis.drawLatency(), lastResponse + .nanoseconds(1))
            timeline.schedule(.registry, for: process, at: lastResponse) { [self] in
                guard connection == self.connection, calls.first?.number == number, redis.isReachable(from: node) else {
                    return
                }
                calls.removeFirst()
                completion(result)
                // Reconnect, because the next Redis address may be the new primary.
                if condition == .replica, state == .open { closeConnection(withError: Self.readOnly) }
            }
        }
    }

    private static let maxPendingCalls = 8192

    /// Schedules a timer that closes the connection if the oldest pending call exceeds the timeout.
    private func scheduleTimeoutCheck() {
        guard timeoutTimer == nil, let first = calls.first else { return }
        timeoutTimer = process.schedule(.timer, after: max(first.deadline - process.now, .milliseconds(1))) { [self] in
            timeoutTimer = nil
            guard state == .open, let first = calls.first else { return }
            guard first.deadline <= process.now else { return scheduleTimeoutCheck() }
            // Wait one more millisecond before timing out. If this process has just resumed from a pause, replies may
            // already be waiting, and must be handled first.
            timeoutTimer = process.schedule(.timer, after: .milliseconds(1)) { [self] in
                timeoutTimer = nil
                guard state == .open, let first = calls.first else { return }
                guard first.deadline <= process.now else { return scheduleTimeoutCheck() }
                closeConnection(withError: .timedOut("Redis did not answer within \(settings.timeout)"))
            }
        }
    }

    // MARK: Registry

    func register(_ member: RegisteredMember, ttl: Duration, _ completion: @escaping RegistryCompletion<Void>) {
        registered = member
        send({ $0.register(member, ttl: ttl) }, completion)
    }

    func unregister(_ node: NodeID, _ completion: @escaping RegistryCompletion<Void>) {
        guard let member = registered, NodeID(name: member.name, generation: member.generation) == node else {
            return process.enqueueOnSimulationThread { completion(.success(())) }
        }
        registered = nil
        send({ $0.unregister(member) }, completion)
    }

    func listMembers(_ completion: @escaping RegistryCompletion<MemberListing>) {
        let cluster = cluster
        send(writes: false, { $0.memberListing(for: cluster) }, completion)
    }

    func claimBootstrap(by node: NodeName, _ completion: @escaping RegistryCompletion<BootstrapClaim>) {
        send({ $0.claimBootstrap(by: node) }, completion)
    }

    func confirmClusterID(_ id: ClusterID, _ completion: @escaping RegistryCompletion<ClusterID>) {
        cluster = id
        send({ $0.confirmClusterID(id) }, completion)
    }

    func fetchClusterID(_ completion: @escaping RegistryCompletion<ClusterID?>) {
        send(writes: false, { $0.cluster }, completion)
    }

    func claimTiebreak(
        viewNumber number: UInt64, by node: NodeName, ttl: Duration,
        _ completion: @escaping RegistryCompletion<NodeName>
    ) {
        send({ $0.claimView(number: number, by: node, ttl: ttl) }, completion)
    }

    func writeResult(_ result: StoredResult, _ completion: @escaping RegistryCompletion<WriteOutcome>) {
        send({ $0.write(result) }, completion)
    }

    func keepResult(_ id: TaskID, forAtLeast ttl: Duration, _ completion: @escaping RegistryCompletion<Void>) {
        send({ $0.keepResult(id, forAtLeast: ttl) }, completion)
    }

    func readResult(_ id: TaskID, _ completion: @escaping RegistryCompletion<[UInt8]?>) {
        send(writes: false, { $0.readResult(id) }, completion)
    }
}
