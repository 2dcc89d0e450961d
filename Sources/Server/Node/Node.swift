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

/// A node on real parts: a libuv loop of its own, UDP, TCP, Redis, and a folder on a disk.
///
/// `start` listens, and joins or founds; `leave` hands over what the node owns and says goodbye; `stop` ends everything at
/// once. A node that cannot go on (its disk fails, its name is taken) says why in `failure`.
public final class Node: Sendable {
    private let loop: EventLoop
    private let lock: DirectoryLock
    private let core: NodeCore
    private let spareMemory: MemoryTrimmer
    private let workFiles: WorkFiles
    /// For what serves the node's clients.
    public let clientNetwork: any StreamNetwork

    /// Takes the data folder, reads what is in it, and writes down the generation of this start.
    ///
    /// - Parameters:
    ///   - registry: the address of a Redis; nil: seeds only.
    ///   - handlers: what the node can run.
    ///   - lock: of the data folder, if the caller has it.
    /// - Throws: what is wrong with the data folder, or with the loop.
    public init(
        _ configuration: NodeConfiguration, registry url: RedisURL?, handlers: [any TaskHandler],
        lock held: DirectoryLock? = nil, logger: Logger
    ) throws {
        var random = SystemRandomNumberGenerator()
        let loop = try EventLoop(name: "apus-loop")
        self.loop = loop
        let files = FileManager.default
        try files.createDirectory(atPath: configuration.dataDirectory, withIntermediateDirectories: true)
        // It holds mails and other task data. An existing directory keeps the mode that the operator gave it.
        if !files.fileExists(atPath: configuration.workDirectory) {
            try files.createDirectory(
                atPath: configuration.workDirectory, withIntermediateDirectories: true,
                attributes: [.posixPermissions: 0o700])
        }
        lock = try held ?? DirectoryLock(configuration.dataDirectory)
        let volume = DiskVolume(configuration.dataDirectory, on: loop, usesIOUring: configuration.usesIOUring)
        if let kind = NetworkFileSystem.name(of: configuration.dataDirectory) {
            logger.warning(
                "the data directory is on a network file system, where a partition can let a second process take its lock and corrupt the journal; use a local disk",
                metadata: ["folder": "\(configuration.dataDirectory)", "kind": "\(kind)"])
        }
        let stored = try StoredNode(configuration, volume: volume, on: loop, seed: random.next(), logger: logger)
        // A new node has nothing to go on with, and would wait for room where nobody sees it.
        if stored.journal.isNew { try volume.checkFreeSpace(configuration.journalSegmentBytes) }
        // Links and clients of hosts that vanished would fill the limits of both; half a minute and three probes end them.
        let network = TCPNetwork(
            on: loop, keepAlive: TCPNetwork.KeepAlive(idle: .seconds(30), interval: .seconds(10), probes: 3))
        let authenticator = try PeerAuthenticator(configuration, view: stored.record.view, scheduler: loop)
        let links = authenticator.makeLinks(
            PeerLinks.Settings(
                address: configuration.peer, clusterName: configuration.cluster,
                node: NodeCore.identity(configuration, stored), cluster: stored.record.view?.cluster,
                seed: random.next()), on: network)
        clientNetwork = network
        let registry: any Registry =
            if let url {
                RedisRegistry(on: loop, url: url, cluster: configuration.cluster, seed: random.next())
            } else {
                StaticRegistry(scheduler: loop)
            }
        let discards = DispatchQueue(label: "apus.discard", qos: .utility)
        spareMemory = MemoryTrimmer(on: discards)
        workFiles = WorkFiles(configuration.workDirectory, age: configuration.fileRetention, logger: logger)
        var platform = NodePlatform(
            scheduler: loop, transport: links, authenticator: authenticator, registry: registry, volume: volume,
            results: DiskVolume(configuration.dataDirectory, on: loop),
            history: HistoryPlatform(in: configuration.dataDirectory),
            openGossip: { received, unreachable in
                try UDPSocket(
                    on: loop, bind: configuration.gossip, onReceive: { received($0, $1) },
                    // Only a refused port says something about the process: a pulled cable says nothing.
                    onUnreachable: { address, error in if error.code == ECONNREFUSED { unreachable(address) } })
            }, observePauses: { threshold, report in loop.observePauses(longerThan: threshold, report) },
            lastTurn: { loop.lastTurn.monotonic }, turns: { loop.turnStats },
            discard: { garbage in discards.async { garbage.release() } }, ownHosts: localInterfaceAddresses(),
            handlerExecutor: nil, suspects: CrashSuspects(in: configuration.dataDirectory, logger: logger),
            seed: random.next())
        platform.workFiles = workFiles
        core = NodeCore(configuration, on: platform, stored: stored, handlers: handlers, logger: logger)
    }

    public var service: any ClusterService { core.service }
    public var name: NodeName { core.name }

    /// Where the node's actors run; what serves its clients saves the way between threads there.
    public var scheduler: any Scheduler { loop }

    /// Listens to peers and gossip, and begins to join. Returns before the node is a member: `service.unreadiness` tells.
    /// - Parameter before: runs first, on a loop that runs; nobody hears of a node for which it throws.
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

    /// Takes no new work, hands its ledgers over, finishes what runs here, and leaves. Gives up waiting after `limit`: what
    /// is left is taken over like that of a node that died.
    ///
    /// - Parameter beforeFarewell: runs while the node is still a member, and can therefore still forward requests.
    public func leave(within limit: Duration, beforeLeaving: () async -> Void = {}) async {
        await core.leave(within: limit, beforeLeaving: beforeLeaving)
    }

    /// The name service says now where the seeds are: they are asked.
    public func setSeeds(_ seeds: [Seed]) { core.setSeeds(seeds) }

    /// The file of the cluster keys was read again. If it is bad, the node keeps what it has, and says so.
    public func setKeys(_ keys: Result<KeyRing, KeyRing.Invalid>) { loop.execute { [core] in core.setKeys(keys) } }

    public func stop() async {
        await core.stop()
        await loop.shutdown()
        lock.release()
    }

    /// Why the node cannot even hand over what it has; nil as long as it can, also when a client has asked it to leave.
    public var fatalFailure: String? { core.fatalFailure }

    /// `failure` returns: nobody needs to know any more.
    public func cancelStopWait() { core.cancelStopWait() }

    /// Returns when the node cannot go on, and why.
    public func waitForStopReason() async -> String { await core.waitForStopReason() }
}

extension UDPSocket: DatagramChannel {}
