import ApusEventLoop
import ApusMembership
import ApusPrimitives
import ApusSecurity
import ApusViews
import ApusWire

/// Drives the `GossipProtocol` state machine: sends and receives its datagrams, runs its timer, performs push-pull
/// synchronization over TCP, and notifies the other components of membership changes.
actor GossipActor: NodeActor {
    nonisolated let node: NodeContext

    private var machine: GossipProtocol
    private let codec: GossipCodec
    private var channel: (any DatagramChannel)?
    private let alarm: Alarm<Instant>
    /// Incremented whenever a member's state, profile, exit evidence or draining flag changes.
    private(set) var version: UInt64 = 0
    /// The addresses to contact when joining: the seeds, plus the members known at startup, because the seeds may have
    /// left permanently.
    private let contacts: [Address]
    private var leaveWaiters: [CheckedContinuation<Void, Never>] = []
    private var isStopped = false
    /// Whether this node is waiting before it joins the cluster. There are two reasons to wait:
    /// - A new node first reads the cluster ID from Redis, if configured, because a seed's address may now belong to
    ///   another cluster.
    /// - A restarted node first waits for a response from a voter, because another machine may have taken its name.
    private var isJoinDeferred: Bool
    /// Nodes that use an incompatible gossip version. Each is logged once a day.
    private var incompatibleNodes = BoundedTable<Address, Void>(
        "incompatible_nodes", limit: Limits.members, age: .seconds(86_400), whenFull: .dropOldest)

    init(_ node: NodeContext, storedView view: View?, seed: UInt64) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
        // Put the seeds at the end of `contacts`, so that they are kept if that list is truncated.
        let seeds = node.configuration.seeds.flatMap(\.addresses)
        let known = (view?.members ?? []).map(\.profile.gossip).filter {
            $0 != node.profile.gossip && !seeds.contains($0)
        }
        contacts = known.suffix(Limits.contacts) + seeds
        codec = GossipCodec(cluster: node.configuration.cluster)
        isJoinDeferred = view.map { $0.members.count > 1 } ?? node.registry.storesResults
        var settings = GossipProtocol.Settings()
        settings.ownHosts = node.platform.ownHosts
        settings.tombstoneLifetime = node.configuration.memberRetention
        machine = GossipProtocol(
            myself: node.identity, profile: node.profile, viewNumber: view?.number ?? 0, cluster: view?.cluster,
            settings: settings, seed: seed)
    }

    /// All known members, including this node, sorted by name.
    var members: [MemberRecord] { machine.members }
    /// Nodes of other clusters that recently contacted this node.
    var foreignNodes: [ForeignNodes.Entry] {
        machine.foreignNodes.recent.filter { node.now - $0.lastSeen < Limits.foreignNodeRetention }
    }

    var tableStats: TableStats { incompatibleNodes.stats(at: node.now) }

    func start(_ channel: any DatagramChannel) {
        self.channel = channel
        guard isJoinDeferred else { return handle(.join(seeds: contacts)) }
        _ = node.scheduler.schedule(after: Limits.deferredJoinTimeout) { [self] in
            // Do not join while this node is still probing another node that has taken its name.
            if node.views.onLoop({ $0.replacement }) == nil { joinIfDeferred() }
        }
    }

    /// Joins the cluster if the join is still deferred.
    func joinIfDeferred() {
        guard isJoinDeferred, !isStopped else { return }
        isJoinDeferred = false
        handle(.join(seeds: contacts))
    }

    /// Joins the cluster whose ID is stored in Redis. Does nothing if this node already has a view. The ID keeps this
    /// node from joining a different cluster that now uses a former member's address.
    ///
    /// - Parameter cluster: The cluster ID from Redis, or nil if Redis has none.
    func joinCluster(registeredAs cluster: ClusterID?) {
        guard node.view == nil else { return }
        if let cluster { handle(.viewChanged(number: 0, of: cluster)) }
        joinIfDeferred()
    }

    func stop() {
        isStopped = true
        alarm.cancel()
        channel?.close()
        channel = nil
        resumeLeaveWaiters()
    }

    /// Announces that this node is leaving, and returns once enough peers have been notified.
    func leave() async {
        guard !isStopped else { return }
        await withCheckedContinuation { continuation in
            leaveWaiters.append(continuation)
            handle(.leave)
        }
    }

    private func resumeLeaveWaiters() {
        for continuation in leaveWaiters { continuation.resume() }
        leaveWaiters.removeAll()
    }

    func receive(_ bytes: ArraySlice<UInt8>, from address: Address) {
        switch node.authenticator.policy.receive(bytes, from: address, at: node.now) {
        case .gossip(let bytes): handleGossipPacket(bytes, from: address)
        case .ignored: break
        case .forged:
            node.ignore(
                "a gossip packet from \(address) has the cluster key's ID, but failed authentication", at: .datagram,
                effect: "the packet was dropped", raisesWarning: false)
        case .mismatch(let mismatch, let notice):
            node.ignore(
                node.keyMismatchWarning(for: mismatch), at: .clusterKey, effect: "its gossip packets are dropped",
                raisesWarning: false)
            if let notice { channel?.send(notice, to: address) }
        }
    }

    private func handleGossipPacket(_ bytes: ArraySlice<UInt8>, from address: Address) {
        // A restarted node ignores gossip until it has checked that no other machine has taken its name. Replying
        // earlier would announce this node under a name that may be in use.
        if isJoinDeferred, node.view != nil { return }
        do throws(GossipDecodingError) {
            let message = try codec.decode(bytes)
            handle(.received(message, from: address))
            guard let profile = machine.member(named: message.sender.name)?.profile else { return }
            node.authenticator.policy.copyKnownKeys(to: [profile.gossip, profile.peer], from: address, at: node.now)
        } catch .version(let version) {
            guard incompatibleNodes.value(of: address, at: node.now) == nil else { return }
            incompatibleNodes.set(address, to: (), at: node.now)
            node.logger.warning(
                "another node of this cluster runs an incompatible version; stop all nodes, then start them with the same version",
                metadata: ["node": "\(address)", "its format": "\(version)", "own format": "\(GossipCodec.version)"])
        } catch {
            node.ignore(
                "cannot decode a gossip packet from \(address): \(error)", at: .datagram,
                effect: "the packet was dropped",
                raisesWarning: false)
        }
    }

    func handle(_ event: GossipProtocol.Event) {
        guard !isStopped else { return }
        // Do not join while another node holds this node's name, even if Redis discovery requests a join. Gossiping now
        // would take the name away from that node.
        if case .join = event, isJoinDeferred, node.views.onLoop({ $0.replacement }) != nil { return }
        var effects: [GossipProtocol.Effect] = []
        machine.handle(event, at: node.now, into: &effects)
        for effect in effects { perform(effect) }
        setAlarmForNextDeadline()
    }

    private func setAlarmForNextDeadline() {
        let due = machine.nextDeadline
        alarm.set(for: due, after: due - node.now) { [self] in handle(.tick) }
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
            node.views.onLoop { $0.handleMembershipChange() }
        case .loadChanged(let id, let load, let viewNumber):
            node.slots.onLoop { $0.recordLoad(load, of: id) }
            if load.isDraining {
                version += 1
                node.permitManager.onLoop { $0.endFencingDelays(ofStoppedProcesses: [id]) }
            }
            if let profile = machine.member(named: id.name)?.profile {
                node.views.onLoop { $0.handleAdvertisedViewNumber(viewNumber, from: id.name, address: profile.peer) }
            }
        case .pushPull(let id):
            exchangeMemberLists(with: id)
        case .probeAcknowledged(let id, let duration):
            node.links.roundTripTimes.recordRoundTrip(duration, to: id.name)
        case .declaredDead(let accuser):
            node.logger.warning("another node declared this node dead", metadata: ["by": "\(accuser)"])
            node.views.onLoop { $0.rejoinWithNewGeneration() }
        case .laterGenerationEnded(let former):
            node.logger.warning(
                "the system clock moved backward: a previous process of this node has a later start time",
                metadata: ["earlier": "\(former)"])
            // The earlier process with this node's name may still be alive behind a partition, and would rejoin by
            // incrementing its generation number. Skip several numbers ahead, so that the two processes never have the
            // same generation.
            node.views.onLoop {
                $0.rejoinWithNewGeneration(above: Generation(former.generation.rawValue + Limits.generationLead))
            }
        case .nameTaken(let other):
            let address = node.view?.member(other)?.profile.peer
            node.views.onLoop { $0.stopAsReplaced(by: other, at: address) }
        case .left:
            resumeLeaveWaiters()
        }
    }

    private func exchangeMemberLists(with id: NodeID) {
        node.rpc.call(.pushPull, allMemberRecords(), at: id, within: .seconds(5)) { [self] result in
            guard
                let records = node.valueOrLogError(
                    result, at: .request, effect: "the member list will be synchronized later")
            else {
                return
            }
            onLoop { $0.handle(.merge(records, from: id)) }
        }
    }

    /// Merges a peer's member list and returns this node's list.
    func mergeAndReturnMemberList(_ records: [MemberRecord], from id: NodeID) -> [MemberRecord] {
        handle(.merge(records, from: id))
        return allMemberRecords()
    }

    /// Returns all member records. This node's own record is stamped with the current time, even if it has not changed.
    private func allMemberRecords() -> [MemberRecord] {
        var records = machine.members
        if let own = records.firstIndex(where: { $0.id == machine.myself }) { records[own].reportedAt = node.now }
        return records
    }
}

extension Limits {
    /// The maximum number of members from the last view that a starting node contacts in addition to its seeds.
    static let contacts = 32
    /// How long a starting node waits for a response from Redis or a voter before it joins the cluster anyway.
    static let deferredJoinTimeout = Duration.seconds(2)
    /// How far a node advances its generation number when an earlier process with the same name may still be alive. The
    /// earlier process increments its own number on each rejoin, and the gap keeps the two numbers from colliding.
    static let generationLead: UInt64 = 16
    /// How long a node of another cluster appears in warnings after its last message.
    static let foreignNodeRetention = Duration.seconds(60)
}
