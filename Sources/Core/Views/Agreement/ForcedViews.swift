public import ApusPrimitives

// A forced view is a view that an operator installs without a vote, declaring that the missing nodes will not return.
// A view that Apus 1.3 stored may also have been forced by a minority with proof that the other voters had exited.
//
// The missing voters may have decided views before they stopped, or may decide more if they return without learning of
// the forced view. To avoid conflicts with those views, a forced view raises the view number and every ledger's term by
// a *jump*, and leaves a gap in the ledger IDs. The jump is at least `Limits.forcedJump`, which exceeds the number of
// views between two failures. The jump also has a random part, and stays below twice that limit, so that two partitions
// force different numbers. When the nodes reconnect, all of them install the higher view. Its higher terms stop the
// other side's primaries, and the new primaries then merge the other side's entries into their ledgers.
//
// The forced view prevails only over nodes without a majority. A majority that has kept running *outbids* it: its
// voters decide, by Paxos, a view with an even higher number (see `ViewDriver+Override.swift`).

extension Limits {
    /// The minimum amount by which a forced view (one decided without a majority) raises the view number and every
    /// ledger's term. The actual amount is less than twice this value.
    public static let forcedJump: UInt64 = 2 * minimumForcedLead
    /// The minimum number of ledger IDs that a forced view (one decided without a majority) skips. The unreachable
    /// voters may already have assigned those IDs in views that the other nodes never saw.
    public static let forcedLedgerJump: UInt32 = 1024
    /// How long a starting voter waits for the remaining voters of its last view, once it has reached a majority of
    /// them.
    public static let coldStartTimeout = Duration.seconds(30)
}

extension View {
    /// Returns whether this view's number is far enough above `previousView`'s number to mark it as a forced view, one
    /// decided without a majority.
    public func isForced(after previousView: View) -> Bool {
        let jump = number.subtractingReportingOverflow(previousView.number)
        return !jump.overflow && (Limits.forcedJump..<2 * Limits.forcedJump).contains(jump.partialValue)
    }
}

/// The amounts by which a forced view raises the view number, the terms and the ledger IDs.
struct ForcedJump {
    /// The amount added to the view number and to every term.
    let jump: UInt64
    /// The amount added to the next ledger ID.
    let ledgerJump: UInt32
    /// Whether an operator declared that the missing nodes will not return.
    let isFinal: Bool

    /// Creates the jump that lets a majority override the forced view with number `number`, which other nodes decided
    /// without that majority.
    init(above number: UInt64, after view: View) {
        // Aim somewhat above the forced view's number. The new number must exceed any view that the nodes with the
        // forced view decide in the meantime, but stay close enough for those nodes to accept it.
        let missing = number.subtractingReportingOverflow(view.number).partialValue &+ Limits.minimumForcedLead / 2
        jump = min(max(missing, Limits.forcedJump), 2 * Limits.forcedJump - 1)
        // Skip more ledger IDs than any forced view can skip, because this node does not know how many the overridden
        // view skipped.
        ledgerJump = Limits.forcedLedgerJump * 1025
        isFinal = false
    }

    /// Creates the jump of an operator's recovery.
    init(salt: UInt64) {
        // Keep the random part of the jump small, so that a majority can still override this forced view with a higher
        // view number.
        jump = Limits.forcedJump + salt % Limits.minimumForcedLead
        ledgerJump = Limits.forcedLedgerJump * UInt32(1 + salt % 1024)
        isFinal = true
    }
}

extension ViewPlanner {
    /// Plans a view that overrides a forced view, one that a minority of the nodes decided on its own. `number` is the
    /// forced view's number. Returns nil if no voter remains.
    public static func viewOverridingForcedView(number: UInt64, after view: View, given observed: Observations) -> View?
    {
        planView(after: view, given: observed, forcedJump: ForcedJump(above: number, after: view))
    }

    /// Plans the view that an operator forces, which contains only the living members. A ledger is recorded as lost
    /// (`losses`) if none of those members is one of its replicas.
    ///
    /// - Returns: Nil if no member is alive.
    public static func recoveryView(after view: View, given observed: Observations, randomSalt: UInt64) -> View? {
        planView(
            after: view, given: observationsMarkingMissingMembersGone(of: view, in: observed),
            forcedJump: ForcedJump(salt: randomSalt))
    }

    static func observationsMarkingMissingMembersGone(of view: View, in observed: Observations) -> Observations {
        var observed = observed
        let alive = Set(observed.nodes.filter { $0.condition == .alive }.map(\.id.name))
        observed.nodes.removeAll { !alive.contains($0.id.name) }
        for member in view.members where !alive.contains(member.id.name) {
            observed.nodes.append(ObservedNode(id: member.id, profile: member.profile, condition: .gone))
        }
        return observed
    }

    /// Returns whether the voter is alive and still has the disk that the view lists for it.
    static func isVoterAlive(_ voter: StoreHolder, in observed: Observations) -> Bool {
        observed.nodes.contains {
            $0.id.name == voter.name && $0.profile.disk == voter.store && $0.condition == .alive
        }
    }
}
