import ApusPrimitives

/// Applies rumors to the member table according to the precedence rules, and handles the resulting state changes.
extension GossipProtocol {
    /// The peer from which a rumor was received.
    struct RumorSource {
        let id: NodeID
        let viewNumber: UInt64
    }

    /// Applies one received rumor to the member table.
    ///
    /// - Parameter corrections: Collects rumors to send back to `source` if its information is outdated.
    mutating func applyRumor(
        _ rumor: Rumor, from source: RumorSource, corrections: inout [Rumor], at now: Instant,
        into effects: inout [Effect]
    ) {
        let id = rumor.subject
        guard id.name != own.id.name else {
            return handleRumorAboutSelf(rumor, from: source, corrections: &corrections, at: now, into: &effects)
        }
        guard let known = table[id.name] else { return admitMember(rumor, at: now, into: &effects) }
        if id.generation < known.id.generation {
            if rumor.state.isLiving { corrections.append(Rumor(known, reportedBy: own.id.name)) }
        } else if id.generation > known.id.generation {
            // Any rumor about a newer generation shows that the older generation has ended.
            if known.state.isLiving {
                markDeadOrLeft(
                    known, as: .dead(known.id, known.incarnation, by: own.id.name, isProven: false), at: now,
                    into: &effects)
            }
            admitMember(rumor, at: now, into: &effects)
        } else {
            updateMember(known, by: rumor, corrections: &corrections, at: now, into: &effects)
        }
    }

    /// Adds a previously unknown generation. Only an alive rumor can add a member, because only that rumor has the
    /// profile.
    private mutating func admitMember(_ rumor: Rumor, at now: Instant, into effects: inout [Effect]) {
        guard case .alive(let id, let incarnation, let profile) = rumor else { return }
        guard livingCount < settings.members else {
            rejectedMembers += 1
            return
        }
        if table.livingCount == 0 { joins.scheduleRegularAttempt(at: now, settings) }
        let record = MemberRecord(id: id, profile: profile, incarnation: incarnation, since: now)
        table.insertOrReplace(record)
        order.insert(id.name, using: &random)
        queue.enqueue(rumor)
        effects.append(.memberChanged(record, was: nil))
    }

    private mutating func updateMember(
        _ known: MemberRecord, by rumor: Rumor, corrections: inout [Rumor], at now: Instant,
        into effects: inout [Effect]
    ) {
        switch (rumor, known.state) {
        case (.alive(_, let incarnation, let profile), .alive), (.alive(_, let incarnation, let profile), .suspect):
            guard incarnation > known.incarnation else { return }
            markAlive(known, incarnation: incarnation, profile: profile, at: now, into: &effects)
            queue.enqueue(rumor)
            reviseEvidenceAfterRefutation(of: known.id, at: now, into: &effects)
        case (.suspect(_, let incarnation, let accuser, let hasProof), .alive),
            (.suspect(_, let incarnation, let accuser, let hasProof), .suspect):
            guard incarnation >= known.incarnation, accuser != known.id.name else { return }
            // A higher incarnation means that the suspect has refuted this node's earlier suspicion.
            let isRefuted = incarnation > known.incarnation
            let hasValidProof = hasProof && isWitness(accuser, against: known.id)
            if !hasValidProof || isRefuted {
                markSuspect(known, incarnation: incarnation, by: accuser, at: now, into: &effects)
            }
            if isRefuted { reviseEvidenceAfterRefutation(of: known.id, at: now, into: &effects) }
            if hasValidProof {
                recordExitProof(known.id, incarnation: incarnation, by: accuser, at: now, into: &effects)
            }
        case (.suspect(_, let incarnation, let accuser, let hasProof), .dead):
            guard hasProof, incarnation >= known.incarnation, isWitness(accuser, against: known.id) else { return }
            recordExitProof(known.id, incarnation: incarnation, by: accuser, at: now, into: &effects)
        case (.dead, .dead):
            guard rumor.hasProof, !known.isExitProven else { return }
            var record = known
            record.isExitProven = true
            publishProvenExit(record, as: rumor, into: &effects)
        case (.dead, .alive), (.dead, .suspect), (.left, .alive), (.left, .suspect), (.left, .dead):
            markDeadOrLeft(known, as: rumor, at: now, into: &effects)
        case (.alive, .dead), (.alive, .left):
            corrections.append(Rumor(known, reportedBy: own.id.name))
        case (.suspect, .left), (.dead, .left), (.left, .left):
            return
        }
    }

    private mutating func markAlive(
        _ known: MemberRecord, incarnation: Incarnation, profile: MemberProfile, at now: Instant,
        into effects: inout [Effect]
    ) {
        var record = known
        record.incarnation = incarnation
        record.profile = profile
        if known.state == .suspect {
            record.state = .alive
            record.since = now
            suspicions.removeAll { $0.subject == known.id }
        }
        table.insertOrReplace(record)
        if record.state != known.state || record.profile != known.profile {
            effects.append(.memberChanged(record, was: known.state))
        }
    }

    /// Starts or confirms a suspicion, based on this node's evidence or on a rumor from `accuser`. Gossips the
    /// suspicion if it is new.
    mutating func markSuspect(
        _ known: MemberRecord, incarnation: Incarnation, by accuser: NodeName, hasProof: Bool = false,
        isNewProof: Bool = false, at now: Instant, into effects: inout [Effect]
    ) {
        var record = known
        record.incarnation = max(known.incarnation, incarnation)
        var isNew = record.incarnation > known.incarnation
        if let index = suspicions.firstIndex(where: { $0.subject == known.id }) {
            isNew = suspicions[index].confirm(by: accuser, at: now) || isNew
        } else {
            let shortest = settings.minimumSuspicionTimeout(members: livingCount, at: pacing.timing)
            suspicions.append(
                Suspicion(
                    of: known.id, at: now, by: accuser, shortest: shortest,
                    longest: shortest * (settings.hasLifeguard ? settings.suspicionSpread : 1),
                    grace: pacing.timing.probe,
                    confirmationsNeeded: settings.confirmationsNeeded(members: livingCount)))
            record.state = .suspect
            record.since = now
            isNew = true
        }
        if hasProof, let index = suspicions.firstIndex(where: { $0.subject == known.id }) {
            suspicions[index].recordExitProof(at: now)
        }
        table.insertOrReplace(record)
        if known.state == .alive { effects.append(.memberChanged(record, was: .alive)) }
        guard isNew || isNewProof else { return }
        let rumor = Rumor.suspect(record.id, record.incarnation, by: accuser, hasProof: hasProof)
        queue.enqueue(rumor)
        if accuser == own.id.name, settings.hasLifeguard {
            // Notifies the suspect directly, so that it can refute sooner.
            send(.gossip, to: record.profile.gossip, leadingRumors: [rumor], into: &effects)
        }
    }

    /// Permanently marks a generation as `dead` or `left`, and gossips the change.
    mutating func markDeadOrLeft(_ known: MemberRecord, as rumor: Rumor, at now: Instant, into effects: inout [Effect])
    {
        var record = known
        record.state = rumor.state
        record.since = now
        record.incarnation = max(known.incarnation, rumor.incarnation)
        if case .dead(_, _, _, isProven: true) = rumor { record.isExitProven = true }
        table.insertOrReplace(record)
        order.remove(known.id.name)
        suspicions.removeAll { $0.subject == known.id }
        probes.cancelProbe(of: known.id)
        queue.enqueue(rumor)
        timers.requestUrgentGossip()
        effects.append(.memberChanged(record, was: known.state))
        if table.livingCount == 0, known.state.isLiving { joins.startBackoff(at: now, settings) }
    }

    /// Declares dead every suspect whose suspicion has timed out.
    mutating func expireSuspicions(at now: Instant, into effects: inout [Effect]) {
        for suspicion in suspicions where suspicion.deadline <= now {
            declareDead(suspicion.subject, isProven: false, at: now, into: &effects)
        }
    }

    /// Declares a living member dead, and notifies the cluster and the member.
    ///
    /// - Parameter hasLocalProof: Whether this node observed the exit on its own machine.
    mutating func declareDead(
        _ id: NodeID, isProven: Bool, hasLocalProof: Bool = false, at now: Instant, into effects: inout [Effect]
    ) {
        suspicions.removeAll { $0.subject == id }
        guard var known = table[id], known.state.isLiving else { return }
        known.hasLocalExitProof = hasLocalProof
        let rumor = Rumor.dead(id, known.incarnation, by: own.id.name, isProven: isProven)
        markDeadOrLeft(known, as: rumor, at: now, into: &effects)
        // If the member is alive after all, it must learn that it was declared dead.
        send(.gossip, to: known.profile.gossip, leadingRumors: [rumor], into: &effects)
    }
}
