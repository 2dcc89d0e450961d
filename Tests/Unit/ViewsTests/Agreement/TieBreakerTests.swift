import ApusPrimitives
import ApusViews
import Testing

/// Tests using the registry as a tiebreaker, from the perspective of node a.
@Suite struct TieBreakerTests {
    struct Harness {
        var tieBreaker = TieBreaker(name("a"), seed: 1)
        var now = Instant(nanoseconds: 1_000_000_000)

        mutating func handle(_ event: TieBreaker.Event) -> [TieBreaker.Effect] {
            var effects: [TieBreaker.Effect] = []
            tieBreaker.handle(event, at: now, into: &effects)
            return effects
        }

        /// Completes the first query in `effects` with the name `text`, or with a failure if `text` is nil.
        mutating func completeFirstQuery(_ effects: [TieBreaker.Effect], _ text: String?) throws -> [TieBreaker.Effect]
        {
            try handle(.queryCompleted(#require(effects.queries.first), text.flatMap { NodeName($0) }))
        }
    }

    static func viewWithMarker(mark: UInt64?, voters: String = "ab", number: UInt64 = 5) -> View {
        var view = makeView("abcde", voters: voters, ledgers: [ledger(1, "a")], number: number)
        view.tieMarker = mark
        return view
    }

    /// Returns a harness whose installed view contains a marker that this node wrote.
    private func makeHarnessWithMarker() throws -> (Harness, mark: UInt64) {
        var harness = Harness()
        _ = harness.handle(.installed(Self.viewWithMarker(mark: nil, voters: "abc", number: 4), isVoter: true))
        let effects = harness.handle(.connected(isFresh: false))
        #expect(try harness.completeFirstQuery(effects, "mark") == [.changed])
        let mark = try #require(harness.tieBreaker.availableMarker(at: harness.now))
        let checks = harness.handle(.installed(Self.viewWithMarker(mark: mark), isVoter: true))
        #expect(
            checks.queries.map(\.name) == [name("mark"), name("missing")],
            "writes a new marker, and checks the installed one")
        for query in checks.queries { #expect(try harness.handle(.queryCompleted(query, name("mark"))).count <= 1) }
        #expect(!harness.tieBreaker.isMarkerLost)
        return (harness, mark)
    }

    @Test func failedMarkerWriteIsRetriedWithANewMarker() throws {
        var harness = Harness()
        _ = harness.handle(.installed(Self.viewWithMarker(mark: nil), isVoter: true))
        #expect(harness.tieBreaker.nextDeadline == nil && harness.tieBreaker.availableMarker(at: harness.now) == nil)
        let first = harness.handle(.connected(isFresh: false))
        let query = try #require(first.queries.first)
        #expect(query.key >= 1 << 63 && query.name == name("mark"))
        #expect(harness.handle(.tick).isEmpty, "one request at a time")
        // A failed write may have taken effect or may still do so. The retry therefore uses a new random marker.
        #expect(harness.handle(.queryCompleted(query, nil)).isEmpty)
        harness.now = try #require(harness.tieBreaker.nextDeadline)
        let second = try #require(harness.handle(.tick).queries.first)
        #expect(second.key != query.key)
        #expect(harness.handle(.queryCompleted(second, name("mark"))) == [.changed])
        #expect(harness.tieBreaker.availableMarker(at: harness.now) == second.key)
        #expect(harness.handle(.queryCompleted(query, name("mark"))).isEmpty)
    }

    @Test(arguments: [("abcde", true), ("ab", false)])
    func noMarkerIsWrittenIfATieIsImpossible(voters: String, isVoter: Bool) {
        var harness = Harness()
        _ = harness.handle(.connected(isFresh: false))
        #expect(harness.handle(.installed(Self.viewWithMarker(mark: nil, voters: voters), isVoter: isVoter)).isEmpty)
        #expect(harness.tieBreaker.nextDeadline == nil)
    }

    @Test func claimIsGrantedOnlyAfterTheMarkerIsVerified() throws {
        var (harness, mark) = try makeHarnessWithMarker()
        let claim = harness.handle(.claim(number: 6, marker: mark))
        let query = try #require(claim.queries.first)
        #expect(query.key == 6 && query.name == name("a") && query.ttl == Limits.claimTTL)
        #expect(harness.handle(.claim(number: 6, marker: mark)).isEmpty, "a request is in flight")
        let check = harness.handle(.queryCompleted(query, name("a")))
        #expect(check.queries.map(\.key) == [mark] && check.queries.map(\.name) == [name("missing")])
        #expect(try harness.completeFirstQuery(check, "mark") == [.granted(number: 6)])
        #expect(Limits.claimTTL > Limits.tieMarkerTTL)
    }

    @Test func claimWonByAnotherNodeIsReportedAndCanBeRetried() throws {
        var (harness, mark) = try makeHarnessWithMarker()
        let claim = harness.handle(.claim(number: 6, marker: mark))
        #expect(try harness.completeFirstQuery(claim, "b") == [.taken(number: 6, by: name("b"))])
        #expect(harness.handle(.claim(number: 6, marker: mark)).queries.count == 1)
    }

    @Test func claimIsNotGrantedIfTheMarkerIsMissing() throws {
        var (harness, mark) = try makeHarnessWithMarker()
        let check = try harness.completeFirstQuery(harness.handle(.claim(number: 6, marker: mark)), "a")
        #expect(try harness.completeFirstQuery(check, "missing") == [.changed])
        #expect(harness.tieBreaker.isMarkerLost)
        #expect(harness.handle(.claim(number: 6, marker: mark)).isEmpty, "the claim would not count")
    }

    /// A marker check sent before the claim cannot detect a flush between the check and the claim.
    @Test func markerCheckSentBeforeAClaimDoesNotConfirmIt() throws {
        var (harness, mark) = try makeHarnessWithMarker()
        harness.now += Limits.tieMarkerCheckInterval
        let early = try #require(harness.handle(.tick).queries.first)
        let check = try harness.completeFirstQuery(harness.handle(.claim(number: 6, marker: mark)), "a")
        #expect(harness.handle(.queryCompleted(early, name("mark"))).isEmpty)
        #expect(try harness.completeFirstQuery(check, nil).isEmpty, "the outcome is unknown")
        #expect(!harness.tieBreaker.isMarkerLost)
    }

    @Test func claimForAnotherViewOrMarkerIsIgnored() throws {
        var (harness, mark) = try makeHarnessWithMarker()
        #expect(harness.handle(.claim(number: 7, marker: mark)).isEmpty)
        #expect(harness.handle(.claim(number: 6, marker: mark ^ 1)).isEmpty)
    }

    @Test func periodicCheckDetectsAMissingMarker() throws {
        var (harness, _) = try makeHarnessWithMarker()
        harness.now = try #require(harness.tieBreaker.nextDeadline)
        let check = harness.handle(.tick)
        #expect(try harness.completeFirstQuery(check, "missing") == [.changed])
        #expect(harness.tieBreaker.isMarkerLost && harness.tieBreaker.availableMarker(at: harness.now) != nil)
    }

    @Test func responsesFromBeforeARegistryFlushAreIgnored() throws {
        var (harness, mark) = try makeHarnessWithMarker()
        let check = try harness.completeFirstQuery(harness.handle(.claim(number: 6, marker: mark)), "a")
        let fresh = harness.handle(.connected(isFresh: true))
        #expect(fresh.contains(.changed) && harness.tieBreaker.isMarkerLost)
        #expect(harness.tieBreaker.availableMarker(at: harness.now) == nil, "the written claim is gone")
        #expect(try harness.completeFirstQuery(check, "mark").isEmpty)
        #expect(try harness.completeFirstQuery(fresh, "mark") == [.changed])
        #expect(harness.tieBreaker.availableMarker(at: harness.now) != nil)
    }

    @Test func cooldownDoublesAfterEachRegistryOutage() throws {
        var (harness, _) = try makeHarnessWithMarker()
        for wait in [5, 10, 20] {
            #expect(harness.handle(.disconnected) == [.changed])
            #expect(harness.tieBreaker.isMarkerLost && harness.tieBreaker.availableMarker(at: harness.now) == nil)
            harness.now += .seconds(1)
            let back = harness.handle(.connected(isFresh: false))
            for query in back.queries { _ = harness.handle(.queryCompleted(query, name("mark"))) }
            #expect(!harness.tieBreaker.isMarkerLost && harness.tieBreaker.availableMarker(at: harness.now) == nil)
            harness.now += .seconds(wait) - .nanoseconds(1)
            #expect(harness.tieBreaker.availableMarker(at: harness.now) == nil)
            harness.now += .nanoseconds(1)
            #expect(harness.handle(.tick).contains(.changed))
            #expect(harness.tieBreaker.availableMarker(at: harness.now) != nil)
        }
    }

    @Test func markerDroppedByAViewIsNotOfferedAgainUntilTheCooldownEnds() throws {
        var (harness, _) = try makeHarnessWithMarker()
        _ = harness.handle(.installed(Self.viewWithMarker(mark: nil, number: 6), isVoter: true))
        #expect(harness.tieBreaker.availableMarker(at: harness.now) == nil)
        #expect(harness.tieBreaker.availableMarker(at: harness.now + Limits.tieCooldown) != nil)
    }
}

extension [TieBreaker.Effect] {
    fileprivate var queries: [TieBreaker.Query] {
        compactMap { if case .query(let query) = $0 { query } else { nil } }
    }
}
