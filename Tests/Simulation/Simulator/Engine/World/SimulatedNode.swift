import ApusEventLoop
package import ApusHTTPAPI
import ApusHistory
import ApusJournal
package import ApusNodeCore
import ApusPeers
package import ApusPrimitives
import ApusRegistry
import ApusSQS
import ApusSecurity
package import ApusService
import ApusTaskExecution
import Logging

/// One simulated machine, with its disk and the node process that may be running on it.
///
/// The states are down -> starting -> up -> leaving -> down, and `crash` leads from any state to down. A paused process
/// still counts as up. Only the disk survives a restart; `start` recreates everything else.
///
/// `@unchecked`: used only on the simulation thread.
package final class SimulatedNode: @unchecked Sendable {
    package enum State: Hashable, Sendable {
        case down(DownReason)
        /// The node has read its disk, and is opening the journal, the links and gossip.
        case starting
        case up
        /// The node is handing over its tasks before it exits, after SIGTERM, a client's request or a failure.
        case leaving
    }

    package enum DownReason: Hashable, Sendable {
        case neverStarted
        case crashed(CrashKind)
        /// The process exited by itself, for the given reason. `requestedLeaveReason` and
        /// `NodeCore.leaveRequestedByClient` mean a clean shutdown. Any other reason is a fatal error, after which the
        /// process exited immediately as if killed.
        case ended(String)
        /// The process failed to start for the given reason, because the data on its disk is invalid.
        case refused(String)
    }

    package enum CrashKind: Hashable, Sendable {
        /// `kill -9`: the machine closes the process's connections and reports its ports as unreachable. Written data
        /// stays in the page cache.
        case kill
        /// The machine is off and silent until `start`. Some or all unsynced data is lost.
        case powerLoss
    }

    /// The components that exist only while the process runs, and that every start creates again.
    private struct RunningNode {
        let core: NodeCore
        let process: VirtualProcess
        let api: DirectAPI
        let sqs: SQSEndpoint
        let links: PeerLinks
        let nestedHandler: NestedWorkflowHandler
        let moveHandler: MessageMoveHandler
        let volume: VirtualVolume
        let results: VirtualVolume
        /// The node's connection to the simulated Redis server. Nil if the node does not use Redis.
        let registry: VirtualRegistry?
    }

    /// The client calls that await a response, each with the closure that fails the call if the process exits.
    private struct PendingCalls {
        private var failureHandlers: [UInt64: () -> Void] = [:]
        private var lastNumber: UInt64 = 0

        /// Adds a call and returns its number.
        mutating func add(onFailure: @escaping () -> Void) -> UInt64 {
            lastNumber += 1
            failureHandlers[lastNumber] = onFailure
            return lastNumber
        }

        /// Removes a call, and returns whether it was still pending.
        mutating func removeIfPending(callNumber number: UInt64) -> Bool {
            failureHandlers.removeValue(forKey: number) != nil
        }

        /// Removes all calls, and returns their failure handlers in call order.
        mutating func takeFailureHandlers() -> [() -> Void] {
            defer { failureHandlers = [:] }
            return failureHandlers.sorted { $0.key < $1.key }.map(\.value)
        }
    }

    static let cluster = "simulated"
    /// The exit reason of a node that shut down because `leave` was called.
    package static let requestedLeaveReason = "stopping"
    /// The error with which the last graceful stop gave up on a last replica, or nil if it did not.
    package private(set) var handoverFailure: String?

    package let index: Int
    package let name: NodeName
    package let disk: VirtualDisk
    /// The files of the metrics history and the task archive. These files are never synced, and their I/O takes no
    /// virtual time.
    let historyDirectory = InMemoryHistoryDirectory()
    /// The machine's clocks, which can drift and jump.
    package let clock: VirtualClock

    package private(set) var state = State.down(.neverStarted)
    /// The number of times that the node's process was started.
    package private(set) var startCount = 0
    /// The disk's counters when the node's process was last started.
    private(set) var diskCountersAtStart = DiskCounters()
    /// The components of the running process. Nil while the node is down.
    private var running: RunningNode?
    private var pendingCalls = PendingCalls()
    private var random: SeededGenerator
    unowned let world: World
    let seeds: [Address]
    /// The contents of the node's key file. Nil if the node has no cluster key.
    private var keys: KeyRing?
    private var isPowered = true
    private var leaveTimeout = Duration.seconds(25)

    /// Whether the node belongs to another cluster of the same name, and uses the machine of a stopped node.
    private let isForeign: Bool

    /// Creates a stopped node with an empty disk.
    /// - Parameter isForeign: Whether the node belongs to another cluster and borrows the existing machine `index`.
    init(index: Int, name: NodeName?, world: World, seeds: [Address], seed: UInt64, isForeign: Bool = false) {
        self.index = index
        self.world = world
        self.seeds = seeds
        self.isForeign = isForeign
        keys = isForeign ? nil : world.keys
        var random = SeededGenerator(seed: seed)
        guard let name = name ?? NodeName("n\(index + 1)") else { preconditionFailure("invalid node name") }
        self.name = name
        disk = VirtualDisk(settings: world.settings.disk, seed: random.next())
        clock = VirtualClock(timeline: world.timeline, maxDrift: world.settings.drift, seed: random.next())
        self.random = random
        if !isForeign { world.network.addHost() }
    }

    var dataPath: String { isForeign ? "/data/foreign" : "/data/\(index)" }
    /// The number of the zone or machine with which the node fails.
    var failureDomain: Int { world.settings.network.topology.domain(ofNode: index) }
    package var gossip: Address { world.network.gossipAddress(index) }
    package var peer: Address { world.network.peerAddress(index) }
    package var http: Address { world.network.httpAddress(index) }

    /// The node's real components. Nil while the node is down.
    package var core: NodeCore? { running?.core }
    var process: VirtualProcess? { running?.process }
    /// The HTTP API of the running process, called directly without a server. Nil while the node is down.
    package var api: DirectAPI? { running?.api }
    var sqs: SQSEndpoint? { running?.sqs }
    /// The name and current generation of the node. Nil while the node is down.
    package var identity: NodeID? { core?.identity }
    package var isPaused: Bool { process?.state == .paused }
    package var isUp: Bool { core != nil }
    /// The number of jobs that exited processes never ran. The memory of their Swift tasks is leaked.
    package private(set) var leakedJobs = 0

    // MARK: Starting

    /// Starts the process from the data on the disk, under a new generation. Does nothing unless the node is down.
    package func start() {
        guard case .down = state else { return }
        assertOutsideProcess()
        if !isPowered {
            isPowered = true
            clock.reboot()
            world.network.powerOn(index)
        }
        startCount += 1
        diskCountersAtStart = disk.counters
        world.timeline.trace.recordEvent(.start, node: index, at: world.now, detail: UInt64(startCount))
        let process = VirtualProcess(
            timeline: world.timeline, clock: clock, index: index, visitCost: world.settings.visitCost,
            seed: random.next()
        )
        process.load = world.settings.busyNodes.contains(index) ? 1 : 0
        let volume = VirtualVolume(disk, process: process)
        let configuration = makeConfiguration()
        let seed = random.next()
        let logger = world.logger(for: self)
        let recovered = Result {
            try world.timeline.runInProcess(process, isOnLoop: true) {
                let stored = try StoredNode(configuration, volume: volume, on: process, seed: seed, logger: logger)
                return (stored, try PeerAuthenticator(configuration, view: stored.record.view, scheduler: process))
            }
        }
        switch recovered {
        // Fail the startup if any stored ledger has a format that the node cannot read. Simulated nodes never write
        // such a format.
        case .success((let stored, _)) where !stored.closed.isEmpty:
            abortStartup(reason: "\(stored.closed)", process: process)
        case .success((let stored, let authenticator)):
            assembleNode(configuration, process, volume, stored, authenticator, logger)
        case .failure(let error): abortStartup(reason: "\(error)", process: process)
        }
    }

    private func abortStartup(reason: String, process: VirtualProcess) {
        world.timeline.trace.logText("fails to start: \(reason)", node: index, at: world.now)
        state = .down(.refused(reason))
        process.markDying()
        process.markDead()
    }

    private func makeConfiguration() -> NodeConfiguration {
        let settings = world.settings
        var configuration = NodeConfiguration(
            name: name, cluster: Self.cluster, http: http, peer: peer, gossip: gossip, advertise: gossip.host,
            dataDirectory: "/data", workDirectory: "/work", seeds: seeds.map { Seed($0) }, slots: settings.slots,
            maxQueued: settings.maxQueued, copies: settings.copies, sync: settings.sync, onPartition: settings.onSplit)
        configuration.isDebugBuild = false
        configuration.journalSegmentBytes = settings.journalSegmentBytes
        configuration.inlineResultBytes = settings.inlineResultBytes
        configuration.typeRetention = settings.workerTypeRetention
        configuration.memberRetention = settings.memberRetention
        configuration.firingKeyRetention = settings.firingRetention
        configuration.queues = settings.queues[index] ?? []
        configuration.scrubInterval = settings.scrubInterval
        configuration.signsCallbacks = true
        configuration.hasBuiltinHandlers = true
        configuration.keys = keys
        configuration.tasksPerSlice = settings.tasksPerSlice
        configuration.verifiesEncoding = settings.verifiesEncoding
        configuration.maxKeyBytes = settings.maxKeyBytes
        configuration.retention = settings.retention
        configuration.shardMoveDelay = settings.shardMoveDelay
        configuration.initialFeatureLevel = settings.initialFeatureLevel
        configuration.rollbackPeriod = settings.rollbackPeriod
        configuration.minCopies = settings.minCopies
        configuration.maxMemoryBytes = settings.memoryLimit(ofNode: index)
        if let payloads = settings.diskPayloads {
            (configuration.diskPayloadBytes, configuration.payloadCacheBytes) = payloads
        }
        configuration.zone = settings.network.topology.zone(ofNode: index)
        return configuration
    }

    private func assembleNode(
        _ configuration: NodeConfiguration, _ process: VirtualProcess, _ volume: VirtualVolume, _ stored: StoredNode,
        _ authenticator: PeerAuthenticator, _ logger: Logger
    ) {
        let network = world.network
        let index = index
        network.attachProcess(process, toNode: index)
        var linkSettings = PeerLinks.Settings(
            address: peer, clusterName: configuration.cluster,
            node: NodeCore.nodeID(for: configuration, storedState: stored),
            cluster: stored.record.view?.cluster, seed: random.next())
        linkSettings.tuning = world.settings.links
        let links = PeerLinks(
            linkSettings, on: VirtualStreamNetwork(on: index, process: process, network: network), scheduler: process)
        let results = VirtualVolume(disk, process: process)
        let registry = (isForeign ? nil : world.redis).map {
            VirtualRegistry($0, on: index, process: process, seed: random.next())
        }
        let platform = NodePlatform(
            scheduler: process, transport: links, authenticator: authenticator,
            registry: registry ?? StaticRegistry(scheduler: process),
            volume: volume, results: results, directories: VirtualDirectories(node: self, process: process),
            history: HistoryPlatform(directory: historyDirectory) { _, job in job() },
            openGossip: { received, unreachable in
                VirtualDatagramChannel(
                    process, on: index, network: network, receive: received, unreachable: unreachable)
            }, observePauses: { process.observePauses(longerThan: $0, $1) }, lastTurn: { process.lastTurn },
            turns: { LoopTurnStats() }, discard: { $0.release() },
            ownHosts: world.settings.usesSeparateMachines ? [gossip.host] : nil,
            handlerExecutor: process.poolExecutor, seed: random.next())
        var handlers: [any TaskHandler] = [SimulatedHandler.taskType, SimulatedHandler.rareType].compactMap { type in
            guard type == SimulatedHandler.taskType || index != world.settings.nodeWithoutRareType else { return nil }
            return SimulatedHandler(
                type, process: process, observations: world.observations, node: index, start: startCount)
        }
        let receiver = SimulatedCallbackHandler(
            process: process, observations: world.observations, node: index, start: startCount)
        let (nested, moves) = (NestedWorkflowHandler(), MessageMoveHandler())
        handlers += [receiver, nested, moves, RunNumberHandler(), RunNumberHandler(taskType: "noop")]
        let core = world.timeline.runInProcess(process, isOnLoop: true) {
            NodeCore(configuration, on: platform, stored: stored, handlers: handlers, logger: logger)
        }
        let wallClock = { @Sendable [clock] in Timestamp(milliseconds: Int64(clock.microsecondsSince1970 / 1000)) }
        let api = DirectAPI(service: core.service, logger: logger, executor: process.poolExecutor, clock: wallClock)
        let sqs = SQSEndpoint(
            service: core.service,
            authority: TokenAuthenticator(core.service, addresses: [], isAlwaysRequired: false, clock: wallClock),
            executor: process.poolExecutor, logger: logger, clock: wallClock,
            randomNumber: { [clock, index] in clock.microsecondsSince1970 << 8 | UInt64(index) })
        nested.attach(to: api)
        moves.connect(to: core.service, scheduler: platform.scheduler)
        running = RunningNode(
            core: core, process: process, api: api, sqs: sqs, links: links, nestedHandler: nested, moveHandler: moves,
            volume: volume,
            results: results, registry: registry)
        state = .starting
        Task.detached(executorPreference: process.poolExecutor) { await self.runUntilExit(core, in: process) }
    }

    /// Starts the node and runs it until it leaves, or exits immediately on a fatal error. Mirrors the CLI's
    /// `NodeLifecycle`.
    private func runUntilExit(_ core: NodeCore, in process: VirtualProcess) async {
        do {
            try await core.start()
        } catch {
            return scheduleExit(reason: "cannot start: \(error)", of: process)
        }
        guard process.isAlive else { return }
        if state == .starting { state = .up }
        let reason = await core.waitForStopReason()
        guard process.isAlive else { return }
        if core.fatalFailure == nil {
            state = .leaving
            world.timeline.trace.logText("leaves: \(reason)", node: index, at: world.now)
            let failure = await core.leave(within: leaveTimeout)
            guard process.isAlive else { return }
            handoverFailure = failure
        }
        if let breakdown = core.fatalFailure { return scheduleExit(reason: breakdown, of: process) }
        await core.stop()
        scheduleExit(
            reason: reason == NodeCore.leaveRequestedByClient ? reason : Self.requestedLeaveReason, of: process)
    }

    /// Schedules the process's exit as a separate event, because a process cannot be terminated from its own code.
    private func scheduleExit(reason: String, of process: VirtualProcess) {
        guard process.isAlive else { return }
        world.timeline.schedule(after: .zero) { [self] in
            guard self.process === process else { return }
            world.timeline.trace.logText("exits: \(reason)", node: index, at: world.now)
            terminateProcess(.ended(reason), keepsPower: true)
        }
    }

    // MARK: Faults and lifecycle

    /// Terminates the process immediately, if it is running. A power loss also discards unsynced data when the node is
    /// already down.
    package func crash(_ kind: CrashKind) {
        assertOutsideProcess()
        world.timeline.trace.recordEvent(.crash, node: index, at: world.now, detail: kind == .kill ? 0 : 1)
        let wasUp = core != nil
        if wasUp { terminateProcess(.crashed(kind), keepsPower: kind == .kill) }
        guard kind == .powerLoss else { return }
        disk.losePower()
        // Truncate each history file to simulate a torn write. The length is derived from the time, so that no random
        // number is consumed.
        let torn = Int(world.now.nanoseconds.magnitude % 400)
        historyDirectory.modifyFiles { files in files = files.mapValues { Array($0.dropLast(torn)) } }
        if !wasUp, isPowered { world.network.removeSocketsOfExitedProcess(onNode: index, isPowered: false) }
        isPowered = false
    }

    /// Stops the process (SIGSTOP), or suspends the machine, which also stops its monotonic clock. Network input waits
    /// until `resume`. Does nothing if the node is down or already paused.
    package func pause(_ kind: PauseKind = .stopped) {
        assertOutsideProcess()
        world.beforeProcessStops()
        process?.pause(kind)
    }

    /// Resumes a paused process, and notifies its pause observer first. Does nothing unless the node is paused.
    package func resume() {
        assertOutsideProcess()
        process?.resume()
    }

    /// Simulates SIGTERM: the node hands over its tasks and leaves, as in the CLI's `NodeLifecycle`. A paused process
    /// handles the signal when it resumes.
    package func leave(within limit: Duration = .seconds(25)) {
        assertOutsideProcess()
        leaveTimeout = limit
        guard let process, let core else { return }
        process.enqueueOnSimulationThread { core.cancelWaitForStopReason() }
    }

    /// Replaces the contents of the node's key file. A paused process reads the file when it resumes.
    func setKeys(_ keys: KeyRing) {
        assertOutsideProcess()
        self.keys = keys
        guard let process, let core else { return }
        process.enqueueOnSimulationThread { core.applyReloadedClusterKeys(.success(keys)) }
    }

    /// Wipes the disk, after killing the process if it is running.
    package func loseDisk() {
        if core != nil { crash(.kill) }
        disk.wipe()
        historyDirectory.modifyFiles { $0 = [:] }
    }

    /// Repairs the data directory of a stopped node, as `apus journal repair --yes` does.
    /// - Returns: Whether the directory was recognizable as that of a node.
    @discardableResult
    package func repairDataDirectory(onJournalLoss: () -> Void = {}) throws -> Bool {
        precondition(!isUp, "the node must be stopped")
        let process = VirtualProcess(
            timeline: world.timeline, clock: clock, index: index, visitCost: .zero, seed: random.next())
        defer {
            process.markDying()
            process.markDead()
        }
        let volume = VirtualVolume(disk, process: process)
        guard var repair = try DataDirectoryRepair(volume, seed: random.next()) else { return false }
        let isJournalLost =
            try repair.journalLoss() != nil
            || JournalInspection(volume, expectedOwner: repair.journalOwner).rejection != nil
        if !repair.damagedFiles.isEmpty { try repair.restoreFiles() }
        if isJournalLost {
            _ = try repair.setJournalAside(at: Timestamp(milliseconds: 0))
            onJournalLoss()
        }
        return true
    }

    private func assertOutsideProcess() {
        precondition(
            world.timeline.current == nil,
            "A node cannot be controlled from inside a process: use `World.after` in an observer.")
    }

    // MARK: Termination

    private func terminateProcess(_ downReason: DownReason, keepsPower: Bool) {
        guard let running else { return }
        let (core, process) = (running.core, running.process)
        world.beforeProcessStops()
        state = .down(downReason)
        world.observations.recordProcessExit(node: index)
        process.markDying()
        world.network.removeSocketsOfExitedProcess(onNode: index, isPowered: keepsPower)
        world.timeline.runInProcess(process, isOnLoop: true) { running.links.closeAllLinks() }
        running.volume.interruptPendingOperations(using: &random)
        running.results.interruptPendingOperations(using: &random)
        running.registry?.stopAfterProcessExit()
        // Let the dying process's Swift tasks finish, by failing everything that they wait for. Their remaining work
        // has no visible effect on the simulation.
        core.cancelWaitForStopReason()
        Task.detached(executorPreference: process.poolExecutor) { await core.stop() }
        process.drainJobs()
        core.releaseComponents()
        process.markDead()
        leakedJobs += process.lostJobs
        running.nestedHandler.detachFromAPI()
        running.moveHandler.disconnect()
        self.running = nil
        for fail in pendingCalls.takeFailureHandlers() { world.schedule(after: .microseconds(200), fail) }
    }

    // MARK: Clients and checkers

    /// Calls the node's service as the HTTP API would. `completion` is called once, from `World.run`. The value is nil
    /// if the node is down or exits before it responds, in which case the outcome of the call is unknown.
    package func callService<Value: Sendable>(
        _ body: @escaping @Sendable (any ClusterService) async -> Value,
        _ completion: @escaping @Sendable (Value?) -> Void
    ) {
        guard let core, let process else {
            world.schedule(after: .microseconds(200)) { completion(nil) }
            return
        }
        let number = pendingCalls.add { completion(nil) }
        let service = core.service
        Task.detached(executorPreference: process.poolExecutor) { [self] in
            let value = await body(service)
            guard self.process === process, process.isAlive, pendingCalls.removeIfPending(callNumber: number) else {
                return
            }
            world.schedule(after: .microseconds(50)) { completion(value) }
        }
    }

    /// Runs `body` on the node's internal state without affecting the simulation, even if the node is paused. Returns
    /// nil while the node is down.
    package func inspect<Value>(_ body: (NodeCore) -> Value) -> Value? {
        guard let core, let process else { return nil }
        assertOutsideProcess()
        return world.timeline.runInProcess(process, isOnLoop: true) { body(core) }
    }
}

extension ClusterService {
    /// Runs a request and returns its response or error as a `Result`, because the checkers also check errors. The cast
    /// is needed because Swift does not infer a closure's thrown type.
    package func captureResult<Value>(of request: (any ClusterService) async throws -> Value) async -> Result<
        Value, TaskLookupError
    > {
        do {
            return .success(try await request(self))
        } catch {
            guard let lookupError = error as? TaskLookupError else {
                preconditionFailure("expected a TaskLookupError, got \(error)")
            }
            return .failure(lookupError)
        }
    }
}
