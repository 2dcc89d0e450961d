import ApusPrimitives

/// Runs the periodic liveness probes. Pings a member directly and, if needed, through other members. The results update
/// that member's state and this node's own health score.
extension GossipProtocol {
    mutating func beginProtocolPeriod(at now: Instant, into effects: inout [Effect]) {
        timers.nextPeriod = now + pacing.health.scaledByHealthScore(settings.period)
        unsolicitedReplies = 0
        var target: Int?
        for _ in 0..<order.count {
            guard let name = order.nextMemberToProbe(using: &random), let index = table.index(of: name) else {
                continue
            }
            let id = table.rows[index].id
            guard probes.indexOfOwnProbe(for: id) == nil else { continue }
            target = index
            startProbe(ofMemberAt: index, at: now, into: &effects)
            break
        }
        if settings.hasLifeguard { probeMostUrgentSuspect(at: now, into: &effects) }
        sendGossip(toAtMost: settings.fanout, exceptMemberAt: target, into: &effects)
    }

    /// Probes the suspected member that is closest to being declared dead. The ping informs the member of the
    /// suspicion, so that its ack can refute the suspicion. A node probes only one suspect per protocol period.
    private mutating func probeMostUrgentSuspect(at now: Instant, into effects: inout [Effect]) {
        guard !suspicions.isEmpty else { return }
        let next = suspicions.filter { probes.indexOfOwnProbe(for: $0.subject) == nil }
            .min { $0.deadline < $1.deadline }
        if let next, let index = table.index(of: next.subject.name) {
            startProbe(ofMemberAt: index, at: now, into: &effects)
        }
    }

    /// Starts a probe of the member at `index`, unless a probe of that member is in progress.
    mutating func startProbe(ofMemberAt index: Int, at now: Instant, into effects: inout [Effect]) {
        let id = table.rows[index].id
        guard table.rows[index].state.isLiving,
            let sequence = probes.startProbe(
                of: id, at: now, directTimeout: pacing.directTimeout, totalDuration: pacing.probeDuration)
        else { return }
        send(
            .ping(sequence: sequence, target: id), to: table.rows[index].profile.gossip,
            leadingRumors: suspicionRumors(about: id), into: &effects)
    }

    /// Returns the rumor that informs a member that it is suspected, to attach to messages for that member (Lifeguard's
    /// buddy system). Empty if the member is not suspected or Lifeguard is disabled.
    func suspicionRumors(about id: NodeID) -> [Rumor] {
        guard settings.hasLifeguard, let suspicion = suspicions.first(where: { $0.subject == id }),
            let record = table[id]
        else { return [] }
        let accuser = suspicion.accusers.first ?? own.id.name
        return [.suspect(id, record.incarnation, by: accuser, hasProof: hasExitProof(of: id, reportedBy: accuser))]
    }

    mutating func handleProbeTimeouts(at now: Instant, into effects: inout [Effect]) {
        guard !probes.own.isEmpty else { return }
        for index in probes.own.indices where probes.own[index].directDeadline.map({ $0 <= now }) ?? false {
            requestIndirectPings(forProbeAt: index, into: &effects)
            repeatDirectPing(forProbeAt: index, at: now, into: &effects)
        }
        for probe in probes.takeFailedProbes(at: now) { suspectTarget(ofFailedProbe: probe, at: now, into: &effects) }
    }

    private mutating func requestIndirectPings(forProbeAt index: Int, into effects: inout [Effect]) {
        probes.setDirectDeadline(nil, forProbeAt: index)
        guard let target = table[probes.own[index].target] else { return }
        let candidates = table.livingIndices.filter { table.rows[$0].state == .alive && table.rows[$0].id != target.id }
        let helpers = pickRandomMemberIndices(count: settings.indirectProbes, from: candidates)
        probes.setHelpers(helpers.map { table.rows[$0].id.name }, forProbeAt: index)
        let request = GossipMessage.Body.pingRequest(
            sequence: probes.own[index].sequence, target: target.id, address: target.profile.gossip)
        let accusation = suspicionRumors(about: target.id)
        for helper in helpers {
            send(request, to: table.rows[helper].profile.gossip, leadingRumors: accusation, into: &effects)
        }
    }

    /// Pings a probe's target again if too few other members were available to ping it indirectly. If some members were
    /// available, the ping is repeated once. If none were, as in a two-node cluster, the ping is repeated at every
    /// timeout until the probe ends.
    private mutating func repeatDirectPing(forProbeAt index: Int, at now: Instant, into effects: inout [Effect]) {
        let probe = probes.own[index]
        guard probe.helpers.count < settings.indirectProbes, let target = table.index(of: probe.target.name) else {
            return
        }
        if probe.helpers.isEmpty { probes.setDirectDeadline(now + pacing.directTimeout, forProbeAt: index) }
        send(
            .ping(sequence: probe.sequence, target: probe.target), to: table.rows[target].profile.gossip,
            leadingRumors: suspicionRumors(about: probe.target), into: &effects)
    }

    /// Suspects the target of a probe that got no ack. Also worsens this node's health score for each member that was
    /// requested to ping the target and sent no nack, because that silence suggests a local fault (Lifeguard, section
    /// IV-A).
    private mutating func suspectTarget(ofFailedProbe probe: Probe, at now: Instant, into effects: inout [Effect]) {
        pacing.health.worsenScore(by: probe.helpers.isEmpty ? 1 : probe.helpers.count - probe.nacks.count)
        guard let record = table[probe.target], record.state.isLiving else { return }
        markSuspect(record, incarnation: record.incarnation, by: own.id.name, at: now, into: &effects)
    }

    mutating func handleAck(
        sequence: UInt32, of member: NodeID, from sender: NodeID, at now: Instant, into effects: inout [Effect]
    ) {
        if let relay = probes.takeAcknowledgedRelay(sequence: sequence, of: member, from: sender) {
            // Attach the target's current `alive` record to the relayed ack. If the target has just refuted a
            // suspicion, the requesting member learns of the refutation from that record.
            let record = table[member].flatMap { $0.state == .alive ? [Rumor($0, reportedBy: own.id.name)] : nil }
            send(
                .ack(sequence: relay.originSequence, of: member), to: relay.origin, leadingRumors: record ?? [],
                into: &effects)
        } else if let probe = probes.takeAcknowledgedProbe(sequence: sequence, of: member, from: sender) {
            pacing.health.improveScore()
            guard sender == member else { return }
            pacing.recordRoundTrip(now - probe.startedAt, settings: settings)
            effects.append(.probeAcknowledged(member, after: now - probe.startedAt))
        }
    }

    /// Handles a datagram that was rejected because a member's gossip port is closed. If another member has already
    /// reported that this member's process exited, the closed port confirms the report. Otherwise, this node starts a
    /// probe of the member. If a probe is already running, this node immediately requests other members to ping the
    /// member.
    mutating func handlePortUnreachable(_ address: Address, at now: Instant, into effects: inout [Effect]) {
        guard phase == .active else { return }
        for index in table.rows.indices where table.rows[index].profile.gossip == address {
            let record = table.rows[index]
            if hasUnconfirmedExitProof(of: record.id) {
                recordExitProof(record.id, incarnation: record.incarnation, by: own.id.name, at: now, into: &effects)
            } else if !record.state.isLiving {
                continue
            } else if let probe = probes.indexOfOwnProbe(for: record.id) {
                if probes.own[probe].directDeadline != nil { requestIndirectPings(forProbeAt: probe, into: &effects) }
            } else {
                startProbe(ofMemberAt: index, at: now, into: &effects)
            }
        }
    }

    // MARK: Relayed pings

    /// Pings `target` on behalf of `origin`. Pings only known members at their known addresses, so that a forged
    /// request cannot make this node send datagrams to an arbitrary address.
    mutating func handlePingRequest(
        sequence: UInt32, target: NodeID, origin: Address, at now: Instant, into effects: inout [Effect]
    ) {
        guard phase == .active else { return }
        if target == own.id {
            return send(.ack(sequence: sequence, of: own.id), to: origin, into: &effects)
        }
        if let index = table.index(of: target.name), isEndedGeneration(target, inRowAt: index) {
            return send(
                settings.hasLifeguard ? .nack(sequence: sequence) : .gossip, to: origin,
                leadingRumors: [Rumor(table.rows[index], reportedBy: own.id.name)], into: &effects)
        }
        guard let record = table[target], probes.canRelay else {
            if settings.hasLifeguard { send(.nack(sequence: sequence), to: origin, into: &effects) }
            return
        }
        let ping = probes.allocateSequenceNumber()
        probes.addRelay(
            RelayedProbe(
                target: target, sequence: ping, origin: origin, originSequence: sequence,
                nackDeadline: settings.hasLifeguard ? now + pacing.timing.nackDelay : nil,
                end: now + pacing.timing.probe * settings.healthLevels))
        send(
            .ping(sequence: ping, target: target), to: record.profile.gossip,
            leadingRumors: suspicionRumors(about: target), into: &effects)
    }

    mutating func sendNacksForOverdueRelays(at now: Instant, into effects: inout [Effect]) {
        for relay in probes.takeRelaysNeedingNack(at: now) {
            send(.nack(sequence: relay.originSequence), to: relay.origin, into: &effects)
        }
    }
}
