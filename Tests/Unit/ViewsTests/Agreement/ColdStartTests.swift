import ApusPrimitives
import ApusViews
import Testing

/// Tests a voter that starts with a view on disk. The node under test is a, and the voters are a, b and c.
@Suite struct ColdStartTests {
    private func makeHarness() -> AgreementHarness {
        var harness = AgreementHarness(Example.record())
        harness.handleAndPersist(.tick)
        return harness
    }

    private func confirmationEvent(_ letter: String, isRunning: Bool) -> ViewAgreement.Event {
        .received(message(letter, 5, .current(requester: Generation(9), isRunning: isRunning)))
    }

    private func makePeer(_ letter: String, disk: UInt64? = nil) -> ViewAgreement.Peer {
        let member = member(letter, generation: 2, disk: disk)
        return ViewAgreement.Peer(
            id: member.id, disk: member.profile.disk, address: member.profile.peer, isAlive: true)
    }

    @Test func coldStartWaitIsSkippedIfAnotherVoterIsRunning() {
        var harness = makeHarness()
        #expect(harness.handle(confirmationEvent("b", isRunning: true)).summary == "confirmed")
        #expect(harness.machine.coldStartUntil == nil)
        #expect(harness.handleAndPersist(.desired(Example.next)).summary.contains("prepare"))
    }

    @Test func proposalsWaitForMissingVotersUntilTheColdStartTimeout() throws {
        var harness = makeHarness()
        #expect(harness.handle(confirmationEvent("b", isRunning: false)).summary == "confirmed")
        let end = try #require(harness.machine.coldStartUntil)
        #expect(end == harness.now + .seconds(30) && harness.machine.isConfirmed)
        #expect(!harness.handleAndPersist(.desired(Example.next)).summary.contains("prepare"))
        harness.now = end - .nanoseconds(1)
        #expect(!harness.handleAndPersist(.tick).summary.contains("prepare"))
        #expect(harness.machine.nextDeadline == end)
        harness.now = end
        #expect(harness.handleAndPersist(.tick).summary.hasPrefix("warm b:prepare"))
    }

    @Test func coldStartEndsWhenAllVotersArePresent() {
        var harness = makeHarness()
        harness.handle(confirmationEvent("b", isRunning: false))
        #expect(harness.handle(.peers([makePeer("b")])).summary == "")
        // A voter that lost its disk also counts as present, because waiting cannot restore the disk.
        #expect(harness.handle(.peers([makePeer("b"), makePeer("c", disk: 1)])).summary == "warm")
    }

    @Test func lateResponseFromARunningVoterEndsTheColdStart() {
        var harness = makeHarness()
        harness.handle(confirmationEvent("b", isRunning: false))
        #expect(harness.handle(confirmationEvent("c", isRunning: true)).summary == "warm")
    }

    @Test func viewThatListsTheProcessEndsTheColdStart() {
        var harness = makeHarness()
        harness.handle(confirmationEvent("b", isRunning: false))
        let listing = Example.viewFollowing(Example.view) {
            $0.members[0].id = member("a", generation: 9).id
            $0.ledgers[0].term = Term(2)
        }
        #expect(harness.receive("b", 6, .decided(listing)).summary.hasSuffix("install 6 warm"))
    }

    @Test func voterInColdStartVotesButReportsNotRunning() {
        var harness = makeHarness()
        harness.handle(confirmationEvent("b", isRunning: false))
        #expect(harness.receive("b", 6, .prepare(ballot(1, "b"))).summary == "b:promise 1.b")
        func reportsRunning() -> Bool? {
            for case .send(let message, _, _) in harness.handle(.received(message("c", 5, .wantView))) {
                if case .current(_, let isRunning) = message.body { return isRunning }
            }
            return nil
        }
        #expect(reportsRunning() == false)
        harness.handle(.peers([makePeer("b"), makePeer("c")]))
        #expect(reportsRunning() == true)
    }

    @Test func acceptedViewIsProposedAgainEvenDuringAColdStart() {
        var harness = AgreementHarness(
            Example.record(promised: ballot(1, "b"), accepted: (ballot(1, "b"), Example.next)))
        harness.handleAndPersist(.tick)
        harness.handle(confirmationEvent("b", isRunning: false))
        harness.now += .milliseconds(400)
        #expect(harness.handleAndPersist(.tick).summary.contains("prepare 2.a"))
        #expect(harness.machine.coldStartUntil != nil)
    }
}
