import ApusPrimitives

/// The evidence that a cluster member's process has exited. That member is called the *accused*. If its exit is proven,
/// a new primary can take over without first waiting out the fencing delay (rule R3).
///
/// A **proof** is one member's own observation of the exit. There are two kinds:
/// - The observer's connection to the accused was reset or closed without a goodbye, and reconnecting was refused
///   (`exitProof`).
/// - The observer learned of another member's proof, pinged the accused immediately, and found the port closed
///   (`portUnreachable`). A closed port alone proves nothing, because the accused may not have opened it yet.
///
/// If the accused runs on another machine, the rejection may come from a firewall. Such a proof can speed up a
/// majority's decision, but never lets a node decide alone. A node may decide alone only if it observed the exit of a
/// process on its own machine (`MemberRecord.hasLocalExitProof`).
///
/// One observer is not enough, because a network device between the observer and the accused could forge both
/// observations. A node therefore considers an exit **proven** if it has its own proof and knows of another living
/// member's proof. Its own proof suffices only if no other witness is possible: every other member is dead, has left,
/// or was seen to exit by this node. A member that is suspected without proof counts as a possible witness until the
/// suspicion expires. Once the exit is proven, the node gossips that the accused is `dead` with proof, and receivers
/// accept that conclusion.
///
/// The accused can refute the proofs by announcing that it is alive with a higher incarnation number, which invalidates
/// all of them. However, the announcement may be an old one that is still circulating after the accused has exited. The
/// node therefore repeats its own proof once, under the higher incarnation number. If the accused refutes it again, the
/// node accepts the refutation.
struct ExitEvidence: Hashable, Sendable {
    let subject: NodeID
    /// Whether this node observed the exit itself.
    var isOwn = false
    /// The other members that observed the exit, at most `GossipLimits.witnesses`.
    private(set) var witnesses: [NodeName] = []
    /// Whether the member has already announced once that it is alive, after which this node repeated its own report of
    /// the exit. If true, this node accepts the member's next such announcement.
    var hasSurvivedRefutation = false

    init(of subject: NodeID) { self.subject = subject }

    /// Records that the member `name` has observed the exit. Returns true if this observation is new and should be
    /// gossiped.
    mutating func addProofIfNew(from name: NodeName, isFromThisNode: Bool) -> Bool {
        if isFromThisNode {
            defer { self.isOwn = true }
            return !self.isOwn
        }
        guard witnesses.count < GossipLimits.witnesses, !witnesses.contains(name) else { return false }
        witnesses.append(name)
        return true
    }
}

/// Collects exit evidence, and decides when an exit is proven.
extension GossipProtocol {
    /// Handles this node's own observation that the process `id` has exited.
    mutating func recordLocallyObservedExit(of id: NodeID, at now: Instant, into effects: inout [Effect]) {
        guard phase == .active, let known = table[id] else { return }
        recordExitProof(id, incarnation: known.incarnation, by: own.id.name, at: now, into: &effects)
    }

    /// Records that `witness`, which is this node or another living member, observed the exit of `id`. A member that
    /// was alive becomes a suspect. For a member already declared dead, the observation can prove that its process
    /// exited.
    mutating func recordExitProof(
        _ id: NodeID, incarnation: Incarnation, by witness: NodeName, at now: Instant, into effects: inout [Effect]
    ) {
        guard let known = table[id], needsExitProof(known) else { return }
        let isOwn = witness == own.id.name
        let index = findOrCreateEvidenceIndex(for: known.id)
        let isNew = evidence[index].addProofIfNew(from: witness, isFromThisNode: isOwn)
        let mayConfirm = !isOwn && !evidence[index].isOwn
        if known.state.isLiving {
            markSuspect(
                known, incarnation: incarnation, by: witness, hasProof: true, isNewProof: isNew, at: now,
                into: &effects)
        } else if isNew {
            queue.enqueue(.suspect(known.id, known.incarnation, by: witness, hasProof: true))
        }
        if isNew { timers.requestUrgentGossip() }
        // If only other nodes have observed the exit, ping the member to confirm it. The ping is repeated for every
        // report, because an earlier ping or its error response may have been lost.
        if mayConfirm { pingToConfirmExit(of: known, at: now, into: &effects) }
    }

    /// Returns whether another observation of the member's exit would be useful. That is the case if the member is
    /// still considered living, or is dead without a proven exit. A dead member on this machine also needs this node's
    /// own observation.
    private func needsExitProof(_ record: MemberRecord) -> Bool {
        record.state.isLiving
            || record.state == .dead && (!record.isExitProven || !record.hasLocalExitProof && isOnLocalHost(record))
    }

    /// Returns whether the member runs on this node's machine.
    private func isOnLocalHost(_ record: MemberRecord) -> Bool {
        return settings.ownHosts.map { $0.contains(record.profile.gossip.host) } ?? true
    }

    /// Returns the index in `evidence` of the entry for `id`, creating the entry if needed. If `evidence` is full, the
    /// oldest entry is evicted first.
    private mutating func findOrCreateEvidenceIndex(for id: NodeID) -> Int {
        if let index = evidence.firstIndex(where: { $0.subject == id }) { return index }
        if evidence.count >= GossipLimits.evidence { evidence.removeFirst() }
        evidence.append(ExitEvidence(of: id))
        return evidence.endIndex - 1
    }

    /// Returns whether a report from `name` that `accused` has exited counts as evidence. The reporter must be a living
    /// member other than this node and the accused.
    func isValidExitWitness(_ name: NodeName, against accused: NodeID) -> Bool {
        name != own.id.name && name != accused.name && table[name]?.state.isLiving == true
    }

    func hasExitProof(of id: NodeID, reportedBy name: NodeName) -> Bool {
        evidence.contains { $0.subject == id && (name == own.id.name ? $0.isOwn : $0.witnesses.contains(name)) }
    }

    /// Returns whether another member has reported the exit of `id`, but this node has not observed the exit itself.
    /// Finding the member's port closed would confirm the report.
    func hasUnconfirmedExitProof(of id: NodeID) -> Bool {
        evidence.contains { $0.subject == id && !$0.isOwn && !$0.witnesses.isEmpty }
    }

    /// Pings a member whose exit was reported, to find out whether its port is closed. The ping is sent even if a probe
    /// is in progress, because the probe's ping may have arrived before the exit.
    private mutating func pingToConfirmExit(of record: MemberRecord, at now: Instant, into effects: inout [Effect]) {
        if let index = probes.indexOfOwnProbe(for: record.id) {
            send(
                .ping(sequence: probes.own[index].sequence, target: record.id), to: record.profile.gossip,
                leadingRumors: suspicionRumors(about: record.id), into: &effects)
        } else if record.state.isLiving, let index = table.index(of: record.id.name) {
            startProbe(ofMemberAt: index, at: now, into: &effects)
        } else {
            send(
                .ping(sequence: probes.allocateSequenceNumber(), target: record.id), to: record.profile.gossip,
                into: &effects)
        }
    }

    /// Discards the exit evidence against a member that has announced it is alive with a higher incarnation number. The
    /// first time, this node repeats its own proof, because the announcement may predate the exit.
    mutating func reviseEvidenceAfterRefutation(of id: NodeID, at now: Instant, into effects: inout [Effect]) {
        guard let index = evidence.firstIndex(where: { $0.subject == id }) else { return }
        let refuted = evidence.remove(at: index)
        guard refuted.isOwn, !refuted.hasSurvivedRefutation, let record = table[id] else { return }
        evidence[findOrCreateEvidenceIndex(for: id)].hasSurvivedRefutation = true
        recordExitProof(id, incarnation: record.incarnation, by: own.id.name, at: now, into: &effects)
    }

    /// Acts on each process exit that enough members have now observed. A living member is declared dead. For a member
    /// that was already declared dead, the record is marked as a proven exit.
    mutating func applyProvenExits(at now: Instant, into effects: inout [Effect]) {
        guard phase == .active else { return }
        // Check whether any other member could still confirm an exit: a living member that this node has not seen exit.
        // The result stays valid throughout the loop below, because the loop declares dead only members that this node
        // has seen exit.
        let hasPotentialWitness = table.rows.contains {
            $0.state.isLiving && !hasExitProof(of: $0.id, reportedBy: own.id.name)
        }
        while let index = evidence.firstIndex(where: { $0.isOwn && !($0.witnesses.isEmpty && hasPotentialWitness) }) {
            let id = evidence.remove(at: index).subject
            guard var record = table[id], needsExitProof(record) else { continue }
            if record.state.isLiving {
                declareDead(id, isExitProven: true, hasLocalProof: isOnLocalHost(record), at: now, into: &effects)
            } else {
                record.isExitProven = true
                record.hasLocalExitProof = isOnLocalHost(record)
                publishProvenExit(record, as: Rumor(record, reportedBy: own.id.name), into: &effects)
            }
        }
        evidence = evidence.filter { item in table[item.subject].map(needsExitProof) ?? false }
    }

    /// Stores a dead member's record with its exit now proven, and gossips the proof.
    mutating func publishProvenExit(_ record: MemberRecord, as rumor: Rumor, into effects: inout [Effect]) {
        table.insertOrReplace(record)
        queue.enqueue(rumor)
        timers.requestUrgentGossip()
        effects.append(.memberChanged(record, was: record.state))
    }
}
