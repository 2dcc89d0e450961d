import ApusPrimitives

/// Decides views while no majority of the voters is running.
///
/// **Two voters.** A majority needs both voters. A voter that has lost the other may decide alone by one of two
/// mechanisms. The view itself determines which mechanism applies, so the two are never used against each other:
/// - **A claim**, if the view has a marker (`View.tieMarker`). The registry acts as a third acceptor, controlled by the
///   voter that first claimed the next view number (`TieBreaker` explains the marker). Every quorum then contains the
///   claimant, which can decide with its own vote, while the other voter cannot decide without it. A claim does not
///   allow an arbitrary proposal: phase 1 still runs, on the claimant's own vote.
/// - **An exit proof**, if the view has no marker and `Settings.allowsLocalProof` is set. The proof must come from the
///   machine on which both voters ran (`Peer.hasLocalExitProof`), because a firewall between machines can fake
///   an exit. Every quorum then contains the survivor. The exited process decides nothing, and its successor on the
///   same disk cannot decide alone until a view lists it, which needs the survivor's vote. (Confirmation of the
///   successor is not enough. It may have been confirmed in an earlier view, by a majority that included its own
///   unknowing vote for this view.)
///
/// If neither mechanism applies, both voters wait, so both halves of a partitioned cluster stop.
///
/// An exit proof is not enough if the view has a marker, because the other voter may have claimed the number, decided a
/// view and then exited. A node that loses the registry therefore requests a view without a marker while both voters
/// are available.
///
/// **Three or more voters.** Every view needs a majority. If too few voters are alive, a survivor casts the votes of
/// those that exited on its own machine, in their data directories (`ExitedVoter`).
///
/// These mechanisms are available only to a confirmed process that the view lists. A restarted process does not know
/// what was decided while it was down, so it waits for its peer or for an operator.
///
/// **A view that an operator forces** (`.force`) needs no votes.
extension ViewAgreement {
    // MARK: Quorums

    /// The other voter, if there are exactly two voters and this node is one of them.
    private var otherVoter: StoreHolder? {
        guard let view = record.view, view.voters.count == 2, isVoter else { return nil }
        return view.voters.first { $0 != myself.voter }
    }

    /// Whether this process has confirmed that its view is current, and that view lists this process as a member.
    private var isEstablished: Bool { isConfirmed && record.view?.member(myself.id) != nil }

    /// Whether this node is one of two voters and may decide a view without the other.
    public var mayDecideAlone: Bool {
        guard let view = record.view, let other = otherVoter, !peers.isPresumedAlive(other) else { return false }
        if view.tieMarker != nil { return claimed == view.number &+ 1 && isEstablished }
        guard isEstablished, settings.allowsLocalProof else { return false }
        return peers.hasProvablyExited(other, in: view)
    }

    /// Whether this node may be able to decide a view although no majority of the voters is alive.
    public var mayDecideWithoutLivingMajority: Bool { mayDecideAlone || !exitedVotersNeededForMajority.isEmpty }

    /// The exited voters whose votes this node may cast. Empty if a majority is alive, or if even these voters would not
    /// complete one.
    private var exitedVotersNeededForMajority: [StoreHolder] {
        guard let view = record.view, view.voters.count > 2, isEstablished, settings.allowsLocalProof else { return [] }
        let exited = view.voters.filter { peers.hasProvablyExited($0, in: view) }
        let living = view.voters.count { $0 == myself.voter || peers.isPresumedAlive($0) && !exited.contains($0) }
        return living < view.majority && living + exited.count >= view.majority ? exited : []
    }

    func sendToExitedVoters(_ message: ViewMessage, except voted: [StoreHolder] = [], into effects: inout [Effect]) {
        guard let view = record.view else { return }
        for voter in exitedVotersNeededForMajority where !voted.contains(voter) {
            effects.append(.deliverToExitedVoter(ExitedVoter(voter, of: view), message))
        }
    }

    // MARK: Registry claims

    /// Schedules or cancels the attempts to reserve the next view number in the registry, which lets one of two voters
    /// decide that view alone. The attempts run only while there is a view to decide and the other voter is
    /// unavailable.
    mutating func scheduleOrCancelTieBreakClaim(at now: Instant) {
        guard let view = record.view, view.tieMarker != nil, claimed != view.number &+ 1, mayPropose, isEstablished,
            let other = otherVoter, !peers.isPresumedAlive(other)
        else {
            claimAt = nil
            return
        }
        if claimAt == nil { claimAt = now }
    }

    mutating func requestTieBreakClaim(at now: Instant, into effects: inout [Effect]) {
        guard let view = record.view, let marker = view.tieMarker else { return }
        claimAt = now + settings.claimInterval
        effects.append(.claim(number: view.number &+ 1, marker: marker))
    }

    mutating func recordGrantedTieBreakClaim(viewNumber number: UInt64, at now: Instant) {
        guard let view = record.view, number == view.number &+ 1, view.tieMarker != nil, isEstablished else { return }
        claimed = number
        if mayDecideAlone { restartBallot(at: now) }
    }

    // MARK: Views forced by an operator

    mutating func forceView(_ view: View, at now: Instant, into effects: inout [Effect]) {
        guard let current = record.view else { return }
        do throws(ViewError) {
            guard view.isForced(after: current) else {
                throw .illegalChange("a forced recovery must skip ahead in configuration version numbers")
            }
            try view.validate(after: current)
        } catch {
            effects.append(.rejected(.invalidView(error), from: myself.id.name))
            return
        }
        announceDecidedView(view, into: &effects)
        adoptDecidedView(view, at: now)
    }
}
