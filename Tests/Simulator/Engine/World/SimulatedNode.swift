import ApusEventLoop
package import ApusHTTPAPI
import ApusHistory
import ApusJournal
package import ApusNodeCore
import ApusPeers
package import ApusPrimitives
import ApusRegistry
import ApusSecurity
package import ApusService
import ApusTaskExecution
import Logging

/// One machine with a disk, and the process of a node that runs on it, or does not.
///
/// down -> starting -> up -> leaving -> down, and from each of these, by `crash`, to down. A paused process is still
/// up. What survives is the disk; everything else begins anew with `start`.
///
/// `@unchecked`: only touched by the world's thread.
package final class SimulatedNode: @unchecked Sendable {
    package enum State: Hashable, Sendable {
        case down(DownReason)
        /// The disk was read; the journal, links and gossip are being opened.
        case starting
        case up
        /// It was told to leave, or a client asked for it, or it cannot go on: it hands over what it has, and ends.
        case leaving
    }

    package enum DownReason: Hashable, Sendable {
        case neverStarted
        case crashed(CrashKind)
        /// It ended by itself. `toldToLeave` and `NodeCore.askedToLeave`: in good order. Anything else is why it could
        /// not go on: it ended at once, as if it had been killed.
        case ended(String)
        /// It refused to start, and why: the disk is not what it should be.
        case refused(String)
    }

    package enum CrashKind: Hashable, Sendable {
        /// `kill -9`: the machine answers for it (connections are closed, ports unreachable), what was written stays in
        /// its page cache.
        case kill
        /// The machine is off until `start`: silence. What was not synced is lost, or a part of it.
        case powerLoss
    }

    static let cluster = "simulated"
    /// Why a node ended that was told to by `leave`.
    package static let requestedLeaveReason = "stopping"

    package let index: Int
    package let name: NodeName
    package let disk: VirtualDisk
    /// The history and the register. Nothing of them is synced, and their files take no time.
    let historyDirectory = InMemoryHistoryDirectory()
    /// The clocks of this machine: jumps and drift.
    package let clock: VirtualClock
    package let gossip: Address
    package let peer: Address
    package let http: Address

    package private(set) var state = State.down(.neverStarted)
    /// How often it was started.
    package private(set) var startCount = 0
    /// The composed node; nil while it is down.
    package private(set) var core: NodeCore?
    private(set) var process: VirtualProcess?
    /// The HTTP API of the running process, without a server.
    package private(set) var api: DirectAPI?
    private var links: PeerLinks?
    private var nestedHandler: NestedWorkflowHandler?
    private var volume: VirtualVolume?
    private var results: VirtualVolume?
    private var registry: VirtualRegistry?
    private var random: SeededGenerator
    unowned let world: World
    private let seeds: [Address]
    /// What its file has.
    private var keys: KeyRing?
    private var isPowered = true
    private var leaveTimeout = Duration.seconds(25)
    /// Calls of clients that have no answer; what to do if the process ends.
    private var calls: [UInt64: () -> Void] = [:]
    private var lastCall: UInt64 = 0

    /// It belongs to another cluster of the same name, and uses the machine of a node that is down.
    private let isForeign: Bool

    /// - Parameter isStranger: it is one of another cluster on the machine `index`, and not the world's own node there.
    init(index: Int, name: NodeName?, world: World, seeds: [Address], seed: UInt64, isForeign: Bool = false) {
        self.index = index
        self.world = world
        self.seeds = seeds
        self.isForeign = isForeign
        keys = isForeign ? nil : world.keys
        var random = SeededGenerator(seed: seed)
        guard let name = name ?? NodeName("n\(index + 1)") else { preconditionFailure("n1 is a name") }
        self.name = name
        disk = VirtualDisk(settings: world.settings.disk, seed: random.next())
        clock = VirtualClock(timeline: world.timeline, maxDrift: world.settings.drift, seed: random.next())
        gossip = VirtualNetwork.gossipAddress(index)
        peer = VirtualNetwork.peerAddress(index)
        http = VirtualNetwork.httpAddress(index)
        self.random = random
        if !isForeign { world.network.addHost() }
    }

    /// This life of the node; nil while it is down.
    package var identity: NodeID? { core?.identity }
    package var isPaused: Bool { process?.state == .paused }
    package var isUp: Bool { core != nil }
    /// Tasks of processes that ended which never came to an end: what they hold is leaked.
    package private(set) var leakedJobs = 0

    // MARK: Starting

    /// Starts the process from what the disk holds, under a new generation. Nothing if it is not down.
    package func start() {
        guard case .down = state else { return }
        assertOutsideProcess()
        if !isPowered {
            isPowered = true
            clock.reboot()
            world.network.powerOn(index)
        }
        startCount += 1
        world.timeline.trace.record(.start, node: index, at: world.now, UInt64(startCount))
        let process = VirtualProcess(
            timeline: world.timeline, clock: clock, index: index, stepCost: world.settings.stepCost, seed: random.next()
        )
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
        // Nothing here writes what cannot be read: a closed ledger is as bad as a refusal.
        case .success((let stored, _)) where !stored.closed.isEmpty: failStart("\(stored.closed)", process)
        case .success((let stored, let authenticator)):
            assembleNode(configuration, process, volume, stored, authenticator, logger)
        case .failure(let error): failStart("\(error)", process)
        }
    }

    private func failStart(_ reason: String, _ process: VirtualProcess) {
        world.timeline.trace.logText("refuses to start: \(reason)", node: index, at: world.now)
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
        configuration.journalSegmentBytes = settings.journalSegmentBytes
        configuration.inlineResultBytes = settings.inlineResultBytes
        configuration.typeRetention = settings.workerTypeRetention
        configuration.memberRetention = settings.memberRetention
        configuration.firingKeyRetention = settings.firingRetention
        configuration.queues = settings.queues[index] ?? []
        configuration.scrubInterval = settings.scrubInterval
        configuration.signsCallbacks = true
        configuration.keys = keys
        configuration.tasksPerStep = settings.tasksPerStep
        configuration.verifiesEncoding = true
        configuration.maxKeyBytes = settings.maxKeyBytes
        configuration.retention = settings.retention
        configuration.spareLedgers = settings.spareLedgers
        configuration.minCopies = settings.minCopies
        return configuration
    }

    private func assembleNode(
        _ configuration: NodeConfiguration, _ process: VirtualProcess, _ volume: VirtualVolume, _ stored: StoredNode,
        _ authenticator: PeerAuthenticator, _ logger: Logger
    ) {
        let network = world.network
        let index = index
        network.handleProcessStart(process, on: index)
        var linkSettings = PeerLinks.Settings(
            address: peer, clusterName: configuration.cluster, node: NodeCore.identity(configuration, stored),
            cluster: stored.record.view?.cluster, seed: random.next())
        linkSettings.tuning = world.settings.links
        let links = PeerLinks(
            linkSettings, on: VirtualStreamNetwork(on: index, process: process, network: network), scheduler: process)
        let results = VirtualVolume(disk, process: process)
        registry = (isForeign ? nil : world.redis).map {
            VirtualRegistry($0, on: index, process: process, seed: random.next())
        }
        let platform = NodePlatform(
            scheduler: process, transport: links, authenticator: authenticator,
            registry: registry ?? StaticRegistry(scheduler: process),
            volume: volume, results: results, history: HistoryPlatform(directory: historyDirectory) { _, job in job() },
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
        let nested = NestedWorkflowHandler()
        handlers += [receiver, nested, RunNumberHandler()]
        let core = world.timeline.runInProcess(process, isOnLoop: true) {
            NodeCore(configuration, on: platform, stored: stored, handlers: handlers, logger: logger)
        }
        let api = DirectAPI(service: core.service, logger: logger) { [clock] in
            Timestamp(milliseconds: Int64(clock.microsecondsSince1970 / 1000))
        }
        nested.attach(to: api)
        (self.api, nestedHandler) = (api, nested)
        self.process = process
        self.links = links
        self.volume = volume
        self.results = results
        self.core = core
        state = .starting
        Task.detached(executorPreference: process.poolExecutor) { await self.runUntilExit(core, process) }
    }

    /// As the command line's `NodeLife`: runs until it is told to leave, or cannot go on and ends at once.
    private func runUntilExit(_ core: NodeCore, _ process: VirtualProcess) async {
        do {
            try await core.start()
        } catch {
            return scheduleExit("cannot start: \(error)", process)
        }
        guard process.isAlive else { return }
        if state == .starting { state = .up }
        let reason = await core.waitForStopReason()
        guard process.isAlive else { return }
        if core.fatalFailure == nil {
            state = .leaving
            world.timeline.trace.logText("leaves: \(reason)", node: index, at: world.now)
            await core.leave(within: leaveTimeout)
            guard process.isAlive else { return }
        }
        if let breakdown = core.fatalFailure { return scheduleExit(breakdown, process) }
        await core.stop()
        scheduleExit(reason == NodeCore.leaveRequestedByClient ? reason : Self.requestedLeaveReason, process)
    }

    /// Not from within the process that ends.
    private func scheduleExit(_ reason: String, _ process: VirtualProcess) {
        guard process.isAlive else { return }
        world.timeline.schedule(after: .zero) { [self] in
            guard self.process === process else { return }
            world.timeline.trace.logText("ends: \(reason)", node: index, at: world.now)
            terminateProcess(.ended(reason), keepsPower: true)
        }
    }

    // MARK: Faults and life

    /// Ends the process at once. Nothing if it is down; a loss of power then still takes what is not synced.
    package func crash(_ kind: CrashKind) {
        assertOutsideProcess()
        world.timeline.trace.record(.crash, node: index, at: world.now, kind == .kill ? 0 : 1)
        let wasUp = core != nil
        if wasUp { terminateProcess(.crashed(kind), keepsPower: kind == .kill) }
        guard kind == .powerLoss else { return }
        disk.losePower()
        // Each file is torn somewhere in its last bytes. The time says where, so that no other draw changes.
        let torn = Int(world.now.nanoseconds.magnitude % 400)
        historyDirectory.modifyFiles { files in files = files.mapValues { Array($0.dropLast(torn)) } }
        if !wasUp, isPowered { world.network.handleProcessExit(on: index, isPowered: false) }
        isPowered = false
    }

    /// Stops the process (SIGSTOP), or puts the machine to sleep: then its monotonic clock stands still too. What comes
    /// from the network waits. Nothing if it is down or paused.
    package func pause(_ kind: PauseKind = .stopped) {
        assertOutsideProcess()
        world.beforeProcessStops()
        process?.pause(kind)
    }

    /// The process goes on: its pause observer is told before anything else. Nothing if it is not paused.
    package func resume() {
        assertOutsideProcess()
        process?.resume()
    }

    /// SIGTERM: hands over and leaves, as the command line's `NodeLife` does. A paused process hears of it when it goes
    /// on.
    package func leave(within limit: Duration = .seconds(25)) {
        assertOutsideProcess()
        leaveTimeout = limit
        guard let process, let core else { return }
        process.perform { core.cancelStopWait() }
    }

    /// Writes the file of the keys. A paused process reads it when it goes on.
    func setKeys(_ keys: KeyRing) {
        assertOutsideProcess()
        self.keys = keys
        guard let process, let core else { return }
        process.perform { core.setKeys(.success(keys)) }
    }

    /// Wipes the disk; a process that runs is killed first.
    package func loseDisk() {
        if core != nil { crash(.kill) }
        disk.wipe()
        historyDirectory.modifyFiles { $0 = [:] }
    }

    private func assertOutsideProcess() {
        precondition(
            world.timeline.current == nil,
            "Nodes are not interfered with from within a process: use `World.after` from an observer.")
    }

    // MARK: The end

    private func terminateProcess(_ downReason: DownReason, keepsPower: Bool) {
        guard let core, let process else { return }
        world.beforeProcessStops()
        state = .down(downReason)
        world.observations.recordProcessExit(node: index)
        process.markDying()
        world.network.handleProcessExit(on: index, isPowered: keepsPower)
        world.timeline.runInProcess(process, isOnLoop: true) { links?.closeAllLinks() }
        volume?.detach(&random)
        results?.detach(&random)
        registry?.detach()
        // Unseen by anybody: whatever waits for something is told that it will not come.
        core.cancelStopWait()
        Task.detached(executorPreference: process.poolExecutor) { await core.stop() }
        process.drainJobs()
        core.releaseComponents()
        process.markDead()
        leakedJobs += process.lostJobs
        nestedHandler?.detachFromAPI()
        (api, nestedHandler) = (nil, nil)
        self.core = nil
        self.process = nil
        links = nil
        volume = nil
        results = nil
        registry = nil
        let waiting = calls.keys.sorted().compactMap { calls[$0] }
        calls = [:]
        for fail in waiting { world.after(.microseconds(200), fail) }
    }

    // MARK: Clients and checkers

    /// Calls the node as its HTTP side does. `completion` is called in `run`, once: with nil if the process ended
    /// before the answer, or does not run, which the client has to take for "I do not know".
    package func call<Value: Sendable>(
        _ body: @escaping @Sendable (any ClusterService) async -> Value,
        _ completion: @escaping @Sendable (Value?) -> Void
    ) {
        guard let core, let process else {
            world.after(.microseconds(200)) { completion(nil) }
            return
        }
        lastCall += 1
        let number = lastCall
        calls[number] = { completion(nil) }
        let service = core.service
        Task.detached(executorPreference: process.poolExecutor) { [self] in
            let value = await body(service)
            guard self.process === process, process.isAlive, calls.removeValue(forKey: number) != nil else { return }
            world.after(.microseconds(50)) { completion(value) }
        }
    }

    /// Looks into the node, whether it is paused or not, without being noticed; nil while it is down.
    package func inspect<Value>(_ body: (NodeCore) -> Value) -> Value? {
        guard let core, let process else { return nil }
        assertOutsideProcess()
        return world.timeline.runInProcess(process, isOnLoop: true) { body(core) }
    }
}

extension ClusterService {
    /// An answer as a value, since checkers judge what is thrown as well. Swift infers no type for what a closure throws.
    package func result<Value>(of request: (any ClusterService) async throws -> Value) async -> Result<
        Value, TaskLookupError
    > {
        do {
            return .success(try await request(self))
        } catch {
            guard let lookupError = error as? TaskLookupError else {
                preconditionFailure("a service throws Untold, not \(error)")
            }
            return .failure(lookupError)
        }
    }
}
