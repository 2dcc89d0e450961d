import ApusPrimitives
import ApusViews
import Testing

/// The member's side of the fence: whose answers count, and for how long.
@Suite struct StartPermitTests {
    private static let me = member("a")
    private let f = Limits.permitLifetime

    private static func at(_ milliseconds: Int64) -> Instant { Instant(nanoseconds: milliseconds * 1_000_000) }

    private static func permit(_ members: String, voters: String, as id: NodeID = me.id) -> StartPermit {
        var permit = StartPermit()
        permit.install(makeView(members, voters: voters, ledgers: [ledger(1, "a")]), as: id)
        return permit
    }

    /// Voters that have answered requests sent at 0, and whether that is enough.
    @Test(arguments: [
        ("a", "", false), ("a", "a", true), ("b", "a", false), ("b", "b", true),
        ("ab", "a", false), ("ab", "b", false), ("ab", "ab", true),
        ("abc", "a", false), ("abc", "ab", true), ("abc", "bc", true), ("abc", "d", false), ("abc", "ad", false),
        ("abcde", "bc", false), ("abcde", "bcd", true),
    ])
    func aMajorityOfTheVotersIsNeeded(voters: String, answers: String, isValid: Bool) {
        var permit = Self.permit("abcde", voters: voters)
        let number = permit.registerRequest(at: .zero)
        for letter in answers { permit.recordGrant(number, by: member(String(letter)).voter) }
        #expect(permit.isValid(at: Self.at(1)) == isValid)
        let end: Instant? = isValid ? Instant.zero + f : nil
        #expect(permit.expiresAt == end)
        let needed = permit.quorumProgress(at: Self.at(1)).needed
        #expect(needed == voters.count / 2 + 1)
    }

    /// The request counts, however late the answer.
    @Test func anAnswerCountsFromWhenItsRequestWasSent() {
        var permit = Self.permit("ab", voters: "b")
        let first = permit.registerRequest(at: Self.at(100))
        _ = permit.registerRequest(at: Self.at(1600))
        permit.recordGrant(first, by: member("b").voter)
        #expect(permit.expiresAt == Self.at(100) + f)
        #expect(permit.isValid(at: Self.at(100) + f - .nanoseconds(1)))
        #expect(!permit.isValid(at: Self.at(100) + f))
    }

    @Test func theOldestOfTheMajoritysNewestRequestsDecides() {
        var permit = Self.permit("abcde", voters: "abcde")
        let numbers = [0, 300, 500, 700].map { permit.registerRequest(at: Self.at($0)) }
        permit.recordGrant(numbers[0], by: member("a").voter)
        permit.recordGrant(numbers[1], by: member("b").voter)
        permit.recordGrant(numbers[3], by: member("c").voter)
        #expect(permit.expiresAt == Self.at(0) + f)
        permit.recordGrant(numbers[2], by: member("d").voter)
        #expect(permit.expiresAt == Self.at(300) + f)
        // An older answer that comes late takes nothing back.
        permit.recordGrant(numbers[0], by: member("d").voter)
        #expect(permit.expiresAt == Self.at(300) + f)
        let responded = permit.quorumProgress(at: Self.at(0) + f).responded
        #expect(responded == 3)
    }

    @Test func answersToUnknownOrOldRequestsDoNotCount() {
        var permit = Self.permit("ab", voters: "b")
        permit.recordGrant(1, by: member("b").voter)
        let first = permit.registerRequest(at: .zero)
        permit.recordGrant(first + 1, by: member("b").voter)
        #expect(permit.expiresAt == nil)
        // Forgotten after F, and beyond the limit of what is remembered.
        _ = permit.registerRequest(at: .zero + f)
        permit.recordGrant(first, by: member("b").voter)
        #expect(permit.expiresAt == nil)
        let early = permit.registerRequest(at: Self.at(3000))
        for _ in 0..<Limits.permitRequests { _ = permit.registerRequest(at: Self.at(3000)) }
        permit.recordGrant(early, by: member("b").voter)
        #expect(permit.expiresAt == nil)
        permit.recordGrant(early + 1, by: member("b").voter)
        #expect(permit.expiresAt == Self.at(3000) + f)
    }

    @Test func aVoterWithAnotherDiskDoesNotCount() {
        var permit = Self.permit("ab", voters: "b")
        let number = permit.registerRequest(at: .zero)
        permit.recordGrant(number, by: member("b", disk: 77).voter)
        #expect(permit.expiresAt == nil)
    }

    @Test func whoIsNoMemberHasNoPermit() {
        for id in [member("f").id, member("a", generation: 2).id] {
            var permit = Self.permit("abc", voters: "abc", as: id)
            let number = permit.registerRequest(at: .zero)
            for letter in ["a", "b", "c"] { permit.recordGrant(number, by: member(letter).voter) }
            #expect(permit.expiresAt == nil)
        }
        #expect(StartPermit().expiresAt == nil)
    }

    // MARK: Views

    private static func view(_ members: String, voters: String, number: UInt64) -> View {
        makeView(members, voters: voters, ledgers: [ledger(1, "a")], number: number)
    }

    @Test func answersOfVotersWhoStillVoteStay() {
        var permit = Self.permit("abcde", voters: "abc")
        let number = permit.registerRequest(at: .zero)
        for letter in ["b", "c"] { permit.recordGrant(number, by: member(letter).voter) }
        #expect(permit.isValid(at: Self.at(1)))
        permit.install(Self.view("abcde", voters: "bcd", number: 6), as: Self.me.id)
        #expect(permit.isValid(at: Self.at(1)))
        permit.install(Self.view("abcde", voters: "cde", number: 7), as: Self.me.id)
        #expect(!permit.isValid(at: Self.at(1)))
        // Who votes again has to answer again.
        permit.install(Self.view("abcde", voters: "abc", number: 8), as: Self.me.id)
        #expect(!permit.isValid(at: Self.at(1)))
        permit.recordGrant(number, by: member("a").voter)
        #expect(permit.isValid(at: Self.at(1)))
    }

    @Test func theLastOfTwoVotersNeedsOnlyItself() {
        var permit = Self.permit("ab", voters: "ab")
        let number = permit.registerRequest(at: .zero)
        permit.recordGrant(number, by: Self.me.voter)
        #expect(!permit.isValid(at: Self.at(1)))
        permit.install(Self.view("a", voters: "a", number: 6), as: Self.me.id)
        #expect(permit.isValid(at: Self.at(1)))
    }

    @Test func whoIsRemovedAsksAnew() {
        var permit = Self.permit("ab", voters: "b")
        let number = permit.registerRequest(at: .zero)
        permit.recordGrant(number, by: member("b").voter)
        permit.install(Self.view("b", voters: "b", number: 6), as: Self.me.id)
        #expect(permit.expiresAt == nil)
        permit.install(Self.view("ab", voters: "b", number: 7), as: Self.me.id)
        #expect(permit.expiresAt == nil)
        permit.recordGrant(number, by: member("b").voter)
        #expect(permit.expiresAt == nil, "a request of before")
        permit.recordGrant(permit.registerRequest(at: Self.at(5)), by: member("b").voter)
        #expect(permit.expiresAt == Self.at(5) + f)
    }

    // MARK: Pauses

    @Test func aPauseMakesAllVoidThatWasSentBefore() {
        var permit = Self.permit("abc", voters: "abc")
        let first = permit.registerRequest(at: .zero)
        for letter in ["a", "b", "c"] { permit.recordGrant(first, by: member(letter).voter) }
        let late = permit.registerRequest(at: Self.at(500))
        permit.handlePause()
        #expect(!permit.isValid(at: Self.at(1700)))
        // The answers to what was on its way come now.
        for letter in ["a", "b", "c"] { permit.recordGrant(late, by: member(letter).voter) }
        #expect(!permit.isValid(at: Self.at(1700)))
        let next = permit.registerRequest(at: Self.at(1700))
        permit.recordGrant(next, by: member("b").voter)
        #expect(!permit.isValid(at: Self.at(1700)), "one of three")
        permit.recordGrant(next, by: member("c").voter)
        #expect(permit.expiresAt == Self.at(1700) + f)
    }

    @Test func revokingIsAsIfNobodyHadBeenAsked() {
        var permit = Self.permit("ab", voters: "b")
        let number = permit.registerRequest(at: .zero)
        permit.recordGrant(number, by: member("b").voter)
        permit.revoke()
        permit.recordGrant(number, by: member("b").voter)
        #expect(permit.expiresAt == nil)
    }

    @Test func theLimitsFitTheRule() {
        #expect(Limits.permitLifetime == .seconds(2))
        #expect(Limits.permitRenewalInterval == .milliseconds(500))
        #expect(Limits.permitPauseThreshold == .seconds(1))
        #expect(Limits.fencingDelay == .milliseconds(2040))
    }
}
