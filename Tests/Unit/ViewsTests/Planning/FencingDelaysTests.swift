import ApusPrimitives
import ApusViews
import Testing

/// Tests how long ledgers and leases stay fenced while another process may still start their tasks.
@Suite struct FencingDelaysTests {
    private static let fencingDelay = Limits.fencingDelay
    private static let firstLedger = LedgerID(1)

    private static func instant(_ milliseconds: Int64) -> Instant { Instant(nanoseconds: milliseconds * 1_000_000) }

    /// Returns a view in which L1 has the given primary and term, and all other nodes are its secondaries.
    private static func viewWithPrimary(
        _ number: UInt64, _ members: String, _ primary: String, term: UInt64, exits: [NodeID] = [],
        _ change: (inout View) -> Void = { _ in }
    ) -> View {
        let secondaries = "abcd".filter { String($0) != primary }
        var view = makeView(
            members, voters: String(members.prefix(1)),
            ledgers: [ledger(1, primary, secondaries, term: term, founder: "a")],
            number: number)
        view.exits = exits
        change(&view)
        return view
    }

    private static let initialView = viewWithPrimary(5, "abcd", "a", term: 1)

    /// Returns the state of a node that started long ago, so that no fencing delay is active.
    private static func makeDelays(after view: View = initialView) -> FencingDelays {
        FencingDelays(known: view, at: instant(-1_000_000))
    }

    private static func isNeverStopped(_ process: NodeID) -> Bool { false }

    @Test func delayStartsWhenTheDeposingViewIsInstalled() {
        var delays = Self.makeDelays()
        delays.install(
            Self.viewWithPrimary(6, "bcd", "b", term: 2), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)
        // Later views that keep the ledger's primary and term do not extend the delay.
        delays.install(
            Self.viewWithPrimary(7, "bc", "b", term: 2), at: Self.instant(500),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)
        delays.install(
            Self.viewWithPrimary(8, "b", "b", term: 2), at: Self.instant(100) + Self.fencingDelay,
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == nil)
    }

    /// A primary that is removed while alive can start tasks for the same time, whether or not it has a successor.
    @Test func delayStartsAtThePrimarysRemovalNotAtFailover() {
        var delays = Self.makeDelays()
        delays.install(
            Self.viewWithPrimary(6, "bcd", "a", term: 1), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)
        delays.install(
            Self.viewWithPrimary(7, "bcd", "b", term: 2), at: Self.instant(900),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)
    }

    @Test func ledgerInItsFirstTermIsNotFenced() {
        var delays = Self.makeDelays()
        let next = Self.viewWithPrimary(6, "abcd", "a", term: 1) { $0.ledgers.append(ledger(2, "b")) }
        delays.install(next, at: Self.instant(100), hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == nil)
        #expect(delays.fencingDelayEnd(of: LedgerID(2)) == nil)
        var fresh = FencingDelays(known: nil, at: .zero)
        fresh.install(next, at: Self.instant(100), hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(fresh.fencingDelayEnd(of: Self.firstLedger) == nil)
    }

    /// Covers three kinds of evidence: an exit recorded in the view, the caller's own knowledge, and a later generation
    /// on the same disk.
    @Test func delayIsSkippedIfTheOldPrimaryIsKnownToHaveStopped() {
        let a = member("a").id
        var proven = Self.makeDelays()
        proven.install(
            Self.viewWithPrimary(6, "bcd", "b", term: 2, exits: [a]), at: Self.instant(1),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(proven.fencingDelayEnd(of: Self.firstLedger) == nil)

        var known = Self.makeDelays()
        known.install(Self.viewWithPrimary(6, "abcd", "b", term: 2), at: Self.instant(1)) { $0 == a }
        #expect(known.fencingDelayEnd(of: Self.firstLedger) == nil)

        for (disk, isOver) in [(nil, true), (0x77, false)] as [(UInt64?, Bool)] {
            var restarted = Self.makeDelays()
            let next = Self.viewWithPrimary(6, "abcd", "b", term: 2) {
                $0.members[0] = member("a", generation: 2, disk: disk)
                $0.voters = [$0.members[0].voter]
            }
            restarted.install(next, at: Self.instant(1), hasStoppedStartingTasks: Self.isNeverStopped)
            #expect((restarted.fencingDelayEnd(of: Self.firstLedger) == nil) == isOver, "disk \(disk ?? 0)")
        }
    }

    /// Proof that the last primary has exited does not cover the primary before it. See `FenceFlaw.waitForLastOnly`.
    @Test func delayForAnEarlierPrimaryOutlastsLaterFailovers() {
        var delays = Self.makeDelays()
        delays.install(
            Self.viewWithPrimary(6, "bcd", "b", term: 2), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        delays.install(
            Self.viewWithPrimary(7, "cd", "c", term: 3, exits: [member("b").id]), at: Self.instant(400),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)
        delays.install(
            Self.viewWithPrimary(8, "d", "d", term: 4), at: Self.instant(700),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(700) + Self.fencingDelay)
    }

    /// Exit proof skips the delay only if this node observed the single failover that deposed the primary.
    @Test func failoverInAMissedViewIsFencedDespiteExitProof() {
        let b = member("b").id
        var delays = Self.makeDelays()
        // Views 6 and 7 were missed. In them, b took over the ledger and then lost it to c.
        delays.install(Self.viewWithPrimary(8, "cd", "c", term: 3, exits: [b]), at: Self.instant(100)) { _ in true }
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)

        // The term rose by only one, so there was no intermediate primary.
        var next = Self.makeDelays()
        next.install(Self.viewWithPrimary(8, "bcd", "b", term: 2), at: Self.instant(100)) { $0 == member("a").id }
        #expect(next.fencingDelayEnd(of: Self.firstLedger) == nil)

        // The intermediate primary has already left again.
        var gone = Self.makeDelays()
        gone.install(Self.viewWithPrimary(8, "cd", "b", term: 2), at: Self.instant(100)) { _ in true }
        #expect(gone.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)

        // L2 was both created and failed over in the missed views.
        var made = Self.makeDelays()
        let view = Self.viewWithPrimary(8, "abcd", "a", term: 1) {
            $0.ledgers += [ledger(2, "c", term: 2, founder: "b"), ledger(3, "d")]
        }
        made.install(view, at: Self.instant(100)) { _ in true }
        #expect(made.fencingDelayEnd(of: LedgerID(2)) == Self.instant(100) + Self.fencingDelay)
        #expect(made.fencingDelayEnd(of: LedgerID(3)) == nil)
    }

    @Test func samePrimaryInALaterTermIsNotFenced() {
        var delays = Self.makeDelays()
        delays.install(
            Self.viewWithPrimary(6, "abcd", "a", term: 2), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == nil)
    }

    @Test func staleViewIsIgnored() {
        var delays = Self.makeDelays()
        delays.install(
            Self.viewWithPrimary(5, "bcd", "b", term: 2), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == nil)
    }

    // MARK: Restart

    @Test func restartedProcessFencesLedgersPastTheirFirstTerm() {
        let old = Self.viewWithPrimary(5, "abcd", "a", term: 4)
        var delays = FencingDelays(known: old, at: Self.instant(10))
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(10) + Self.fencingDelay)
        // This node takes over its own ledger again. Its previous process has exited, but an earlier primary may still
        // be running.
        let next = Self.viewWithPrimary(6, "abcd", "a", term: 5) { $0.members[0] = member("a", generation: 2) }
        delays.install(next, at: Self.instant(700), hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(10) + Self.fencingDelay)

        var blank = FencingDelays(known: nil, at: Self.instant(10))
        blank.install(next, at: Self.instant(700), hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(blank.fencingDelayEnd(of: Self.firstLedger) == Self.instant(700) + Self.fencingDelay)
    }

    @Test func firstTermLedgerWithoutAPrimaryIsFencedAtStartup() {
        let delays = FencingDelays(known: Self.viewWithPrimary(5, "bcd", "a", term: 1), at: Self.instant(10))
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(10) + Self.fencingDelay)
        #expect(
            FencingDelays(known: Self.initialView, at: Self.instant(10)).fencingDelayEnd(of: Self.firstLedger) == nil)
    }

    // MARK: Late exit notifications

    @Test func stoppedProcessClearsOnlyItsOwnDelay() {
        let (a, b) = (member("a").id, member("b").id)
        var delays = Self.makeDelays()
        delays.install(
            Self.viewWithPrimary(6, "bcd", "b", term: 2), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        delays.install(
            Self.viewWithPrimary(7, "cd", "c", term: 3), at: Self.instant(400),
            hasStoppedStartingTasks: Self.isNeverStopped)
        let hasChanged = delays.clearDelaysIfAny(for: b, at: Self.instant(500))
        #expect(hasChanged)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(100) + Self.fencingDelay)
        let hasChangedAgain = delays.clearDelaysIfAny(for: b, at: Self.instant(500))
        #expect(!hasChangedAgain)
        let isLast = delays.clearDelaysIfAny(for: a, at: Self.instant(500))
        #expect(isLast)
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == nil)
    }

    /// The earlier primary is unknown, so no exit notification can end the delay.
    @Test func delayForAnUnknownPrimaryCannotBeCleared() {
        var delays = FencingDelays(known: Self.viewWithPrimary(5, "abcd", "a", term: 2), at: Self.instant(10))
        for letter in "abcd" { _ = delays.clearDelaysIfAny(for: member(String(letter)).id, at: Self.instant(20)) }
        #expect(delays.fencingDelayEnd(of: Self.firstLedger) == Self.instant(10) + Self.fencingDelay)
    }

    // MARK: Leases

    @Test func leasesOfRemovedMembersAreFenced() {
        let (b, c) = (member("b").id, member("c").id)
        var delays = Self.makeDelays()
        #expect(delays.fencingDelayEnd(forLeasesOf: b) == nil)
        delays.install(
            Self.viewWithPrimary(6, "ad", "a", term: 1, exits: [c]), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(forLeasesOf: b) == Self.instant(100) + Self.fencingDelay)
        #expect(delays.fencingDelayEnd(forLeasesOf: c) == Self.instant(100))
        #expect(delays.fencingDelayEnd(forLeasesOf: member("d").id) == nil)
        #expect(delays.fencingDelayEnd(forLeasesOfFormerMember: b.name) == Self.instant(100) + Self.fencingDelay)
        #expect(delays.fencingDelayEnd(forLeasesOfFormerMember: c.name) == Self.instant(100))
        #expect(
            delays.fencingDelayEnd(forLeasesOfFormerMember: member("d").id.name) < Self.instant(100),
            "the ledger never moved")
        _ = delays.clearDelaysIfAny(for: b, at: Self.instant(200))
        #expect(delays.fencingDelayEnd(forLeasesOf: b) == Self.instant(200))
        #expect(delays.fencingDelayEnd(forLeasesOfFormerMember: b.name) == Self.instant(200))
    }

    @Test func leasesOfUnknownNodesAreFencedFromStartupOrTheLastViewGap() {
        let unknownNode = member("x").id
        var delays = FencingDelays(known: Self.initialView, at: Self.instant(10))
        #expect(delays.fencingDelayEnd(forLeasesOf: unknownNode) == Self.instant(10) + Self.fencingDelay)
        delays.install(
            Self.viewWithPrimary(6, "abcd", "a", term: 1), at: Self.instant(100),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(forLeasesOf: unknownNode) == Self.instant(10) + Self.fencingDelay)
        // The unknown node may have joined and left in the missed view 7.
        delays.install(
            Self.viewWithPrimary(8, "abcd", "a", term: 1), at: Self.instant(300),
            hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(forLeasesOf: unknownNode) == Self.instant(300) + Self.fencingDelay)
    }

    @Test func leasesOfAMemberThatRejoinedAreNotFenced() {
        var delays = Self.makeDelays()
        let next = Self.viewWithPrimary(6, "abcd", "a", term: 1) { $0.members[1] = member("b", generation: 2) }
        delays.install(next, at: Self.instant(100), hasStoppedStartingTasks: Self.isNeverStopped)
        #expect(delays.fencingDelayEnd(forLeasesOf: member("b").id) == Self.instant(100))
    }

    /// The list of departed members is bounded. After it overflows, the leases of every non-member are fenced.
    @Test func leasesStayFencedWhenTheDepartureListOverflows() {
        var delays = Self.makeDelays()
        var number: UInt64 = 5
        for generation in 1...UInt64(Limits.departed + 2) {
            number += 1
            let view = Self.viewWithPrimary(number, "abcd", "a", term: 1) {
                $0.members[1] = member("b", generation: generation + 1, disk: generation)
            }
            delays.install(view, at: Self.instant(100), hasStoppedStartingTasks: Self.isNeverStopped)
        }
        for generation in [1, 500, UInt64(Limits.departed)] {
            let deadline = delays.fencingDelayEnd(forLeasesOf: member("b", generation: generation).id)
            #expect(deadline == Self.instant(100) + Self.fencingDelay)
        }
    }
}
