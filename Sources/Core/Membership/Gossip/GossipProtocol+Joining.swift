import ApusPrimitives

/// Handles joining, leaving and rejoining the cluster.
extension GossipProtocol {
    mutating func join(seeds addresses: [Address], at now: Instant, into effects: inout [Effect]) {
        joins.addSeeds(addresses)
        guard phase == .active else { return }
        sendJoins(to: nonMemberAddresses(among: addresses), into: &effects)
        if table.livingCount == 0 { joins.startBackoff(at: now, settings: settings) }
    }

    /// Sends join messages again. A node without peers contacts all seeds and dead members. A node with peers contacts
    /// only a few of those addresses, which is enough to heal a partition eventually.
    mutating func retryJoin(at now: Instant, into effects: inout [Effect]) {
        let dead = table.rows.filter { $0.state == .dead }.indexSorted { $0.since > $1.since }
        let candidates = nonMemberAddresses(among: joins.seeds + dead.map(\.profile.gossip))
        let targets = joins.takeAddressesToContact(
            among: candidates, hasPeers: table.livingCount > 0, at: now, settings: settings)
        sendJoins(to: targets, into: &effects)
    }

    /// Returns the distinct addresses that belong neither to this node nor to a living member.
    private func nonMemberAddresses(among addresses: [Address]) -> [Address] {
        var found: [Address] = []
        for address in addresses where address != own.profile.gossip && !found.contains(address) {
            guard !table.rows.contains(where: { $0.state.isLiving && $0.profile.gossip == address }) else { continue }
            found.append(address)
        }
        return found
    }

    /// Sends a join message to each address. If this node considers the member at an address dead, the message states
    /// that too. If that member is in fact alive, one of the two nodes then immediately rejoins under a new generation.
    private mutating func sendJoins(to addresses: [Address], into effects: inout [Effect]) {
        for address in addresses.prefix(GossipLimits.seeds) {
            joins.awaitsWelcome = true
            let deathRumors = table.rows.filter { $0.state == .dead && $0.profile.gossip == address }
                .map { Rumor($0, reportedBy: own.id.name) }
            send(.join, to: address, leadingRumors: [ownRumor] + deathRumors, into: &effects)
        }
    }

    // MARK: Push-pull

    mutating func startPushPullExchange(at now: Instant, into effects: inout [Effect]) {
        timers.nextPushPull = now + settings.pushPullInterval
        let horizon = now - settings.tombstoneLifetime
        table.removeTombstones { $0.since < horizon }
        let candidates = table.livingIndices.filter { table.rows[$0].state == .alive }
        if let peer = pickRandomMemberIndices(count: 1, from: candidates).first {
            effects.append(.pushPull(table.rows[peer].id))
        }
    }

    mutating func mergeRemoteState(
        _ records: [MemberRecord], from peer: NodeID, at now: Instant, into effects: inout [Effect]
    ) {
        guard phase == .active, peer.name != own.id.name else { return }
        let source = RumorSource(id: peer, viewNumber: records.first { $0.id == peer }?.viewNumber ?? 0)
        let isAccused = records.contains { $0.id == own.id && !$0.state.isLiving }
        if let index = table.index(of: peer.name), isEndedGeneration(peer, inRowAt: index) {
            if isAccused, !winsMutualDeathClaim(against: source) { acceptOwnDeath(declaredBy: source, into: &effects) }
            return
        }
        guard !isAccused || table[peer] != nil || !winsMutualDeathClaim(against: source) else { return }
        var corrections: [Rumor] = []
        for record in records.prefix(settings.members + GossipLimits.tombstones) {
            applyRumor(
                Rumor(record, reportedBy: peer.name), from: source, corrections: &corrections, at: now, into: &effects)
            if record.id.name != own.id.name { mergeTombstoneOrLoad(record, at: now, into: &effects) }
        }
        if !corrections.isEmpty, let address = table[peer]?.profile.gossip, tryConsumeReplyBudget() {
            send(.gossip, to: address, leadingRumors: corrections, into: &effects)
        }
    }

    /// Merges information from a peer's member list that regular gossip does not spread. If `record` describes a dead
    /// or departed process that this node never knew, the record is stored as a tombstone. If it describes a living
    /// member, its load is stored if it is newer than the known load.
    private mutating func mergeTombstoneOrLoad(_ record: MemberRecord, at now: Instant, into effects: inout [Effect]) {
        let index = table.index(of: record.id.name)
        if !record.state.isLiving {
            // The copied record of a dead member keeps its original age. Otherwise, nodes would pass it back and forth
            // and it would never expire.
            let since = min(record.since, now)
            guard index.map({ table.rows[$0].id.generation < record.id.generation }) ?? true,
                since >= now - settings.tombstoneLifetime
            else { return }
            var tombstone = record
            tombstone.since = since
            tombstone.reportedAt = record.reportedAt.map { min($0, now) }
            table.insertOrReplace(tombstone)
        } else if let index, table.rows[index].id == record.id, table.rows[index].state.isLiving {
            guard let heardAt = record.reportedAt.map({ min($0, now) }),
                table.rows[index].reportedAt.map({ heardAt > $0 }) ?? true
            else { return }
            if table.storeLoadIfChanged(
                record.load, viewNumber: record.viewNumber, forMemberAt: index, reportedAt: heardAt)
            {
                effects.append(.loadChanged(record.id, record.load, viewNumber: record.viewNumber))
            }
        }
    }

    // MARK: Leaving and rejoining

    mutating func leave(at now: Instant) {
        guard phase == .active else { return }
        own.state = .left
        own.since = now
        probes.removeAll()
        queue.enqueue(ownRumor)
        timers.requestUrgentGossip()
        phase = .leaving(next: now + settings.urgentInterval, rounds: 1)
    }

    mutating func repeatLeaveAnnouncement(at now: Instant) {
        guard case .leaving(let next, let rounds) = phase, next <= now else { return }
        phase = .leaving(next: now + settings.urgentInterval, rounds: rounds + 1)
        timers.requestUrgentGossip()
    }

    /// Stops the protocol of a leaving node once no further leave announcement is needed. That is the case when the
    /// announcement has been sent often enough, no peers remain, or the maximum number of gossip rounds has passed.
    mutating func finishLeavingIfAnnounced(into effects: inout [Effect]) {
        guard case .leaving(_, let rounds) = phase else { return }
        guard table.livingCount == 0 || rounds > 8 || !queue.contains(ownRumor) else { return }
        phase = .gone
        effects.append(.left)
    }

    /// Restarts the protocol under a new generation. Keeps the living members, and restarts the timers of suspected
    /// members. Members that this node considers dead are removed and contacted again. They may be alive, because this
    /// node may have been the one that was cut off by a partition.
    mutating func restart(as id: NodeID, at now: Instant, into effects: inout [Effect]) {
        precondition(
            id.name == own.id.name && id.generation > own.id.generation,
            "The new ID must be a later generation of the same node.")
        own.id = id
        own.incarnation = Incarnation(0)
        own.state = .alive
        own.since = now
        phase = .active
        isDeclaredDead = false
        nameConflict = nil
        pacing.health = LocalHealth(levels: settings.localHealthLevels)
        probes.removeAll()
        evidence.removeAll()
        for index in suspicions.indices { suspicions[index].postpone(by: now - suspicions[index].startedAt) }
        queue.removeAll()
        let dead = table.rows.filter { $0.state == .dead }.map(\.profile.gossip)
        table.removeTombstones { $0.state == .dead }
        timers.nextPeriod = now
        joins.scheduleAttemptAfterRejoinInterval(at: now, settings: settings)
        timers.nextPushPull = now + settings.pushPullInterval * Double.random(in: 0.5..<1, using: &random)
        queue.enqueue(ownRumor)
        timers.requestUrgentGossip()
        join(seeds: joins.seeds + dead, at: now, into: &effects)
    }
}
