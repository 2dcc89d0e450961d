import ApusPrimitives

/// Applies received membership updates (rumors) to the member table, and handles the resulting state changes. The
/// precedence rules in `GossipProtocol` decide whether a rumor overrides the known state.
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
        guard let member = table[id.name] else { return addMemberIfAlive(announcedBy: rumor, at: now, into: &effects) }
        if id.generation < member.id.generation {
            if rumor.state.isLiving { corrections.append(Rumor(member, reportedBy: own.id.name)) }
        } else if id.generation > member.id.generation {
            // The rumor is about a newer process (generation) of this member, so the known older process must have
            // ended.
            if member.state.isLiving {
                markDeadOrLeft(
                    member, accordingTo: .dead(member.id, member.incarnation, by: own.id.name, isProven: false),
                    at: now,
                    into: &effects)
            }
            addMemberIfAlive(announcedBy: rumor, at: now, into: &effects)
        } else {
            applyRumorToKnownMember(member, rumor: rumor, corrections: &corrections, at: now, into: &effects)
        }
    }

    /// Adds the process that a rumor describes to the member table, as a new member. Does nothing unless the rumor is
    /// `alive`, because only that kind of rumor carries the member's profile, including its addresses.
    private mutating func addMemberIfAlive(announcedBy rumor: Rumor, at now: Instant, into effects: inout [Effect]) {
        guard case .alive(let id, let incarnation, let profile) = rumor else { return }
        guard livingCount < settings.members else {
            rejectedMembers += 1
            return
        }
        if table.livingCount == 0 { joins.scheduleAttemptAfterRejoinInterval(at: now, settings: settings) }
        let record = MemberRecord(id: id, profile: profile, incarnation: incarnation, since: now)
        table.insertOrReplace(record)
        order.insert(id.name, using: &random)
        queue.enqueue(rumor)
        effects.append(.memberChanged(record, was: nil))
    }

    private mutating func applyRumorToKnownMember(
        _ member: MemberRecord, rumor: Rumor, corrections: inout [Rumor], at now: Instant,
        into effects: inout [Effect]
    ) {
        switch (rumor, member.state) {
        case (.alive(_, let incarnation, let profile), .alive), (.alive(_, let incarnation, let profile), .suspect):
            guard incarnation > member.incarnation else { return }
            markAlive(member, incarnation: incarnation, profile: profile, at: now, into: &effects)
            queue.enqueue(rumor)
            reviseEvidenceAfterRefutation(of: member.id, at: now, into: &effects)
        case (.suspect(_, let incarnation, let accuser, let hasProof), .alive),
            (.suspect(_, let incarnation, let accuser, let hasProof), .suspect):
            guard incarnation >= member.incarnation, accuser != member.id.name else { return }
            // A member raises its incarnation number to show that it is alive. A higher number than the known one
            // therefore means that the member has refuted any earlier suspicion.
            let isRefuted = incarnation > member.incarnation
            let hasValidProof = hasProof && isValidExitWitness(accuser, against: member.id)
            if !hasValidProof || isRefuted {
                markSuspect(member, incarnation: incarnation, by: accuser, at: now, into: &effects)
            }
            if isRefuted { reviseEvidenceAfterRefutation(of: member.id, at: now, into: &effects) }
            if hasValidProof {
                recordExitProof(member.id, incarnation: incarnation, by: accuser, at: now, into: &effects)
            }
        case (.suspect(_, let incarnation, let accuser, let hasProof), .dead):
            guard hasProof, incarnation >= member.incarnation, isValidExitWitness(accuser, against: member.id) else {
                return
            }
            recordExitProof(member.id, incarnation: incarnation, by: accuser, at: now, into: &effects)
        case (.dead, .dead):
            guard rumor.hasProof, !member.isExitProven else { return }
            var record = member
            record.isExitProven = true
            publishProvenExit(record, as: rumor, into: &effects)
        case (.dead, .alive), (.dead, .suspect), (.left, .alive), (.left, .suspect), (.left, .dead):
            markDeadOrLeft(member, accordingTo: rumor, at: now, into: &effects)
        case (.alive, .dead), (.alive, .left):
            corrections.append(Rumor(member, reportedBy: own.id.name))
        case (.suspect, .left), (.dead, .left), (.left, .left):
            return
        }
    }

    private mutating func markAlive(
        _ member: MemberRecord, incarnation: Incarnation, profile: MemberProfile, at now: Instant,
        into effects: inout [Effect]
    ) {
        var record = member
        record.incarnation = incarnation
        record.profile = profile
        if member.state == .suspect {
            record.state = .alive
            record.since = now
            suspicions.removeAll { $0.subject == member.id }
        }
        table.insertOrReplace(record)
        if record.state != member.state || record.profile != member.profile {
            effects.append(.memberChanged(record, was: member.state))
        }
    }

    /// Starts suspecting a member, or adds `accuser` as a confirmation of an existing suspicion. Gossips the suspicion
    /// if anything about it is new.
    mutating func markSuspect(
        _ member: MemberRecord, incarnation: Incarnation, by accuser: NodeName, hasProof: Bool = false,
        isNewProof: Bool = false, at now: Instant, into effects: inout [Effect]
    ) {
        var record = member
        record.incarnation = max(member.incarnation, incarnation)
        var isNew = record.incarnation > member.incarnation
        if let index = suspicions.firstIndex(where: { $0.subject == member.id }) {
            isNew = suspicions[index].addConfirmationIfNew(from: accuser, at: now) || isNew
        } else {
            let shortest = settings.minimumSuspicionTimeout(memberCount: livingCount, timing: pacing.timing)
            suspicions.append(
                Suspicion(
                    of: member.id, at: now, by: accuser, shortest: shortest,
                    longest: shortest * (settings.hasLifeguard ? settings.suspicionSpread : 1),
                    grace: pacing.timing.probe,
                    confirmationsNeeded: settings.confirmationsNeeded(memberCount: livingCount)))
            record.state = .suspect
            record.since = now
            isNew = true
        }
        if hasProof, let index = suspicions.firstIndex(where: { $0.subject == member.id }) {
            suspicions[index].recordExitProof(at: now)
        }
        table.insertOrReplace(record)
        if member.state == .alive { effects.append(.memberChanged(record, was: .alive)) }
        guard isNew || isNewProof else { return }
        let rumor = Rumor.suspect(record.id, record.incarnation, by: accuser, hasProof: hasProof)
        queue.enqueue(rumor)
        if accuser == own.id.name, settings.hasLifeguard {
            // Notifies the suspect directly, so that it can refute sooner.
            send(.gossip, to: record.profile.gossip, leadingRumors: [rumor], into: &effects)
        }
    }

    /// Permanently marks a member's generation as `dead` or `left`, as the rumor states, and gossips the change.
    mutating func markDeadOrLeft(
        _ member: MemberRecord, accordingTo rumor: Rumor, at now: Instant, into effects: inout [Effect]
    ) {
        var record = member
        record.state = rumor.state
        record.since = now
        record.incarnation = max(member.incarnation, rumor.incarnation)
        if case .dead(_, _, _, isProven: true) = rumor { record.isExitProven = true }
        table.insertOrReplace(record)
        order.remove(member.id.name)
        suspicions.removeAll { $0.subject == member.id }
        probes.cancelProbe(of: member.id)
        queue.enqueue(rumor)
        timers.requestUrgentGossip()
        effects.append(.memberChanged(record, was: member.state))
        if table.livingCount == 0, member.state.isLiving { joins.startBackoff(at: now, settings: settings) }
    }

    /// Declares dead every suspect whose suspicion has timed out.
    mutating func expireSuspicions(at now: Instant, into effects: inout [Effect]) {
        for suspicion in suspicions where suspicion.deadline <= now {
            declareDead(suspicion.subject, isExitProven: false, at: now, into: &effects)
        }
    }

    /// Declares a living member dead, and notifies the cluster and the member.
    ///
    /// - Parameter hasLocalProof: Whether the member ran on this node's machine and this node observed its exit there.
    mutating func declareDead(
        _ id: NodeID, isExitProven: Bool, hasLocalProof: Bool = false, at now: Instant, into effects: inout [Effect]
    ) {
        suspicions.removeAll { $0.subject == id }
        guard var member = table[id], member.state.isLiving else { return }
        member.hasLocalExitProof = hasLocalProof
        let rumor = Rumor.dead(id, member.incarnation, by: own.id.name, isProven: isExitProven)
        markDeadOrLeft(member, accordingTo: rumor, at: now, into: &effects)
        // If the member is alive after all, it must learn that it was declared dead.
        send(.gossip, to: member.profile.gossip, leadingRumors: [rumor], into: &effects)
    }
}
