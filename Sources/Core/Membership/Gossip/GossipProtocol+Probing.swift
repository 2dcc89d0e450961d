import ApusPrimitives

/// Runs the protocol period: sends direct and indirect pings, and updates the target's state and this node's local
/// health from the results.
extension GossipProtocol {
    mutating func beginProtocolPeriod(at now: Instant, into effects: inout [Effect]) {
        nextPeriod = now + health.scaled(settings.period)
        unsolicitedReplies = 0
        var target: Int?
        for _ in 0..<order.count {
            guard let name = order.next(using: &random), let index = table.index(of: name) else { continue }
            let id = table.rows[index].id
            guard !probes.contains(where: { $0.target == id }) else { continue }
            target = index
            startProbe(of: index, at: now, into: &effects)
            break
        }
        if settings.hasLifeguard { probeSuspect(at: now, into: &effects) }
        sendGossip(toAtMost: settings.fanout, except: target, into: &effects)
    }

    /// Probes the suspect whose deadline is nearest. The ping carries the suspicion, and the ack carries the
    /// refutation. Each observer probes one suspect per period, however many suspects there are.
    private mutating func probeSuspect(at now: Instant, into effects: inout [Effect]) {
        guard !suspicions.isEmpty else { return }
        let next = suspicions.filter { suspicion in !probes.contains { $0.target == suspicion.subject } }
            .min { $0.deadline < $1.deadline }
        if let next, let index = table.index(of: next.subject.name) { startProbe(of: index, at: now, into: &effects) }
    }

    /// Starts a probe of the member at `index`, unless a probe of that member is in progress.
    mutating func startProbe(of index: Int, at now: Instant, into effects: inout [Effect]) {
        let id = table.rows[index].id
        guard table.rows[index].state.isLiving, probes.count < GossipLimits.probes,
            !probes.contains(where: { $0.target == id })
        else { return }
        let sequence = allocateSequenceNumber()
        probes.append(
            Probe(
                target: id, sequence: sequence, startedAt: now,
                directDeadline: now + health.scaled(timing.timeout),
                end: now + health.scaled(timing.probe)))
        send(
            .ping(sequence: sequence, target: id), to: table.rows[index].profile.gossip,
            leadingRumors: suspicionRumors(about: id), into: &effects)
    }

    /// Returns the suspicion to attach to messages for a suspect (Lifeguard's buddy system). Empty if the member is not
    /// suspected.
    func suspicionRumors(about id: NodeID) -> [Rumor] {
        guard settings.hasLifeguard, let suspicion = suspicions.first(where: { $0.subject == id }),
            let record = table[id]
        else { return [] }
        let accuser = suspicion.accusers.first ?? own.id.name
        return [.suspect(id, record.incarnation, by: accuser, hasProof: hasExitProof(of: id, by: accuser))]
    }

    mutating func advanceProbes(at now: Instant, into effects: inout [Effect]) {
        guard !probes.isEmpty else { return }
        for index in probes.indices where probes[index].directDeadline.map({ $0 <= now }) ?? false {
            requestIndirectPings(probes[index].sequence, into: &effects)
            repeatDirectPing(index, at: now, into: &effects)
        }
        let failed = probes.filter { $0.end <= now }
        guard !failed.isEmpty else { return }
        probes.removeAll { $0.end <= now }
        for probe in failed { handleFailedProbe(probe, at: now, into: &effects) }
    }

    private mutating func requestIndirectPings(_ sequence: UInt32, into effects: inout [Effect]) {
        guard let index = probes.firstIndex(where: { $0.sequence == sequence }) else { return }
        probes[index].directDeadline = nil
        guard let target = table[probes[index].target] else { return }
        let candidates = table.livingIndices.filter { table.rows[$0].state == .alive && table.rows[$0].id != target.id }
        let helpers = pickRandom(settings.indirectProbes, of: candidates)
        probes[index].helpers = helpers.map { table.rows[$0].id.name }
        let request = GossipMessage.Body.pingRequest(
            sequence: sequence, target: target.id, address: target.profile.gossip)
        let accusation = suspicionRumors(about: target.id)
        for helper in helpers {
            send(request, to: table.rows[helper].profile.gossip, leadingRumors: accusation, into: &effects)
        }
    }

    /// Pings the target again to compensate for missing helpers. With too few helpers, the ping is repeated once. With
    /// no helpers, as in a two-node cluster, the ping is repeated at every timeout until the probe ends.
    private mutating func repeatDirectPing(_ index: Int, at now: Instant, into effects: inout [Effect]) {
        let probe = probes[index]
        guard probe.helpers.count < settings.indirectProbes, let target = table.index(of: probe.target.name) else {
            return
        }
        if probe.helpers.isEmpty { probes[index].directDeadline = now + health.scaled(timing.timeout) }
        send(
            .ping(sequence: probe.sequence, target: probe.target), to: table.rows[target].profile.gossip,
            leadingRumors: suspicionRumors(about: probe.target), into: &effects)
    }

    /// Suspects the target of a probe that got no ack. Helpers that sent no nack suggest a local fault, and worsen this
    /// node's health (Lifeguard, section IV-A).
    private mutating func handleFailedProbe(_ probe: Probe, at now: Instant, into effects: inout [Effect]) {
        health.worsen(by: probe.helpers.isEmpty ? 1 : probe.helpers.count - probe.nacks.count)
        guard let record = table[probe.target], record.state.isLiving else { return }
        markSuspect(record, incarnation: record.incarnation, by: own.id.name, at: now, into: &effects)
    }

    mutating func handleAck(
        _ sequence: UInt32, of member: NodeID, from sender: NodeID, at now: Instant, into effects: inout [Effect]
    ) {
        if let index = relays.firstIndex(where: { $0.sequence == sequence }) {
            guard relays[index].target == member, sender == member else { return }
            let relay = relays.remove(at: index)
            // Forwards the target's current incarnation, which includes any refutation that arrived with the ack.
            let record = table[member].flatMap { $0.state == .alive ? [Rumor($0, reportedBy: own.id.name)] : nil }
            send(
                .ack(sequence: relay.originSequence, of: member), to: relay.origin, leadingRumors: record ?? [],
                into: &effects)
        } else if let index = probes.firstIndex(where: { $0.sequence == sequence }) {
            guard probes[index].target == member, sender == member || probes[index].helpers.contains(sender.name)
            else { return }
            let startedAt = probes[index].startedAt
            probes.swapAt(index, probes.count - 1)
            probes.removeLast()
            health.improve()
            guard sender == member else { return }
            if roundTrip.addSample(now - startedAt) { timing = ProbeTiming(settings, roundTrip: roundTrip.median) }
            effects.append(.probeAcknowledged(member, after: now - startedAt))
        }
    }

    mutating func handleNack(_ sequence: UInt32, from sender: NodeID) {
        guard let index = probes.firstIndex(where: { $0.sequence == sequence }),
            probes[index].helpers.contains(sender.name), !probes[index].nacks.contains(sender.name)
        else { return }
        probes[index].nacks.append(sender.name)
    }

    /// Handles a closed gossip port at a member's address. A closed port confirms another member's exit proof. Without
    /// such a proof, the node starts a probe, or contacts the helpers without waiting for a direct ack.
    mutating func handlePortUnreachable(_ address: Address, at now: Instant, into effects: inout [Effect]) {
        guard phase == .active else { return }
        for index in table.rows.indices where table.rows[index].profile.gossip == address {
            let record = table.rows[index]
            if hasUnconfirmedExitProof(record.id) {
                recordExitProof(record.id, incarnation: record.incarnation, by: own.id.name, at: now, into: &effects)
            } else if !record.state.isLiving {
                continue
            } else if let probe = probes.first(where: { $0.target == record.id }) {
                if probe.directDeadline != nil { requestIndirectPings(probe.sequence, into: &effects) }
            } else {
                startProbe(of: index, at: now, into: &effects)
            }
        }
    }

    // MARK: Relayed pings

    /// Pings `target` on behalf of `origin`. Pings only known members at their known addresses, so that a forged
    /// request cannot make this node send datagrams to an arbitrary address.
    mutating func handlePingRequest(
        _ sequence: UInt32, target: NodeID, origin: Address, now: Instant, into effects: inout [Effect]
    ) {
        guard phase == .active else { return }
        if target == own.id {
            return send(.ack(sequence: sequence, of: own.id), to: origin, into: &effects)
        }
        if let index = table.index(of: target.name), isEndedGeneration(target, row: index) {
            return send(
                settings.hasLifeguard ? .nack(sequence: sequence) : .gossip, to: origin,
                leadingRumors: [Rumor(table.rows[index], reportedBy: own.id.name)], into: &effects)
        }
        guard let record = table[target], relays.count < GossipLimits.relays else {
            if settings.hasLifeguard { send(.nack(sequence: sequence), to: origin, into: &effects) }
            return
        }
        let ping = allocateSequenceNumber()
        relays.append(
            RelayedProbe(
                target: target, sequence: ping, origin: origin, originSequence: sequence,
                nackDeadline: settings.hasLifeguard ? now + timing.nackDelay : nil,
                end: now + timing.probe * settings.healthLevels))
        send(
            .ping(sequence: ping, target: target), to: record.profile.gossip,
            leadingRumors: suspicionRumors(about: target), into: &effects)
    }

    mutating func advanceRelayedProbes(at now: Instant, into effects: inout [Effect]) {
        guard !relays.isEmpty else { return }
        for index in relays.indices where relays[index].nackDeadline.map({ $0 <= now }) ?? false {
            relays[index].nackDeadline = nil
            send(.nack(sequence: relays[index].originSequence), to: relays[index].origin, into: &effects)
        }
        relays.removeAll { $0.end <= now }
    }

    mutating func allocateSequenceNumber() -> UInt32 {
        defer { nextSequence &+= 1 }
        return nextSequence
    }
}
