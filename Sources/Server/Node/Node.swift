public import ApusEventLoop
import ApusJournal
import ApusPeers
public import ApusPrimitives
public import ApusRegistry
public import ApusSecurity
public import ApusService
public import ApusTaskExecution
import Dispatch
import Foundation
import Glibc
public import Logging

/// A production node, with its own libuv event loop, UDP and TCP sockets, Redis client and data directory.
///
/// `start` listens and then joins or bootstraps a cluster. `leave` hands over the node's ledgers and leaves gracefully.
/// `stop` shuts down immediately. `waitForStopReason` returns when the node cannot continue, for example after a disk
/// failure or a name conflict.
public final class Node: Sendable {
    private let loop: EventLoop
    private let lock: DirectoryLock
    private let core: NodeCore
    private let spareMemory: MemoryTrimmer
    private let workFiles: WorkFiles
    /// The network on which the HTTP server accepts clients.
    public let clientNetwork: any StreamNetwork

    /// Locks and reads the data directory, and persists this process's generation number.
    ///
    /// - Parameters:
    ///   - redisURL: The Redis address, or nil to use only the seeds.
    ///   - handlers: The task handlers that the node runs.
    ///   - heldLock: The lock on the data directory if the caller already holds it, or nil to acquire the lock here.
    /// - Throws: An error if the data directory is unusable or the event loop cannot be created.
    public init(
        _ configuration: NodeConfiguration, registry redisURL: RedisURL?, handlers: [any TaskHandler],
        lock heldLock: DirectoryLock? = nil, logger: Logger
    ) throws {
        var random = SystemRandomNumberGenerator()
        let loop = try EventLoop(name: "apus-loop")
        self.loop = loop
        let files = FileManager.default
        try files.createDirectory(atPath: configuration.dataDirectory, withIntermediateDirectories: true)
        // The work directory holds emails and other task data, so it is private. An existing directory keeps the mode
        // that the operator set.
        if !files.fileExists(atPath: configuration.workDirectory) {
            try files.createDirectory(
                atPath: configuration.workDirectory, withIntermediateDirectories: true,
                attributes: [.posixPermissions: 0o700])
        }
        lock = try heldLock ?? DirectoryLock(configuration.dataDirectory)
        let volume = DiskVolume(configuration.dataDirectory, on: loop, usesIOUring: configuration.usesIOUring)
        if let kind = NetworkFileSystem.name(forDirectory: configuration.dataDirectory) {
            logger.warning(
                "the data directory is on a network file system, where a partition can let a second process take its lock and corrupt the journal; use a local disk",
                metadata: ["folder": "\(configuration.dataDirectory)", "kind": "\(kind)"])
        }
        let stored = try StoredNode(configuration, volume: volume, on: loop, seed: random.next(), logger: logger)
        // Fail early if a new node has no disk space, because it would otherwise wait for space without any visible
        // error.
        if stored.journal.isNew { try volume.requireFreeSpace(configuration.journalSegmentBytes) }
        // Use TCP keep-alive, because connections to vanished hosts would otherwise exhaust the peer and client
        // connection limits. Such a connection is closed after 30 s of silence and three failed probes.
        let network = TCPNetwork(
            on: loop, keepAlive: TCPNetwork.KeepAlive(idle: .seconds(30), interval: .seconds(10), probes: 3))
        let authenticator = try PeerAuthenticator(configuration, view: stored.record.view, scheduler: loop)
        let links = authenticator.makeLinks(
            PeerLinks.Settings(
                address: configuration.peer, clusterName: configuration.cluster,
                node: NodeCore.nodeID(for: configuration, storedState: stored), cluster: stored.record.view?.cluster,
                seed: random.next()), on: network)
        clientNetwork = network
        let registry: any Registry =
            if let redisURL {
                RedisRegistry(on: loop, url: redisURL, cluster: configuration.cluster, seed: random.next())
            } else {
                StaticRegistry(scheduler: loop)
            }
        let discards = DispatchQueue(label: "apus.discard", qos: .utility)
        spareMemory = MemoryTrimmer(on: discards)
        workFiles = WorkFiles(
            directory: configuration.workDirectory, retention: configuration.fileRetention, logger: logger)
        var platform = NodePlatform(
            scheduler: loop, transport: links, authenticator: authenticator, registry: registry, volume: volume,
            results: DiskVolume(configuration.dataDirectory, on: loop),
            directories: DiskDirectories(ownPath: URL(filePath: configuration.dataDirectory).path, loop: loop),
            history: HistoryPlatform(dataDirectory: configuration.dataDirectory),
            openGossip: { received, unreachable in
                try UDPSocket(
                    on: loop, bind: configuration.gossip, onReceive: { received($0, $1) },
                    // Only a closed port is evidence that the process exited. A network failure is not.
                    onUnreachable: { address, error in if error.code == ECONNREFUSED { unreachable(address) } })
            }, observePauses: { threshold, report in loop.observePauses(longerThan: threshold, report) },
            lastTurn: { loop.lastTurn.monotonic }, turns: { loop.turnStats },
            discard: { garbage in discards.async { garbage.release() } }, ownHosts: localInterfaceAddresses(),
            handlerExecutor: nil, suspects: CrashSuspects(in: configuration.dataDirectory, logger: logger),
            seed: random.next())
        platform.workFiles = workFiles
        if configuration.maxMemoryBytes != nil { platform.memory = ResidentMemory(trimmingOn: discards) }
        core = NodeCore(configuration, on: platform, stored: stored, handlers: handlers, logger: logger)
    }

    public var service: any ClusterService { core.service }
    public var name: NodeName { core.name }

    /// The event loop on which the node's actors run. Running the HTTP server on it avoids thread switches.
    public var scheduler: any Scheduler { loop }

    /// Starts listening for peers and gossip, and begins to join. Returns before the node is a member; see
    /// `HealthService.notReadyReason`.
    ///
    /// - Parameter prepare: Runs first, once the event loop is running. If it throws, the node never contacts a peer.
    public func start(prepare: () async throws -> Void = {}) async throws {
        loop.start()
        do {
            try await prepare()
            try await core.start()
            workFiles.start(on: loop)
        } catch {
            await stop()
            throw error
        }
    }

    /// Stops accepting work, hands over the node's ledgers, finishes running tasks and leaves the cluster. After
    /// `timeout`, running tasks fail over as if the node had died. The node keeps copying data of which it has the last
    /// replica, and gives up only after `timeout` without progress.
    ///
    /// - Parameter beforeLeaving: Runs while the node is still a member and can still forward requests.
    /// - Returns: An error message if the node gave up on a last replica, and otherwise nil.
    public func leave(within timeout: Duration, beforeLeaving: () async -> Void = {}) async -> String? {
        await core.leave(within: timeout) {
            await NodeHealthService(node: core.context).waitForLoadBalancers()
            await beforeLeaving()
        }
    }

    /// Replaces the seeds with newly resolved addresses and contacts them.
    public func setSeeds(_ seeds: [Seed]) { core.setSeeds(seeds) }

    /// Applies a reloaded cluster key file. If the file is invalid, the node keeps its current keys and raises a
    /// warning.
    public func setClusterKeys(_ keys: Result<KeyRing, KeyRing.Invalid>) {
        loop.execute { [core] in core.applyReloadedClusterKeys(keys) }
    }

    public func stop() async {
        await core.stop()
        await loop.shutdown()
        lock.release()
    }

    /// A description of the failure that forces the node to stop without handing over its work. Nil while the node is
    /// healthy, and during a requested shutdown.
    public var fatalFailure: String? { core.fatalFailure }

    /// Whether `fatalFailure` is one that the node repairs when it starts again.
    public var needsRestart: Bool { fatalFailure == StoredNode.outdatedCopyExitReason }

    /// Makes `waitForStopReason` return. Call this when the node is about to be shut down anyway.
    public func cancelWaitForStopReason() { core.cancelWaitForStopReason() }

    /// Waits until the node must stop, and returns the reason.
    public func waitForStopReason() async -> String { await core.waitForStopReason() }
}

extension UDPSocket: DatagramChannel {}
