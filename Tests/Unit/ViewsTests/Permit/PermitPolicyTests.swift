import ApusPrimitives
import ApusViews
import Testing

/// Tests which members a voter grants permits to. In view 5, a, b and c are voters, d is only a member, and a and b are
/// the primaries of L1 and L2.
@Suite struct PermitPolicyTests {
    private static let base = makeView(
        "abcd", voters: "abc", ledgers: [ledger(1, "a", "b"), ledger(2, "b", "ac", term: 3)], number: 5)

    private static func nextView(_ change: (inout View) -> Void) -> View {
        var view = base
        view.number = 6
        change(&view)
        return view
    }

    private static func makeRecord(_ view: View?, accepted: View? = nil) -> VoterRecord {
        let ballot = Ballot(round: 1, generation: Generation(1), name: name("c"))
        return VoterRecord(
            generation: Generation(1), view: view, promised: ballot,
            accepted: accepted.map { AcceptedView(ballot: ballot, view: $0) })
    }

    private static func verdict(_ requester: NodeID, in view: UInt64 = 5, _ record: VoterRecord) -> PermitVerdict {
        PermitPolicy.verdict(on: PermitRequest(requester: requester, view: view, number: 1), given: record)
    }

    struct Case: CustomTestStringConvertible, Sendable {
        let testDescription: String
        let accepted: View?
        /// The members from which permits must be withheld.
        let fenced: String

        init(_ title: String, fences fenced: String, _ change: ((inout View) -> Void)?) {
            testDescription = title
            accepted = change.map(PermitPolicyTests.nextView)
            self.fenced = fenced
        }
    }

    static let cases: [Case] = [
        Case("nothing accepted", fences: "", nil),
        Case("nothing changes", fences: "") { _ in },
        Case("a loses its ledger to b", fences: "a") {
            $0.ledgers[0] = ledger(1, "b", "a", term: 2, founder: "a")
        },
        Case("b gets a higher term for its own ledger", fences: "b") { $0.ledgers[1].term = Term(4) },
        Case("d leaves", fences: "d") { $0.members.removeLast() },
        Case("d restarts", fences: "d") { $0.members[3] = member("d", generation: 2) },
        Case("secondaries change", fences: "") { $0.ledgers[0].secondaries = [] },
        Case("a ledger is deleted", fences: "") { $0.ledgers.removeLast() },
        Case("a ledger is added", fences: "") { $0.ledgers.append(ledger(3, "d")) },
        Case("a node joins", fences: "") { $0.members.append(member("e")) },
        Case("the voters change", fences: "abcd") { $0.voters = [member("a").voter] },
        Case("a voter has a different disk", fences: "abcd") { $0.voters[0].store = StoreID(9) },
        Case("a, its ledger and a voter are removed", fences: "abcd") {
            $0.members.removeFirst()
            $0.voters = [member("b").voter]
            $0.ledgers[0] = ledger(1, "b", term: 2, founder: "a")
        },
    ]

    @Test(arguments: cases) func voterWithholdsPermitsFromNodesThatItsAcceptedViewDeposes(_ item: Case) {
        for letter in "abcd" {
            let verdict = Self.verdict(member(String(letter)).id, Self.makeRecord(Self.base, accepted: item.accepted))
            #expect(verdict == (item.fenced.contains(letter) ? .withheld : .granted), "\(letter)")
        }
    }

    /// A ballot that was only promised may still fail, so it is no reason to stop a member.
    @Test func promiseAloneDoesNotWithholdPermits() {
        #expect(Self.makeRecord(Self.base).promised != nil)
        #expect(Self.verdict(member("a").id, Self.makeRecord(Self.base)) == .granted)
    }

    @Test func requesterWithAnOldViewIsReferredToTheNewerView() {
        let newer = Self.nextView { $0.ledgers[0] = ledger(1, "b", "a", term: 2, founder: "a") }
        for letter in "abcd" {
            #expect(Self.verdict(member(String(letter)).id, in: 5, Self.makeRecord(newer)) == .outdated(newest: 6))
            #expect(Self.verdict(member(String(letter)).id, in: 6, Self.makeRecord(newer)) == .granted)
        }
    }

    /// Once a view is decided, that view determines who gets a permit, even if the voter had accepted a different view.
    @Test func failedBallotWithholdsPermitsOnlyUntilAViewIsDecided() {
        let accepted = Self.nextView { $0.members.removeLast() }
        let decided = Self.nextView { $0.ledgers[0].secondaries = [] }
        #expect(Self.verdict(member("d").id, Self.makeRecord(Self.base, accepted: accepted)) == .withheld)
        #expect(Self.verdict(member("d").id, in: 6, Self.makeRecord(decided)) == .granted)
        #expect(Self.verdict(member("d").id, in: 6, Self.makeRecord(accepted)) == .withheld)
    }

    @Test func permitsAreWithheldFromNonMembersAndOtherGenerations() {
        #expect(Self.verdict(member("e").id, Self.makeRecord(Self.base)) == .withheld)
        #expect(Self.verdict(member("a", generation: 2).id, Self.makeRecord(Self.base)) == .withheld)
        #expect(Self.verdict(member("a", generation: 0).id, Self.makeRecord(Self.base)) == .withheld)
    }

    /// A lagging voter cannot have accepted a view that follows the requester's view.
    @Test func voterWithAnOlderViewGrantsThePermit() {
        let accepted = Self.nextView { $0.members.removeLast() }
        for record in [
            Self.makeRecord(nil), Self.makeRecord(Self.base), Self.makeRecord(Self.base, accepted: accepted),
        ] {
            #expect(Self.verdict(member("d").id, in: 6, record) == .granted)
            #expect(Self.verdict(member("e").id, in: 7, record) == .granted)
        }
    }

    /// The reply uses the in-memory voter record, so a vote takes effect before it is on disk.
    @Test func permitReplyReflectsVotesThatAreNotYetDurable() {
        let deposing = Self.nextView { $0.ledgers[0] = ledger(1, "b", "a", term: 2, founder: "a") }
        var agreement = ViewAgreement(
            myself: member("b"), record: VoterRecord(generation: Generation(1), view: Self.base), seed: 1)
        let request = PermitRequest(requester: member("a").id, view: 5, number: 7)
        let before = agreement.permitReply(to: request)
        #expect(before == PermitReply(number: 7, disk: member("b").profile.disk, verdict: .granted))
        let proposer = member("c")
        let sender = ViewMessage.Sender(
            id: proposer.id, disk: proposer.profile.disk, address: proposer.profile.peer)
        let ballot = Ballot(round: 1, generation: Generation(1), name: name("c"))
        var effects: [ViewAgreement.Effect] = []
        agreement.handle(
            .received(
                ViewMessage(cluster: Self.base.cluster, sender: sender, number: 6, body: .propose(ballot, deposing))),
            at: .zero, into: &effects)
        #expect(agreement.permitReply(to: request).verdict == .withheld)
        // The permit is also withheld after a restart from the persisted record.
        let restarted = ViewAgreement(
            myself: member("b", generation: 2), record: agreement.record, seed: 1)
        #expect(restarted.permitReply(to: request).verdict == .withheld)
    }
}
