import ApusPrimitives
import ApusViews
import Testing

/// Tests founding a cluster, joining it, catching up on views, and confirmation after a restart.
@Suite struct ViewLearnerTests {
    @Test func firstViewListsOnlyTheFounderAndAssignsItAllShards() throws {
        var harness = AgreementHarness(VoterRecord(generation: Generation(9)))
        let cluster = ClusterID(high: 1, low: 2)
        let first = harness.handle(.found(cluster, ClusterSettings(copies: 3)))
        #expect(first.count == 1 && harness.machine.installed == nil)
        #expect(harness.handle(.persisted(ticket: harness.lastWriteTicket)).summary == "install 1 confirmed")
        let view = try #require(harness.machine.installed)
        try view.validate()
        #expect(view.ledgerSummary == "L1.1 a" && view.memberSummary == "a" && view.voterSummary == "a")
        #expect(view.shards.allSatisfy { $0 == LedgerID(1) } && view.settings.copies == 3 && view.cluster == cluster)
        #expect(harness.handle(.found(ClusterID(high: 3, low: 3), ClusterSettings())).isEmpty)
    }

    @Test func founderDecidesTheSecondViewAlone() throws {
        var harness = AgreementHarness(VoterRecord(generation: Generation(9)))
        harness.handleAndPersist(.found(ClusterID(high: 7, low: 7), ClusterSettings()))
        let view = try #require(harness.machine.installed)
        let next = ViewPlanner.surveyedView(
            after: view,
            given: Observations(nodes: [observedNode(member("a", generation: 9)), observedNode(member("b"))]))
        #expect(harness.handleAndPersist(.desired(next)).summary == "b:decided 2 install 2")
    }

    @Test(arguments: [true, false]) func nodeWithoutAViewInstallsOneIfListedOrAllowedToJoin(joins: Bool) {
        let settings = ViewAgreement.Settings(joinsFirstView: joins)
        var unlisted = AgreementHarness(VoterRecord(generation: Generation(9)), myself: member("z"), settings: settings)
        #expect(unlisted.receive("b", 5, .decided(Example.view)).summary.hasSuffix("install 5") == joins)
        #expect(!unlisted.machine.isConfirmed)
        var listed = AgreementHarness(VoterRecord(generation: Generation(1)), myself: member("a"), settings: settings)
        #expect(listed.receive("b", 5, .decided(Example.view)).summary == "install 5 confirmed")
        var restarted = AgreementHarness(VoterRecord(generation: Generation(9)), settings: settings)
        // The view lists this node's disk, and a majority may need its vote.
        #expect(restarted.receive("b", 5, .decided(Example.view)).summary.hasSuffix("install 5"))
    }

    @Test func nodeWithoutAViewRequestsAnAdvertisedView() {
        var harness = AgreementHarness(VoterRecord(generation: Generation(9)))
        let event = ViewAgreement.Event.viewNumberSeen(
            viewNumber: 5, from: name("b"), address: Address(host: "x", port: 1))
        #expect(harness.handle(event).summary == "b:want 0")
    }

    @Test func laggingNodeRateLimitsItsViewRequests() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        func viewNumberSeen(_ number: UInt64) -> ViewAgreement.Event {
            .viewNumberSeen(viewNumber: number, from: name("d"), address: Address(host: "d", port: 1))
        }
        #expect(harness.handle(viewNumberSeen(5)).isEmpty)
        #expect(harness.handle(viewNumberSeen(7)).summary == "d:want 5")
        #expect(harness.handle(viewNumberSeen(7)).isEmpty)
        #expect(harness.handle(viewNumberSeen(8)).summary == "d:want 5")
        harness.now += .milliseconds(100)
        #expect(harness.handle(viewNumberSeen(7)).summary == "d:want 5")
    }

    @Test func anyLaterViewIsInstalledWhenItIsOnDisk() {
        var harness = AgreementHarness(
            Example.record(promised: ballot(3, "b"), accepted: (ballot(3, "b"), Example.other)))
        harness.confirmAfterRestart()
        harness.handle(.received(message("b", 6, .prepare(ballot(4, "b")))))
        let later = Example.viewFollowing(Example.viewFollowing(Example.next) { _ in }) { _ in }
        #expect(harness.handle(.received(message("c", 8, .decided(later)))).summary == "")
        #expect(harness.machine.installed == Example.view)
        // The pending votes for view 6 are dropped, because the record that contains them may never be written.
        #expect(harness.handle(.persisted(ticket: harness.lastWriteTicket)).summary == "install 8")
        #expect(harness.machine.record.promised == nil && harness.machine.record.accepted == nil)
        #expect(harness.receive("b", 6, .decided(Example.next)).summary == "")
        #expect(harness.receive("b", 6, .prepare(ballot(9, "b"))).summary == "b:decided 8")
    }

    @Test func invalidForeignAndConflictingViewsAreRejected() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        var broken = Example.next
        broken.voters = []
        #expect(harness.receive("b", 6, .decided(broken)).summary == "b invalid")
        var foreign = Example.next
        foreign.cluster = ClusterID(high: 1, low: 1)
        #expect(harness.receive("b", 6, .decided(foreign)).summary == "b foreign")
        var different = Example.view
        different.settings.copies = 1
        #expect(harness.receive("b", 5, .decided(different)).summary == "b conflict")
        #expect(harness.machine.record.view == Example.view)
    }

    // MARK: Restart

    private func confirmationEvent(
        _ letter: String, _ number: UInt64, requester: UInt64 = 9, disk: UInt64? = nil, isRunning: Bool = true
    ) -> ViewAgreement.Event {
        .received(message(letter, number, .current(requester: Generation(requester), isRunning: isRunning), disk: disk))
    }

    @Test func restartedNodeIsConfirmedByAMajority() throws {
        var harness = AgreementHarness(Example.record())
        #expect(harness.machine.nextDeadline == .zero && !harness.machine.isConfirmed)
        #expect(harness.handle(.tick).summary == "b:want 5 c:want 5")
        harness.now = try #require(harness.machine.nextDeadline)
        #expect(harness.handle(.tick).summary == "b:want 5 c:want 5")
        #expect(harness.handle(confirmationEvent("b", 5, requester: 8)).isEmpty)  // Reply to the previous process.
        #expect(harness.handle(confirmationEvent("b", 5, disk: 1)).isEmpty)  // Reply from a wiped disk.
        #expect(harness.handle(confirmationEvent("b", 0)).isEmpty)
        #expect(harness.handle(confirmationEvent("d", 5)).isEmpty)  // Reply from a non-voter.
        #expect(!harness.machine.isConfirmed)
        #expect(harness.handle(confirmationEvent("c", 4)).summary == "confirmed")
        #expect(harness.machine.isConfirmed && harness.machine.nextDeadline == nil)
    }

    @Test func restartedNodeThatDoesNotVoteNeedsAMajorityOfOthers() {
        var harness = AgreementHarness(Example.record(), myself: member("d", generation: 9))
        harness.handle(.tick)
        #expect(harness.handle(confirmationEvent("b", 5)).isEmpty)
        #expect(harness.handle(confirmationEvent("b", 5)).isEmpty)
        #expect(harness.handle(confirmationEvent("c", 5)).summary == "confirmed")
    }

    @Test func soleVoterConfirmsItself() {
        let view = makeView("ab", voters: "a", ledgers: [ledger(1, "a", "b")])
        var harness = AgreementHarness(VoterRecord(generation: Generation(8), view: view))
        // There are no other voters to wait for.
        #expect(harness.handle(.tick).summary == "confirmed warm")
    }

    @Test func newerViewRestartsConfirmation() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        #expect(harness.handle(confirmationEvent("b", 8)).summary == "b:want 5")
        let newer = Example.viewFollowing(Example.next) {
            $0.voters = [member("b").voter, member("c").voter, member("d").voter]
        }
        #expect(harness.receive("b", 7, .decided(newer)).summary == "b:want 7 c:want 7 d:want 7 install 7")
        #expect(harness.handle(confirmationEvent("c", 7)).isEmpty)
        #expect(harness.handle(confirmationEvent("d", 7)).summary == "confirmed")
    }

    @Test func newerViewThatListsTheProcessConfirmsIt() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        let listing = Example.viewFollowing(Example.view) {
            $0.members[0].id = member("a", generation: 9).id
            $0.ledgers[0].term = Term(2)
        }
        #expect(harness.receive("b", 6, .decided(listing)).summary.hasSuffix("install 6 confirmed"))
    }

    @Test func restartedVoterVotesBeforeItIsConfirmed() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        #expect(harness.receive("b", 6, .prepare(ballot(1, "b"))).summary == "b:promise 1.b")
        #expect(!harness.machine.isConfirmed)
    }

    /// A removed node rejoins under a new generation without restarting its process.
    @Test func rejoiningNodePersistsAndInstallsItsPendingView() {
        var old = AgreementHarness(Example.record())
        old.confirmAfterRestart()
        old.handle(.received(message("b", 6, .decided(Example.next))))
        old.handle(.received(message("b", 7, .prepare(ballot(1, "b")))))
        var new = AgreementHarness(VoterRecord(generation: Generation(8)))
        new.machine = ViewAgreement(
            myself: member("a", generation: 10), record: old.machine.record, installed: old.machine.installed, seed: 1)
        #expect(new.machine.installed == Example.view)
        #expect(new.handle(.received(message("b", 7, .prepare(ballot(1, "b"))))).summary == "b:want 6 c:want 6")
        #expect(new.handle(.persisted(ticket: 1)).summary == "install 6 b:promise 1.b")
        #expect(new.machine.record.generation == Generation(10) && !new.machine.isConfirmed)
    }

    @Test func generationRisesEvenIfTheClockWasSetBack() {
        let record = VoterRecord(generation: Generation(500))
        var random = SeededGenerator(seed: 1)
        let behind = Set((0..<20).map { _ in record.startGeneration(at: 500, using: &random).rawValue })
        #expect(behind.count > 15 && behind.allSatisfy { $0 > 500 && $0 <= 1500 })
        #expect(record.startGeneration(at: 501, using: &random) == Generation(501))
    }
}
