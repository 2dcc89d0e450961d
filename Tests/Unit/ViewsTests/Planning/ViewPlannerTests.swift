import ApusPrimitives
import ApusViews
import Testing

/// Table-driven tests of how the planner chooses members and voters.
@Suite struct ViewPlannerTests {
    struct Case: CustomTestStringConvertible {
        let title: String
        var members: String
        var voters: String
        var observed: Observations
        /// The expected members and voters. Nil if no new view is expected.
        var expected: (String, String)?
        var testDescription: String { title }
    }

    static let cases: [Case] = [
        Case(title: "no change", members: "abc", voters: "abc", observed: observations(alive: "abc"), expected: nil),
        Case(title: "no observations", members: "abc", voters: "abc", observed: Observations(), expected: nil),
        Case(
            title: "suspects stay", members: "abc", voters: "abc",
            observed: observations(
                alive: "a", observedNode(member("b"), .suspect), observedNode(member("c"), .suspect)),
            expected: nil),
        Case(
            title: "unknown suspects are not added", members: "a", voters: "a",
            observed: observations(alive: "a", observedNode(member("b"), .suspect)), expected: nil),
        Case(
            title: "two members: both vote", members: "a", voters: "a", observed: observations(alive: "ab"),
            expected: ("ab", "ab")),
        Case(
            title: "a member that the observer cannot reach does not become a voter", members: "ab", voters: "a",
            observed: observations(alive: "a", observedNode(member("b"), linked: false)), expected: nil),
        Case(
            title: "an unreachable voter keeps its vote", members: "ab", voters: "ab",
            observed: observations(alive: "a", observedNode(member("b"), linked: false)), expected: nil),
        Case(
            title: "three members: all vote", members: "ab", voters: "ab", observed: observations(alive: "abc"),
            expected: ("abc", "abc")),
        Case(
            title: "four members: the current voters stay", members: "abc", voters: "abc",
            observed: observations(alive: "0abc"),
            expected: ("0abc", "abc")),
        Case(
            title: "six members: five vote", members: "abcde", voters: "abcde", observed: observations(alive: "0abcde"),
            expected: ("0abcde", "abcde")),
        Case(
            title: "five members: all vote", members: "abcd", voters: "abc", observed: observations(alive: "abcde"),
            expected: ("abcde", "abcde")),
        Case(
            title: "never more than seven voters", members: "abcdefgh", voters: "bcdefgh",
            observed: observations(alive: "abcdefghij"), expected: ("abcdefghij", "bcdefgh")),
        Case(
            title: "a dead voter is replaced", members: "abcd", voters: "abc",
            observed: observations(alive: "acd", observedNode(member("b"), .gone)), expected: ("acd", "acd")),
        Case(
            title: "two members left: both vote", members: "abc", voters: "abc",
            observed: observations(alive: "bc", observedNode(member("a"), .gone)), expected: ("bc", "bc")),
        Case(
            title: "one member left: it votes", members: "ab", voters: "ab",
            observed: observations(alive: "b", observedNode(member("a"), .gone)), expected: ("b", "b")),
        Case(
            title: "two members left: a suspect keeps its vote", members: "abc", voters: "abc",
            observed: observations(alive: "c", observedNode(member("a"), .left), observedNode(member("b"), .suspect)),
            expected: ("bc", "bc")),
        Case(
            title: "one of two members drains: the other votes", members: "ab", voters: "ab",
            observed: observations(alive: "b", observedNode(member("a"), draining: true)), expected: ("ab", "b")),
        Case(
            title: "a draining member does not vote", members: "abcd", voters: "abc",
            observed: observations(alive: "acd", observedNode(member("b"), draining: true)), expected: ("abcd", "acd")),
        Case(
            title: "all members drain: the voters stay", members: "a", voters: "a",
            observed: observations(alive: "", observedNode(member("a"), draining: true)), expected: ("a", "a")),
        Case(
            title: "an observation of an older generation is ignored", members: "abc", voters: "abc",
            observed: observations(alive: "ab", observedNode(member("c", generation: 0), .gone)), expected: nil),
    ]

    @Test(arguments: cases) func plannerChoosesMembersAndVotersAccordingToObservations(example: Case) throws {
        let ledgers = example.members.enumerated().map { ledger(UInt32($0.offset + 1), String($0.element)) }
        let view = makeView(example.members, voters: example.voters, ledgers: ledgers, copies: 1)
        let next = ViewPlanner.surveyedView(after: view, given: example.observed)
        #expect(next?.memberSummary == example.expected?.0)
        #expect(next?.voterSummary == example.expected?.1)
        try next?.validate(after: view)
    }

    @Test func voterRestartedWithTheSameDiskRemainsAVoter() throws {
        let view = makeView("abc", voters: "abc", ledgers: [ledger(1, "a"), ledger(2, "b"), ledger(3, "c")])
        let next = try #require(
            ViewPlanner.surveyedView(
                after: view, given: observations(alive: "ab", observedNode(member("c", generation: 2)))))
        #expect(next.member(name("c"))?.id.generation == Generation(2))
        #expect(next.voters == view.voters)
        #expect(next.ledgerSummary == "L1.1 a L2.1 b L3.2 c")
    }

    @Test func wipedVoterIsReplacedByItsNewDisk() throws {
        let view = makeView("abc", voters: "abc", ledgers: [ledger(1, "a", "c"), ledger(2, "b"), ledger(3, "c", "a")])
        let wiped = member("c", generation: 2, disk: 77, store: 78)
        let next = try #require(
            ViewPlanner.surveyedView(after: view, given: observations(alive: "ab", observedNode(wiped))))
        #expect(next.voters == [member("a").voter, member("b").voter, wiped.voter])
        #expect(next.ledgerSummary == "L1.1 a L2.1 b L3.2 a")
        #expect(next.successions == [LedgerID(3): wiped.replica])
        try next.validate(after: view)
    }

    /// A machine that was asleep may still gossip about a node that has since left.
    @Test func nodeWithoutALinkIsNotAddedAsAMember() throws {
        let view = makeView("ab", voters: "ab", ledgers: [ledger(1, "a"), ledger(2, "b")], copies: 1)
        #expect(
            ViewPlanner.surveyedView(
                after: view, given: observations(alive: "ab", observedNode(member("c"), linked: false)))
                == nil)
        let next = try #require(
            ViewPlanner.surveyedView(after: view, given: observations(alive: "ab", observedNode(member("c")))))
        #expect(next.member(name("c")) != nil)
    }

    @Test func membersAreBounded() throws {
        let view = makeView("a", voters: "a", ledgers: [ledger(1, "a")])
        let crowd = (0..<300).map { number -> ObservedNode in
            let id = NodeID(name: name("n\(1000 + number)"), generation: Generation(1))
            var profile = member("a").profile
            profile.store = StoreID(UInt64(number))
            return ObservedNode(id: id, profile: profile, condition: .alive)
        }
        let next = try #require(
            ViewPlanner.surveyedView(after: view, given: Observations(nodes: [observedNode(member("a"))] + crowd)))
        #expect(next.members.count == Limits.members)
        #expect(next.member(name("n1254")) != nil && next.member(name("n1255")) == nil)
        try next.validate(after: view)
        #expect(
            ViewPlanner.surveyedView(after: next, given: Observations(nodes: [observedNode(member("a"))] + crowd))
                == nil)
    }

    @Test func orderOfObservationsDoesNotMatter() {
        let view = makeView(
            "abc", voters: "abc", ledgers: [ledger(1, "a", "b"), ledger(2, "b", "c"), ledger(3, "c", "a")])
        var observed = observations(alive: "bcdef", observedNode(member("a"), .gone))
        observed.promotions = ["d", "e"].map {
            LearnerPromotion(ledger: LedgerID(2), view: 5, term: Term(1), learner: member($0).replica)
        }
        let expected = ViewPlanner.surveyedView(after: view, given: observed)
        var random = SeededGenerator(seed: 3)
        for _ in 0..<20 {
            observed.nodes.shuffle(using: &random)
            observed.promotions.shuffle(using: &random)
            #expect(ViewPlanner.surveyedView(after: view, given: observed) == expected)
        }
    }
}
