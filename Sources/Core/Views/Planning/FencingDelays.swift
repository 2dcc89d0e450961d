public import ApusPrimitives

/// Tracks the fencing delays, during which this node must not start tasks that another process may still start (rule
/// R3). A whole ledger is delayed while a former primary may still start its tasks. A single task is delayed while a
/// removed member that held its lease may still start it.
///
/// A process is **deposed** from a ledger by the first view that raises the ledger's term or does not list the process.
/// This node tracks the delays of all ledgers, whatever their primary, because it may become the primary later. Below,
/// F is `Limits.permitLifetime`, and 1.02 F is `Limits.fencingDelay`.
///
/// | Event | Delay |
/// | --- | --- |
/// | a view deposes a process | its ledger, for 1.02 F from when *this node installed* the view, in addition to earlier delays |
/// | a view raises a term by more than one, or newly lists a ledger that is past its first term | the ledger, for 1.02 F, because an unknown primary served it in between |
/// | this process starts | every ledger that is past its first term or has no primary, for 1.02 F, because delays are not persisted |
/// | a member leaves the view | its leases, for 1.02 F |
/// | a process is known to have stopped starting tasks (see below) | none because of that process |
/// | a ledger is in its first term, or a member holds the lease | none |
///
/// **Why the delay is long enough.** Suppose that the view that deposed P was decided at time D. Every successful
/// permit request from P was sent before D (`PermitPolicy`), so P starts nothing after D + F on its own clock. This
/// node installed that view or a later view at time I >= D, and I + 1.02 F on this node's clock is not before D + F on
/// P's clock. The views that deposed earlier primaries were decided before D. Counting from the voters' last grant to P
/// would require sending times in messages. Counting from I adds at most the time between that grant and I, which is
/// the time taken to detect P's failure.
///
/// **A process has stopped starting tasks**, and needs no delay, in these cases:
/// - The process has provably exited, according to the view (`View.exits`) or the caller.
/// - The process has announced that it is draining, which the caller reports. Before the announcement, the process
///   permanently stops starting tasks and returns its unstarted leases. A handover from a living primary is therefore
///   fast, even if that primary has not installed the view. Its running attempts continue, as after any failover.
/// - The process is an earlier generation of a member with the same disk. The data directory is locked, so the process
///   has exited, or it gave up all of its ledgers before it announced its new generation.
/// - For one ledger only: the process is still a member, and confirms that it has installed the view that deposed it.
///
/// Only the delay for that process is lifted, because an earlier primary may still hold a permit. The exception is a
/// confirmation which states that all earlier delays have ended.
public struct FencingDelays: Sendable {
    private struct Wait: Sendable {
        /// The replaced process that may still start tasks during this wait. Nil if the process is unknown.
        var process: NodeID?
        var until: Instant
    }

    private var view: View?
    private var waits: [LedgerID: [Wait]] = [:]  // Bound: one entry per ledger of the view.
    /// The waits for recently removed members. A task that was leased to such a member must not start elsewhere until
    /// the wait ends.
    private var departed: [Wait] = []
    /// The time until which a task must not start if its lease was held by a node that this process never saw leave.
    /// Such a node left before this process started, or during views that this node skipped.
    private var unknownHoldersUntil = Instant.zero

    /// Creates the delays for a process that has just started.
    ///
    /// - Parameters:
    ///   - view: The view that was on disk when this process started, or nil if there was none.
    ///   - start: The time at which this process started.
    public init(known view: View?, at start: Instant) {
        if let view { applyInitialDelays(with: view, until: start + Limits.fencingDelay) }
    }

    private mutating func applyInitialDelays(with view: View, until: Instant) {
        unknownHoldersUntil = until
        for ledger in view.ledgers where ledger.term > .first || view.primaryProcess(of: ledger) == nil {
            waits[ledger.id] = [Wait(process: nil, until: until)]
        }
        self.view = view
    }

    /// Updates the delays for a view that this node installs.
    ///
    /// - Parameter hasStoppedStartingTasks: Returns whether a process has certainly stopped starting tasks. The
    ///   processes in `View.exits` count as stopped in any case.
    public mutating func install(_ nextView: View, at now: Instant, hasStoppedStartingTasks: (NodeID) -> Bool) {
        let until = now + Limits.fencingDelay
        guard let previous = view else { return applyInitialDelays(with: nextView, until: until) }
        guard nextView.number > previous.number else { return }
        view = nextView
        if nextView.number > previous.number &+ 1 { unknownHoldersUntil = until }

        let before = Self.membersByName(in: previous)
        let after = Self.membersByName(in: nextView)
        func fencingDelayEnd(for member: Member) -> Instant {
            if nextView.exits.contains(member.id) || hasStoppedStartingTasks(member.id) { return now }
            guard let successor = after[member.id.name] else { return until }
            let isSucceeded = successor.id.generation > member.id.generation && successor.voter == member.voter
            return isSucceeded ? now : until
        }

        departed.removeAll { $0.until <= now }
        for member in previous.members where after[member.id.name]?.id != member.id {
            departed.append(Wait(process: member.id, until: fencingDelayEnd(for: member)))
        }
        if departed.count > Limits.departed {
            unknownHoldersUntil = until
            departed.removeAll()
        }

        let old = waits
        waits = [:]
        for ledger in nextView.ledgers {
            var ledgerWaits = old[ledger.id, default: []].filter { $0.until > now }
            let server = after[ledger.primary.name].flatMap { $0.replica == ledger.primary ? $0 : nil }
            if let was = previous.ledger(ledger.id) {
                if let served = before[was.primary.name], served.replica == was.primary, server?.id != served.id {
                    ledgerWaits.append(Wait(process: served.id, until: fencingDelayEnd(for: served)))
                }
                let isUnseen = ledger.term > was.term.next || ledger.term > was.term && server == nil
                if isUnseen { ledgerWaits.append(Wait(process: nil, until: until)) }
            } else if ledger.term > .first || server == nil {
                ledgerWaits.append(Wait(process: nil, until: until))
            }
            ledgerWaits.removeAll { $0.until <= now }
            if !ledgerWaits.isEmpty { waits[ledger.id] = ledgerWaits }
        }
    }

    private static func membersByName(in view: View) -> [NodeName: Member] {
        Dictionary(view.members.map { ($0.id.name, $0) }, uniquingKeysWith: { first, _ in first })
    }

    /// Lifts the delays caused by a replaced process that is now known to have stopped starting tasks.
    ///
    /// - Returns: Whether any delay was lifted.
    public mutating func clearDelaysIfAny(for process: NodeID, at now: Instant) -> Bool {
        var hasChanged = false
        for index in departed.indices where departed[index].process == process && departed[index].until > now {
            departed[index].until = now
            hasChanged = true
        }
        for id in waits.keys.indexSorted() {
            let remaining = waits[id, default: []].filter { $0.process != process }
            guard remaining.count < waits[id, default: []].count else { continue }
            waits[id] = remaining.isEmpty ? nil : remaining
            hasChanged = true
        }
        return hasChanged
    }

    /// Returns the members for which the ledger is delayed.
    public func deposedMembers(of ledger: LedgerID) -> [NodeID] {
        waits[ledger, default: []].compactMap(\.process).filter { view?.member($0) != nil }
    }

    /// Lifts a ledger's delay for a former primary that has installed a view in which the ledger has the given term.
    ///
    /// - Parameter isOnlyCause: Whether that process reports that no other process delays the ledger. It knows all
    ///   primaries before itself, which a node that has just started does not.
    public mutating func clearDelay(
        of ledger: LedgerID, inTerm term: Term, for process: NodeID, isOnlyCause: Bool = false
    ) {
        guard view?.ledger(ledger)?.term == term else { return }
        waits[ledger]?.removeAll { $0.process == process || isOnlyCause }
    }

    /// Returns the ledgers whose tasks a process other than `process` may still start.
    public func ledgersDelayed(byOthersThan process: NodeID, at now: Instant) -> [LedgerID] {
        waits.filter { $0.value.contains { $0.process != process && $0.until > now } }.keys.indexSorted()
    }

    /// Returns the time before which this node must not start the ledger's tasks, which may be in the past. Returns nil
    /// if the ledger has no delay.
    public func fencingDelayEnd(of ledger: LedgerID) -> Instant? { waits[ledger]?.map(\.until).max() }

    /// Returns the time before which tasks leased to a removed process must not start. Returns nil if `holder` is a
    /// member.
    public func fencingDelayEnd(forLeasesOf holder: NodeID) -> Instant? {
        guard view?.member(holder) == nil else { return nil }
        return departed.last { $0.process == holder }?.until ?? unknownHoldersUntil
    }

    /// Returns the time before which a task must not start if it was leased to a former process of node `name` that is
    /// no longer a member.
    public func fencingDelayEnd(forLeasesOfFormerMember name: NodeName) -> Instant {
        departed.lazy.filter { $0.process?.name == name }.map(\.until).reduce(unknownHoldersUntil, max)
    }
}

extension View {
    /// Returns the process that is the ledger's primary, or nil if the primary is not a member or no longer has the
    /// store that holds the ledger.
    func primaryProcess(of ledger: LedgerAssignment) -> NodeID? {
        member(ledger.primary.name).flatMap { $0.replica == ledger.primary ? $0.id : nil }
    }
}

extension Limits {
    /// The maximum number of removed members for which a node tracks individually how long their leased tasks must wait
    /// before restarting.
    public static let departed = 1024
}
