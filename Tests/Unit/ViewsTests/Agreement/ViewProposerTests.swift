import ApusPrimitives
import ApusViews
import Testing

/// Tests the Paxos proposer. By default, the node under test is a, and the voters are a, b and c.
@Suite struct ViewProposerTests {
    private func makeHarness(_ record: VoterRecord = Example.record(), as letter: String = "a", dead: String = "")
        -> AgreementHarness
    {
        var harness = AgreementHarness(record, myself: member(letter, generation: 9))
        harness.confirmAfterRestart()
        let peers = "abcd".filter { String($0) != letter }.map { other in
            ViewAgreement.Peer(
                id: member(String(other)).id, disk: member(String(other)).profile.disk,
                address: Address(host: "new-\(other)", port: 1), isAlive: !dead.contains(other))
        }
        harness.handle(.peers(peers))
        return harness
    }

    @Test func ballotRunsToADecision() {
        var harness = makeHarness()
        #expect(harness.handleAndPersist(.desired(Example.next)).summary == "b:prepare 1.a c:prepare 1.a")
        #expect(
            harness.receive("b", 6, .promise(ballot(1, "a"), accepted: nil)).summary == "b:propose 1.a c:propose 1.a")
        // The proposer's own vote is durable, so one more vote decides the view, which is announced to all members.
        let end = harness.receive("c", 6, .accepted(ballot(1, "a")))
        #expect(end.summary == "b:decided 6 c:decided 6 d:decided 6 install 6")
        #expect(harness.machine.installed == Example.next)
        #expect(harness.machine.record == VoterRecord(generation: Generation(9), view: Example.next))
    }

    @Test func messagesAreSentToTheAddressesFromGossip() {
        var harness = makeHarness()
        let addresses = harness.handle(.desired(Example.next)).compactMap { effect -> String? in
            if case .send(_, _, let address) = effect { address.host } else { nil }
        }
        #expect(addresses == ["new-b", "new-c"])
    }

    @Test func duplicatePromisesFromOneVoterCountOnce() {
        var harness = makeHarness()
        harness.handle(.desired(Example.next))  // Its own promise is not durable yet.
        #expect(harness.handle(.received(message("b", 6, .promise(ballot(1, "a"), accepted: nil)))).summary == "")
        #expect(harness.handle(.received(message("b", 6, .promise(ballot(1, "a"), accepted: nil)))).summary == "")
        let wiped = message("c", 6, .promise(ballot(1, "a"), accepted: nil), disk: 1)
        #expect(harness.handle(.received(wiped)).summary == "")
        #expect(harness.handle(.received(message("d", 6, .promise(ballot(1, "a"), accepted: nil)))).summary == "")
        let last = message("c", 6, .promise(ballot(1, "a"), accepted: nil))
        #expect(harness.handle(.received(last)).summary == "b:propose 1.a c:propose 1.a")
    }

    @Test func duplicateAcceptancesFromOneVoterCountOnce() {
        var harness = makeHarness()
        harness.handleAndPersist(.desired(Example.next))
        // The proposer's own vote is not durable yet.
        harness.handle(.received(message("b", 6, .promise(ballot(1, "a"), accepted: nil))))
        #expect(harness.handle(.received(message("b", 6, .accepted(ballot(1, "a"))))).summary == "")
        #expect(harness.handle(.received(message("b", 6, .accepted(ballot(1, "a"))))).summary == "")
        #expect(harness.handle(.received(message("c", 6, .accepted(ballot(1, "a")), disk: 1))).summary == "")
        #expect(harness.handleAndPersist(.persisted(ticket: harness.lastWriteTicket)).summary.hasSuffix("install 6"))
    }

    @Test func acceptedViewOfTheHighestBallotIsProposed() {
        var harness = makeHarness(Example.record(promised: ballot(1, "b"), accepted: (ballot(1, "b"), Example.other)))
        harness.handleAndPersist(.desired(Example.next))
        harness.now += .milliseconds(250)  // Voting for b deferred its own proposal.
        harness.handleAndPersist(.tick)
        let third = Example.viewFollowing(Example.view) { $0.settings.copies = 3 }
        let promise = ViewMessage.Body.promise(
            ballot(2, "a"), accepted: AcceptedView(ballot: ballot(1, "c"), view: third))
        let proposals = harness.receive("c", 6, promise).compactMap { effect -> View? in
            if case .send(let message, _, _) = effect, case .propose(_, let view) = message.body { view } else { nil }
        }
        #expect(proposals == [third, third])
        #expect(harness.machine.record.accepted == AcceptedView(ballot: ballot(2, "a"), view: third))
    }

    @Test func latestDesiredViewIsProposed() {
        var harness = makeHarness()
        harness.handleAndPersist(.desired(Example.next))
        harness.handle(.desired(Example.other))
        _ = harness.receive("b", 6, .promise(ballot(1, "a"), accepted: nil))
        #expect(harness.machine.record.accepted?.view == Example.other)
    }

    @Test func desiredViewWithTheWrongNumberIsIgnored() {
        var harness = makeHarness()
        #expect(harness.handle(.desired(Example.view)).isEmpty)
        #expect(harness.handle(.desired(Example.viewFollowing(Example.next) { _ in })).isEmpty)
        #expect(harness.handle(.desired(nil)).isEmpty)
    }

    @Test(arguments: [("b", "", 50), ("c", "", 100), ("c", "a", 50), ("c", "ab", 0)])
    func lowestLivingVoterProposesFirst(letter: String, dead: String, delay: Int64) {
        var harness = makeHarness(as: letter, dead: dead)
        let start = harness.now
        let first = harness.handle(.desired(Example.next))
        #expect(first.summary.contains("prepare") == (delay == 0))
        guard delay > 0 else { return }
        #expect(harness.machine.nextDeadline == start + .milliseconds(delay))
        harness.now = start + .milliseconds(delay) - .nanoseconds(1)
        #expect(!harness.handle(.tick).summary.contains("prepare"))
        harness.now = start + .milliseconds(delay)
        #expect(harness.handle(.tick).summary.contains("prepare 1.\(letter)"))
    }

    @Test func stalledBallotIsSupersededAfterATimeout() {
        var harness = makeHarness(as: "c", dead: "b")
        harness.handle(.desired(Example.next))
        let start = harness.now
        _ = harness.receive("a", 6, .prepare(Ballot(round: 4, generation: Generation(1), name: name("a"))))
        harness.now = start + .milliseconds(299)
        #expect(!harness.handle(.tick).summary.contains("prepare"))
        harness.now = start + .milliseconds(300)
        #expect(harness.handle(.tick).summary.contains("prepare 5.c"))
    }

    @Test func acceptedButUndecidedViewIsProposedAgain() throws {
        var harness = makeHarness(as: "c")
        _ = harness.receive("b", 6, .propose(ballot(1, "b"), Example.next))
        harness.now = try #require(harness.machine.nextDeadline)
        harness.now += .seconds(1)
        #expect(harness.handle(.tick).summary.contains("prepare 2.c"))
    }

    @Test func restartedVoterProposesTheViewItHadAccepted() {
        var harness = AgreementHarness(
            Example.record(promised: ballot(1, "b"), accepted: (ballot(1, "b"), Example.next)))
        harness.handle(.tick)
        harness.now += .milliseconds(400)
        #expect(harness.handle(.tick).summary.contains("prepare 2.a"))
    }

    @Test func rejectedBallotIsRetriedWithBackoffAndAHigherRound() throws {
        var harness = makeHarness()
        harness.handleAndPersist(.desired(Example.next))
        _ = harness.receive("b", 6, .reject(ballot(1, "a"), promised: ballot(7, "b")))
        var pauses: [Duration] = []
        for _ in 0..<12 {
            let due = try #require(harness.machine.nextDeadline)
            pauses.append(due - harness.now)
            harness.now = due
            harness.handleAndPersist(.tick)
            harness.now = try #require(harness.machine.nextDeadline)  // No voter responds.
            harness.handleAndPersist(.tick)
        }
        #expect((.milliseconds(25)...Duration.milliseconds(50)).contains(pauses[0]))
        #expect(pauses[11] > .milliseconds(450) && pauses.allSatisfy { $0 <= .seconds(2) })
        #expect(harness.machine.record.promised?.round ?? 0 >= 8)
    }

    @Test func rejectionOfAnOlderBallotIsIgnored() {
        var harness = makeHarness()
        harness.handleAndPersist(.desired(Example.next))
        _ = harness.receive("b", 6, .reject(ballot(0, "a"), promised: ballot(7, "b")))
        #expect(
            harness.receive("b", 6, .promise(ballot(1, "a"), accepted: nil)).summary == "b:propose 1.a c:propose 1.a")
    }

    @Test func roundsNeverOverflow() {
        var harness = makeHarness()
        _ = harness.receive("b", 6, .prepare(ballot(.max, "b")))
        harness.handle(.desired(Example.next))
        harness.now += .seconds(5)
        #expect(!harness.handle(.tick).summary.contains("prepare"))
    }
}
