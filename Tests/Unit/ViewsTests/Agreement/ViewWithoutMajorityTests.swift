import ApusPrimitives
import ApusViews
import Testing

/// Tests deciding views without a majority. The node under test is a, which the view lists in generation 9.
@Suite struct ViewWithoutMajorityTests {
    private static func viewOfVoters(_ letters: String, mark: UInt64? = nil) -> View {
        var view = makeView(
            letters, voters: letters, ledgers: letters.enumerated().map { ledger(UInt32($0 + 1), "\($1)") })
        view.members[0] = member("a", generation: 9)
        view.tieMarker = mark
        return view
    }

    private static func viewRemoving(_ letters: String, _ view: View) -> View {
        Example.viewFollowing(view) { next in
            next.members.removeAll { letters.contains($0.id.name.rawValue) }
            next.voters.removeAll { letters.contains($0.name.rawValue) }
            next.tieMarker = nil
        }
    }

    private static func makePeer(
        _ letter: String, generation: UInt64 = 1, disk: UInt64? = nil, alive: Bool = false, proven: Bool = false
    ) -> ViewAgreement.Peer {
        let member = member(letter, generation: generation, disk: disk)
        return ViewAgreement.Peer(
            id: member.id, disk: member.profile.disk, address: member.profile.peer, isAlive: alive,
            hasLocalExitProof: proven)
    }

    /// Returns a harness for node a with the given view on disk.
    ///
    /// - Parameter isConfirmed: Whether a running majority has confirmed the node after its start.
    private func makeHarness(
        _ view: View, accepted: (Ballot, View)? = nil, isConfirmed: Bool = true, survives: Bool = true,
        generation: UInt64 = 9
    ) -> AgreementHarness {
        let record = VoterRecord(
            generation: Generation(generation), view: view, promised: accepted?.0,
            accepted: accepted.map { AcceptedView(ballot: $0.0, view: $0.1) })
        var harness = AgreementHarness(
            record, myself: member("a", generation: generation),
            settings: ViewAgreement.Settings(allowsLocalProof: survives))
        harness.handleAndPersist(.tick)
        for voter in view.voters where isConfirmed && voter.name != name("a") {
            let confirmation = ViewMessage.Body.current(requester: Generation(generation), isRunning: true)
            harness.handle(.received(message(voter.name.rawValue, view.number, confirmation)))
        }
        #expect(harness.machine.isConfirmed == isConfirmed)
        return harness
    }

    // MARK: Two voters, with a registry claim

    @Test func voterThatLosesItsPeerDecidesAloneAfterWinningTheClaim() {
        let view = Self.viewOfVoters("ab", mark: 77)
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b")]))
        let first = harness.handleAndPersist(.desired(Self.viewRemoving("b", view)))
        #expect(first.contains(.claim(number: 6, marker: 77)))
        #expect(!first.summary.contains("install"))
        #expect(!harness.machine.mayDecideAlone)
        let end = harness.handleAndPersist(.claimGranted(number: 6)).summary
        #expect(end.contains("b:prepare 2.a") && end.hasSuffix("b:decided 6 install 6"))
    }

    @Test func claimIsRetriedUntilThePeerReturns() throws {
        let view = Self.viewOfVoters("ab", mark: 77)
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b")]))
        harness.handleAndPersist(.desired(Self.viewRemoving("b", view)))
        let start = harness.now
        harness.now = start + .milliseconds(499)
        #expect(!harness.handleAndPersist(.tick).summary.contains("claim"))
        harness.now = start + .milliseconds(500)
        #expect(harness.handleAndPersist(.tick).summary.contains("claim 6"))
        harness.handle(.peers([Self.makePeer("b", alive: true)]))
        harness.now = start + .seconds(2)
        #expect(!harness.handleAndPersist(.tick).summary.contains("claim"), "another voter is available")
    }

    @Test func claimRequiresTwoVotersADeadPeerAMarkerAndADesiredView() {
        let view = Self.viewOfVoters("ab", mark: 77)
        var alive = makeHarness(view)
        alive.handle(.peers([Self.makePeer("b", alive: true)]))
        #expect(!alive.handleAndPersist(.desired(Self.viewRemoving("b", view))).summary.contains("claim"))
        var content = makeHarness(view)
        #expect(!content.handle(.peers([Self.makePeer("b")])).summary.contains("claim"), "no change is requested")
        var unmarked = makeHarness(Self.viewOfVoters("ab"))
        unmarked.handle(.peers([Self.makePeer("b")]))
        #expect(!unmarked.handleAndPersist(.desired(Self.viewRemoving("b", view))).summary.contains("claim"))
        var three = makeHarness(Self.viewOfVoters("abc"))
        three.handle(.peers([Self.makePeer("b"), Self.makePeer("c")]))
        #expect(
            !three.handleAndPersist(.desired(Self.viewRemoving("bc", Self.viewOfVoters("abc")))).summary.contains(
                "claim"))
    }

    @Test(arguments: [(false, UInt64(9)), (true, 10)])
    func restartedVoterUsesNeitherAClaimNorExitProof(isConfirmed: Bool, generation: UInt64) {
        for mark in [nil, UInt64(77)] {
            let view = Self.viewOfVoters("ab", mark: mark)
            var harness = makeHarness(view, isConfirmed: isConfirmed, generation: generation)
            harness.handle(.peers([Self.makePeer("b", proven: true)]))
            #expect(!harness.handleAndPersist(.desired(Self.viewRemoving("b", view))).summary.contains("claim"))
            #expect(!harness.handleAndPersist(.claimGranted(number: 6)).summary.contains("install"))
            #expect(!harness.machine.mayDecideAlone)
        }
    }

    @Test func claimForAnotherViewNumberIsIgnored() {
        let view = Self.viewOfVoters("ab", mark: 77)
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b")]))
        harness.handleAndPersist(.desired(Self.viewRemoving("b", view)))
        for number: UInt64 in [5, 7] {
            #expect(!harness.handleAndPersist(.claimGranted(number: number)).summary.contains("install"))
        }
        // A claim is also invalid once it has been used.
        harness.handleAndPersist(.claimGranted(number: 6))
        #expect(harness.machine.installed?.number == 6 && !harness.machine.mayDecideAlone)
    }

    @Test(arguments: [UInt64?.none, 77]) func loneVoterDecidesTheViewItAcceptedEarlier(mark: UInt64?) {
        let view = Self.viewOfVoters("ab", mark: mark)
        let other = Example.viewFollowing(view) { $0.settings.copies = 3 }
        var harness = makeHarness(view, accepted: (ballot(4, "b"), other))
        harness.handleAndPersist(.peers([Self.makePeer("b", proven: true)]))
        harness.handleAndPersist(.desired(Self.viewRemoving("b", view)))
        harness.handleAndPersist(.claimGranted(number: 6))
        #expect(harness.machine.installed == other)
    }

    /// The voter's own vote counts even while it is still being written to disk.
    @Test func loneVoterDecidesAnAcceptedViewThatIsNotYetDurable() {
        let view = Self.viewOfVoters("ab")
        let other = Example.viewFollowing(view) { $0.settings.copies = 3 }
        var harness = makeHarness(view)
        harness.handle(.received(message("b", 6, .propose(ballot(4, "b"), other))))
        harness.handle(.peers([Self.makePeer("b", proven: true)]))
        harness.handle(.desired(Self.viewRemoving("b", view)))
        harness.handleAndPersist(.persisted(ticket: harness.lastWriteTicket))
        harness.now += .seconds(1)
        harness.handleAndPersist(.tick)
        #expect(harness.machine.installed == other)
    }

    @Test func exitProofIsInsufficientIfTheViewHasAMarker() {
        let view = Self.viewOfVoters("ab", mark: 77)
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b", proven: true)]))
        #expect(!harness.handleAndPersist(.desired(Self.viewRemoving("b", view))).summary.contains("install"))
        #expect(!harness.machine.mayDecideAlone, "the other voter may have claimed the number before it died")
    }

    // MARK: Two voters, with exit proof

    @Test func exitProofIsSufficientIfTheViewHasNoMarker() {
        let view = Self.viewOfVoters("ab")
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b", proven: true)]))
        #expect(harness.machine.mayDecideAlone)
        #expect(
            harness.handleAndPersist(.desired(Self.viewRemoving("b", view))).summary.hasSuffix("b:decided 6 install 6"))
    }

    @Test func lateExitProofRestartsTheBallot() {
        let view = Self.viewOfVoters("ab")
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b")]))
        #expect(!harness.handleAndPersist(.desired(Self.viewRemoving("b", view))).summary.contains("install"))
        #expect(harness.handleAndPersist(.peers([Self.makePeer("b", proven: true)])).summary.hasSuffix("install 6"))
    }

    struct InsufficientProof: CustomTestStringConvertible {
        let title: String
        var peers: [ViewAgreement.Peer]
        var survives = true
        var received: ViewMessage?
        var testDescription: String { title }
    }

    static let insufficientProofs: [InsufficientProof] = [
        InsufficientProof(title: "declared dead without proof", peers: [makePeer("b")]),
        InsufficientProof(title: "requested to stop", peers: [makePeer("b", proven: true)], survives: false),
        InsufficientProof(title: "exit of an earlier generation", peers: [makePeer("b", generation: 0, proven: true)]),
        InsufficientProof(
            title: "exit of a node with a different disk", peers: [makePeer("b", generation: 2, disk: 1, proven: true)]),
        InsufficientProof(title: "alive again", peers: [makePeer("b", generation: 2, alive: true)]),
        InsufficientProof(
            title: "a later process has sent a message", peers: [makePeer("b", proven: true)],
            received: {
                var received = message("b", 5, .wantView)
                received.sender.id = member("b", generation: 2).id
                return received
            }()),
    ]

    @Test(arguments: insufficientProofs) func voterDoesNotDecideAloneWithoutUsableExitProof(example: InsufficientProof)
    {
        let view = Self.viewOfVoters("ab")
        var harness = makeHarness(view, survives: example.survives)
        if let received = example.received { harness.handle(.received(received)) }
        harness.handle(.peers(example.peers))
        #expect(!harness.handleAndPersist(.desired(Self.viewRemoving("b", view))).summary.contains("install"))
        harness.now += .seconds(5)
        #expect(!harness.handleAndPersist(.tick).summary.contains("install"))
    }

    @Test func exitProofStaysValidWhenThePeerReturnsWithAnotherDisk() {
        let view = Self.viewOfVoters("ab")
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b", proven: true)]))
        harness.handle(.peers([Self.makePeer("b", generation: 2, disk: 1, alive: true)]))
        #expect(harness.machine.mayDecideAlone)
    }

    // MARK: Three or more voters

    /// Applies the messages for exited voters to `records`, and passes on their replies, until none is left.
    private func castVotes(
        _ effects: [ViewAgreement.Effect], in records: inout [NodeName: VoterRecord],
        for harness: inout AgreementHarness
    ) {
        for case .deliverToExitedVoter(let exited, let message) in effects {
            guard var record = records[exited.voter.name] else { continue }
            let reply = exited.handle(message, updating: &record)
            records[exited.voter.name] = record
            if let reply { castVotes(harness.handleAndPersist(.received(reply)), in: &records, for: &harness) }
        }
    }

    /// Lets a, the survivor of three voters, propose a view without b and c, whose directories hold `records`.
    private func installedView(ofSurvivorGiven records: inout [NodeName: VoterRecord]) -> View? {
        let view = Self.viewOfVoters("abc")
        var harness = makeHarness(view)
        harness.handle(.peers([Self.makePeer("b", proven: true), Self.makePeer("c", proven: true)]))
        castVotes(harness.handleAndPersist(.desired(Self.viewRemoving("bc", view))), in: &records, for: &harness)
        return harness.machine.installed
    }

    private static let storedRecord = VoterRecord(generation: Generation(1), view: viewOfVoters("abc"))

    @Test func survivorOfThreeLeavesItsViewInTheDirectoriesOfTheExitedVoters() {
        var records = [name("b"): Self.storedRecord, name("c"): Self.storedRecord]
        let next = Self.viewRemoving("bc", Self.viewOfVoters("abc"))
        #expect(installedView(ofSurvivorGiven: &records) == next)
        #expect(records.values.allSatisfy { $0.view == next })
    }

    @Test func survivorLearnsWhatTheExitedVotersHadAcceptedOrDecided() {
        let theirs = Self.viewRemoving("a", Self.viewOfVoters("abc"))
        var accepting = Self.storedRecord
        (accepting.promised, accepting.accepted) = (ballot(0, "b"), AcceptedView(ballot: ballot(0, "b"), view: theirs))
        for record in [accepting, VoterRecord(generation: Generation(1), view: theirs)] {
            var records = [name("b"): record, name("c"): record]
            #expect(installedView(ofSurvivorGiven: &records) == theirs)
        }
    }

    @Test func survivorDecidesNothingIfTheDirectoriesAreLockedOrOutdated() {
        let outdated = VoterRecord(generation: Generation(0), view: Self.viewOfVoters("abc"))
        for var records in [[:], [name("b"): outdated, name("c"): outdated]] {
            #expect(installedView(ofSurvivorGiven: &records) == Self.viewOfVoters("abc"))
        }
    }

    @Test func votesAreCastOnlyByAConfirmedSurvivorThatNeedsThemForAMajority() {
        let view = Self.viewOfVoters("abc")
        let (exited, silent) = (Self.makePeer("c", proven: true), Self.makePeer("b"))
        let cases: [(peers: [ViewAgreement.Peer], isConfirmed: Bool, survives: Bool, casts: Bool)] = [
            ([silent, exited], true, true, true), ([silent, exited], false, true, false),
            ([silent, exited], true, false, false), ([silent, Self.makePeer("c")], true, true, false),
            ([Self.makePeer("b", alive: true), exited], true, true, false),
        ]
        for (index, example) in cases.enumerated() {
            var harness = makeHarness(view, isConfirmed: example.isConfirmed, survives: example.survives)
            harness.handle(.peers(example.peers))
            let effects = harness.handleAndPersist(.desired(Self.viewRemoving("c", view)))
            #expect(effects.summary.contains("c:directory") == example.casts, "case \(index)")
        }
    }

    @Test func promiseWithAnIllegalAcceptedViewIsNotCounted() {
        let view = Self.viewOfVoters("abc")
        var harness = makeHarness(view)
        harness.handleAndPersist(.desired(Self.viewRemoving("c", view)))
        let illegal = Example.viewFollowing(view) { $0.ledgers[0].primary = member("b").replica }
        let accepted = AcceptedView(ballot: ballot(0, "b"), view: illegal)
        #expect(harness.receive("b", 6, .promise(ballot(1, "a"), accepted: accepted)).summary == "b invalid")
    }

    // MARK: Operator recovery

    @Test(arguments: ["a", "d"]) func operatorCanForceAViewOnAnyMember(letter: String) throws {
        let view = makeView("abcd", voters: "abc", ledgers: [ledger(1, "a", "d"), ledger(2, "b")])
        var harness = AgreementHarness(
            VoterRecord(generation: Generation(8), view: view), myself: member(letter, generation: 9))
        harness.handleAndPersist(.tick)
        let observed = Observations(nodes: [
            observedNode(member("a", generation: 9)), observedNode(member("d", generation: 9)),
        ])
        let forced = try #require(ViewPlanner.recoveryView(after: view, given: observed, randomSalt: 1))
        let end = harness.handleAndPersist(.force(forced)).summary
        #expect(end.contains("decided \(forced.number)") && end.hasSuffix("install \(forced.number) confirmed"))
        #expect(harness.machine.installed == forced)
    }

    @Test func invalidViewForcedByAnOperatorIsRejected() throws {
        let view = Self.viewOfVoters("abc")
        var harness = makeHarness(view)
        #expect(harness.handleAndPersist(.force(Self.viewRemoving("bc", view))).summary == "a invalid")
        let observed = Observations(nodes: [observedNode(member("a", generation: 9))])
        var forced = try #require(ViewPlanner.recoveryView(after: view, given: observed, randomSalt: 1))
        forced.ledgers[0].term = Term(2)
        #expect(harness.handleAndPersist(.force(forced)).summary == "a invalid")
        #expect(harness.machine.installed == view)
    }
}
