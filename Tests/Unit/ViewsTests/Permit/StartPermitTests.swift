import ApusPrimitives
import ApusViews
import Testing

/// Tests which voter grants count toward a member's permit, and for how long.
@Suite struct StartPermitTests {
    private static let me = member("a")
    private let lifetime = Limits.permitLifetime

    private static func instant(_ milliseconds: Int64) -> Instant { Instant(nanoseconds: milliseconds * 1_000_000) }

    private static func makePermit(_ members: String, voters: String, as id: NodeID = me.id) -> StartPermit {
        var permit = StartPermit()
        permit.install(makeView(members, voters: voters, ledgers: [ledger(1, "a")]), as: id)
        return permit
    }

    /// Columns: the voters, the nodes that granted a request sent at time 0, and whether the permit is then valid.
    @Test(arguments: [
        ("a", "", false), ("a", "a", true), ("b", "a", false), ("b", "b", true),
        ("ab", "a", false), ("ab", "b", false), ("ab", "ab", true),
        ("abc", "a", false), ("abc", "ab", true), ("abc", "bc", true), ("abc", "d", false), ("abc", "ad", false),
        ("abcde", "bc", false), ("abcde", "bcd", true),
    ])
    func permitRequiresAMajorityOfVoters(voters: String, grantors: String, isValid: Bool) {
        var permit = Self.makePermit("abcde", voters: voters)
        let number = permit.issueRequestNumber(at: .zero)
        for letter in grantors { permit.recordGrant(forRequest: number, by: member(String(letter)).voter) }
        #expect(permit.isValid(at: Self.instant(1)) == isValid)
        let end: Instant? = isValid ? Instant.zero + lifetime : nil
        #expect(permit.expiresAt == end)
        let needed = permit.quorumProgress(at: Self.instant(1)).needed
        #expect(needed == voters.count / 2 + 1)
    }

    /// A delayed reply must not extend the permit.
    @Test func permitLifetimeStartsWhenTheRequestWasSent() {
        var permit = Self.makePermit("ab", voters: "b")
        let first = permit.issueRequestNumber(at: Self.instant(100))
        _ = permit.issueRequestNumber(at: Self.instant(1600))
        permit.recordGrant(forRequest: first, by: member("b").voter)
        #expect(permit.expiresAt == Self.instant(100) + lifetime)
        #expect(permit.isValid(at: Self.instant(100) + lifetime - .nanoseconds(1)))
        #expect(!permit.isValid(at: Self.instant(100) + lifetime))
    }

    @Test func permitExpiresWhenAMajorityNoLongerHasValidGrants() {
        var permit = Self.makePermit("abcde", voters: "abcde")
        let numbers = [0, 300, 500, 700].map { permit.issueRequestNumber(at: Self.instant($0)) }
        permit.recordGrant(forRequest: numbers[0], by: member("a").voter)
        permit.recordGrant(forRequest: numbers[1], by: member("b").voter)
        permit.recordGrant(forRequest: numbers[3], by: member("c").voter)
        #expect(permit.expiresAt == Self.instant(0) + lifetime)
        permit.recordGrant(forRequest: numbers[2], by: member("d").voter)
        #expect(permit.expiresAt == Self.instant(300) + lifetime)
        // A late grant for an older request does not shorten the permit.
        permit.recordGrant(forRequest: numbers[0], by: member("d").voter)
        #expect(permit.expiresAt == Self.instant(300) + lifetime)
        let grantCount = permit.quorumProgress(at: Self.instant(0) + lifetime).responded
        #expect(grantCount == 3)
    }

    @Test func grantsForUnknownOrExpiredRequestsAreIgnored() {
        var permit = Self.makePermit("ab", voters: "b")
        permit.recordGrant(forRequest: 1, by: member("b").voter)
        let first = permit.issueRequestNumber(at: .zero)
        permit.recordGrant(forRequest: first + 1, by: member("b").voter)
        #expect(permit.expiresAt == nil)
        // Requests are evicted after the permit lifetime, and when their number exceeds the limit.
        _ = permit.issueRequestNumber(at: .zero + lifetime)
        permit.recordGrant(forRequest: first, by: member("b").voter)
        #expect(permit.expiresAt == nil)
        let early = permit.issueRequestNumber(at: Self.instant(3000))
        for _ in 0..<Limits.permitRequests { _ = permit.issueRequestNumber(at: Self.instant(3000)) }
        permit.recordGrant(forRequest: early, by: member("b").voter)
        #expect(permit.expiresAt == nil)
        permit.recordGrant(forRequest: early + 1, by: member("b").voter)
        #expect(permit.expiresAt == Self.instant(3000) + lifetime)
    }

    @Test func grantFromAVoterWithAnotherDiskIsIgnored() {
        var permit = Self.makePermit("ab", voters: "b")
        let number = permit.issueRequestNumber(at: .zero)
        permit.recordGrant(forRequest: number, by: member("b", disk: 77).voter)
        #expect(permit.expiresAt == nil)
    }

    @Test func nonMemberHasNoPermit() {
        for id in [member("f").id, member("a", generation: 2).id] {
            var permit = Self.makePermit("abc", voters: "abc", as: id)
            let number = permit.issueRequestNumber(at: .zero)
            for letter in ["a", "b", "c"] { permit.recordGrant(forRequest: number, by: member(letter).voter) }
            #expect(permit.expiresAt == nil)
        }
        #expect(StartPermit().expiresAt == nil)
    }

    // MARK: View changes

    private static func numberedView(_ members: String, voters: String, number: UInt64) -> View {
        makeView(members, voters: voters, ledgers: [ledger(1, "a")], number: number)
    }

    @Test func viewChangeKeepsGrantsOfRemainingVoters() {
        var permit = Self.makePermit("abcde", voters: "abc")
        let number = permit.issueRequestNumber(at: .zero)
        for letter in ["b", "c"] { permit.recordGrant(forRequest: number, by: member(letter).voter) }
        #expect(permit.isValid(at: Self.instant(1)))
        permit.install(Self.numberedView("abcde", voters: "bcd", number: 6), as: Self.me.id)
        #expect(permit.isValid(at: Self.instant(1)))
        permit.install(Self.numberedView("abcde", voters: "cde", number: 7), as: Self.me.id)
        #expect(!permit.isValid(at: Self.instant(1)))
        // A node that becomes a voter again must grant the permit again.
        permit.install(Self.numberedView("abcde", voters: "abc", number: 8), as: Self.me.id)
        #expect(!permit.isValid(at: Self.instant(1)))
        permit.recordGrant(forRequest: number, by: member("a").voter)
        #expect(permit.isValid(at: Self.instant(1)))
    }

    @Test func soleRemainingVoterNeedsOnlyItsOwnGrant() {
        var permit = Self.makePermit("ab", voters: "ab")
        let number = permit.issueRequestNumber(at: .zero)
        permit.recordGrant(forRequest: number, by: Self.me.voter)
        #expect(!permit.isValid(at: Self.instant(1)))
        permit.install(Self.numberedView("a", voters: "a", number: 6), as: Self.me.id)
        #expect(permit.isValid(at: Self.instant(1)))
    }

    @Test func removedMemberMustRequestANewPermit() {
        var permit = Self.makePermit("ab", voters: "b")
        let number = permit.issueRequestNumber(at: .zero)
        permit.recordGrant(forRequest: number, by: member("b").voter)
        permit.install(Self.numberedView("b", voters: "b", number: 6), as: Self.me.id)
        #expect(permit.expiresAt == nil)
        permit.install(Self.numberedView("ab", voters: "b", number: 7), as: Self.me.id)
        #expect(permit.expiresAt == nil)
        permit.recordGrant(forRequest: number, by: member("b").voter)
        #expect(permit.expiresAt == nil, "an earlier request")
        permit.recordGrant(forRequest: permit.issueRequestNumber(at: Self.instant(5)), by: member("b").voter)
        #expect(permit.expiresAt == Self.instant(5) + lifetime)
    }

    // MARK: Pauses

    @Test func pauseInvalidatesAllEarlierRequests() {
        var permit = Self.makePermit("abc", voters: "abc")
        let first = permit.issueRequestNumber(at: .zero)
        for letter in ["a", "b", "c"] { permit.recordGrant(forRequest: first, by: member(letter).voter) }
        let late = permit.issueRequestNumber(at: Self.instant(500))
        permit.revokeAfterProcessPause()
        #expect(!permit.isValid(at: Self.instant(1700)))
        // Replies to the request sent before the pause arrive now.
        for letter in ["a", "b", "c"] { permit.recordGrant(forRequest: late, by: member(letter).voter) }
        #expect(!permit.isValid(at: Self.instant(1700)))
        let next = permit.issueRequestNumber(at: Self.instant(1700))
        permit.recordGrant(forRequest: next, by: member("b").voter)
        #expect(!permit.isValid(at: Self.instant(1700)), "one of three")
        permit.recordGrant(forRequest: next, by: member("c").voter)
        #expect(permit.expiresAt == Self.instant(1700) + lifetime)
    }

    @Test func revokingDiscardsGrantsAndPendingRequests() {
        var permit = Self.makePermit("ab", voters: "b")
        let number = permit.issueRequestNumber(at: .zero)
        permit.recordGrant(forRequest: number, by: member("b").voter)
        permit.revoke()
        permit.recordGrant(forRequest: number, by: member("b").voter)
        #expect(permit.expiresAt == nil)
    }

    @Test func timingLimitsMatchTheProtocolSpecification() {
        #expect(Limits.permitLifetime == .seconds(2))
        #expect(Limits.permitRenewalInterval == .milliseconds(500))
        #expect(Limits.permitPauseThreshold == .seconds(1))
        #expect(Limits.fencingDelay == .milliseconds(2040))
    }
}
