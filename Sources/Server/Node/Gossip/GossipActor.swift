import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusSecurity
import ApusViews
import ApusWire

/// Carries out what the membership machine wants: datagrams, a timer, push-pull over TCP, and news for the others.
actor GossipActor {
    nonisolated let node: NodeContext
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.scheduler.serialExecutor }

    private var machine: GossipProtocol
    private let codec: GossipCodec
    private var channel: (any DatagramChannel)?
    private let alarm: Alarm<Instant>
    /// Rises whenever a member has changed: its state, its profile, what is proven of it, or whether it drains.
    private(set) var version: UInt64 = 0
    /// Where to ask for the cluster: the seeds, and who was in it when this process began. The seeds may have left for good.
    private let contacts: [Address]
    private var leaveWaiters: [CheckedContinuation<Void, Never>] = []
    private var isStopped = false
    /// A node joins when it has heard who it may be. One without a cluster, and with a registry, waits for that to say which one
    /// is meant: at the address of a seed there may be a node of another one by now. One with a view waits for a voter: another
    /// machine may have its name by now.
    private var isJoinDeferred: Bool
    /// Who speaks another version of gossip: each is named once a day.
    private var incompatibleNodes = Table<Address, Void>(
        "incompatible_nodes", limit: Limits.members, age: .seconds(86_400), whenFull: .dropOldest)

    init(_ node: NodeContext, known view: View?, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        // The seeds come last: if there are too many, these are kept.
        let seeds = node.configuration.seeds.flatMap(\.addresses)
        let known = (view?.members ?? []).map(\.profile.gossip).filter {
            $0 != node.profile.gossip && !seeds.contains($0)
        }
        contacts = known.suffix(Limits.contacts) + seeds
        codec = GossipCodec(cluster: node.configuration.cluster)
        isJoinDeferred = view.map { $0.members.count > 1 } ?? node.registry.storesResults
        var settings = GossipProtocol.Settings()
        settings.ownHosts = node.ownHosts
        settings.tombstoneLifetime = node.configuration.memberRetention
        machine = GossipProtocol(
            myself: node.identity, profile: node.profile, viewNumber: view?.number ?? 0, cluster: view?.cluster,
            settings: settings, seed: seed)
    }

    /// Everybody known, this node included, ascending by name.
    var members: [MemberRecord] { machine.members }
    var incarnation: Incarnation { machine.incarnation }
    /// Nodes of other clusters that have spoken to this one lately.
    var foreignNodes: [ForeignNodes.Entry] {
        machine.foreignNodes.recent.filter { node.now - $0.lastSeen < Limits.foreignNodeRetention }
    }

    var tableStats: TableStats { incompatibleNodes.stats(at: node.now) }

    func start(_ channel: any DatagramChannel) {
        self.channel = channel
        guard isJoinDeferred else { return handle(.join(seeds: contacts)) }
        _ = node.scheduler.schedule(after: Limits.deferredJoinTimeout) { [self] in
            // Whoever has its name is being asked.
            onLoop { actor in if actor.node.views.replacement == nil { actor.joinIfDeferred() } }
        }
    }

    /// Joins, if it has not yet.
    func joinIfDeferred() {
        guard isJoinDeferred, !isStopped else { return }
        isJoinDeferred = false
        handle(.join(seeds: contacts))
    }

    /// The cluster that the registry knows, if it does. Its word counts as long as this node is in none: where one of its members was, a node
    /// of another cluster may answer by now.
    func handleRegistryClusterID(_ cluster: ClusterID?) {
        guard node.view == nil else { return }
        if let cluster { handle(.viewChanged(number: 0, of: cluster)) }
        joinIfDeferred()
    }

    func stop() {
        isStopped = true
        alarm.cancel()
        channel?.close()
        channel = nil
        finishLeaving()
    }

    /// Spreads that this node leaves; returns when enough of the others were told.
    func leave() async {
        guard !isStopped else { return }
        await withCheckedContinuation { continuation in
            leaveWaiters.append(continuation)
            handle(.leave)
        }
    }

    private func finishLeaving() {
        for continuation in leaveWaiters { continuation.resume() }
        leaveWaiters.removeAll()
    }

    func receive(_ bytes: ArraySlice<UInt8>, from address: Address) {
        switch node.authenticator.policy.receive(bytes, from: address, at: node.now) {
        case .gossip(let bytes): handleGossip(bytes, from: address)
        case .ignored: break
        case .forged:
            node.ignore(
                "a gossip packet from \(address) has the cluster key's ID, but failed authentication", at: .datagram,
                "the packet was dropped", raisesWarning: false)
        case .mismatch(let mismatch, let notice):
            node.ignore(
                node.keyMismatchWarning(for: mismatch), at: .clusterKey, "its gossip packets are dropped",
                raisesWarning: false)
            if let notice { channel?.send(notice, to: address) }
        }
    }

    private func handleGossip(_ bytes: ArraySlice<UInt8>, from address: Address) {
        // An answer would tell of it.
        if isJoinDeferred, node.view != nil { return }
        do throws(GossipDecodingError) {
            let message = try codec.decode(bytes)
            handle(.received(message, from: address))
            guard let profile = machine.member(message.sender.name)?.profile else { return }
            node.authenticator.policy.recordAliases([profile.gossip, profile.peer], of: address, at: node.now)
        } catch .version(let version) {
            guard incompatibleNodes.value(of: address, at: node.now) == nil else { return }
            incompatibleNodes.set(address, to: (), at: node.now)
            node.logger.warning(
                "another node of this cluster runs an incompatible version; stop all nodes, then start them with the same version",
                metadata: ["node": "\(address)", "its format": "\(version)", "own format": "\(GossipCodec.version)"])
        } catch {
            node.ignore(
                "cannot decode a gossip packet from \(address): \(error)", at: .datagram, "the packet was dropped",
                raisesWarning: false)
        }
    }

    func handle(_ event: GossipProtocol.Event) {
        guard !isStopped else { return }
        // The registry names seeds to a node that is alone. Its gossip would take the name back from who is being asked.
        if case .join = event, isJoinDeferred, node.views.replacement != nil { return }
        var effects: [GossipProtocol.Effect] = []
        machine.handle(event, at: node.now, into: &effects)
        for effect in effects { perform(effect) }
        setAlarm()
    }

    private func setAlarm() {
        let due = machine.nextDeadline
        alarm.set(for: due, after: due - node.now) { [self] in onLoop { $0.handle(.tick) } }
    }

    private func perform(_ effect: GossipProtocol.Effect) {
        switch effect {
        case .send(let message, let address):
            for copy in node.authenticator.policy.outgoingCopies(of: codec.encode(message), to: address, at: node.now) {
                channel?.send(copy, to: address)
            }
        case .memberChanged(let record, let was):
            version += 1
            if record.state == .suspect { node.meters.onLoop.suspicions += 1 }
            node.logger.info(
                "member \(record.state)",
                metadata: ["member": "\(record.id)", "was": "\(was.map { "\($0)" } ?? "unknown")"])
            node.views.handleMembershipChange()
        case .loadChanged(let id, let load, let viewNumber):
            node.components.slots.onLoop { $0.recordLoad(load, of: id) }
            if load.isDraining {
                version += 1
                node.fence.handleStoppedProcesses([id])
            }
            if let profile = machine.member(id.name)?.profile {
                node.views.handleViewNumber(viewNumber, from: id.name, address: profile.peer)
            }
        case .pushPull(let id):
            startPushPull(id)
        case .probeAcknowledged(let id, let duration):
            node.roundTripTimes.record(duration, to: id.name)
        case .declaredDead(let accuser):
            node.logger.warning("another node declared this node dead", metadata: ["by": "\(accuser)"])
            node.views.rejoinWithNewGeneration()
        case .laterGenerationEnded(let former):
            node.logger.warning(
                "the system clock moved backward: a previous process of this node has a later start time",
                metadata: ["earlier": "\(former)"])
            // That process may only have been cut off. Then it returns under the very next generation, which two must not have.
            node.views.rejoinWithNewGeneration(above: Generation(former.generation.rawValue + Limits.generationLead))
        case .nameTaken(let other):
            let address = node.view?.member(other)?.profile.peer
            node.views.stopAsReplaced(by: other, at: address)
        case .left:
            finishLeaving()
        }
    }

    private func startPushPull(_ id: NodeID) {
        node.call(.pushPull, fullState(), at: id, within: .seconds(5)) { [self] result in
            guard let records = node.valueOrLog(result, at: .request, "the member list will be synchronized later")
            else {
                return
            }
            onLoop { $0.handle(.merge(records, from: id)) }
        }
    }

    /// The other half of a push-pull: takes the asker's state, answers with this node's.
    func handlePushPull(_ records: [MemberRecord], from id: NodeID) -> [MemberRecord] {
        handle(.merge(records, from: id))
        return fullState()
    }

    /// Everything known. What this node says of itself is of now, even if it has not changed for long.
    private func fullState() -> [MemberRecord] {
        var records = machine.fullState()
        if let own = records.firstIndex(where: { $0.id == machine.myself }) { records[own].reportedAt = node.now }
        return records
    }
}

extension Limits {
    /// Members of its last view that a process asks for the cluster, beside its seeds.
    static let contacts = 32
    /// How long a node waits for the registry, or for a voter, before it asks whom it knows all the same.
    static let deferredJoinTimeout = Duration.seconds(2)
    /// How often another process of this node's name may return unheard of, without taking this node's generation.
    static let generationLead: UInt64 = 16
    /// How long a node of another cluster is named that does not speak any more.
    static let foreignNodeRetention = Duration.seconds(60)
}
