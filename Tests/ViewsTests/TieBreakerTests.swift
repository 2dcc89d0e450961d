import ApusPrimitives
import ApusViews
import Testing

/// The registry as the breaker of ties, as node "a" sees it.
@Suite struct TieBreakerTests {
    struct Desk {
        var tie = TieBreaker(name("a"), seed: 1)
        var now = Instant(nanoseconds: 1_000_000_000)

        mutating func handle(_ event: TieBreaker.Event) -> [TieBreaker.Effect] {
            var effects: [TieBreaker.Effect] = []
            tie.handle(event, at: now, into: &effects)
            return effects
        }

        /// Answers the only question among `effects`.
        mutating func answer(_ effects: [TieBreaker.Effect], _ text: String?) throws -> [TieBreaker.Effect] {
            try handle(.queryCompleted(#require(effects.queries.first), text.flatMap { NodeName($0) }))
        }
    }

    static func view(mark: UInt64?, voters: String = "ab", number: UInt64 = 5) -> View {
        var view = makeView("abcde", voters: voters, ledgers: [ledger(1, "a")], number: number)
        view.tieMarker = mark
        return view
    }

    /// In a view that carries a mark of this node's.
    private func armed() throws -> (Desk, mark: UInt64) {
        var contactNode = Desk()
        _ = contactNode.handle(.installed(Self.view(mark: nil, voters: "abc", number: 4), isVoter: true))
        let effects = contactNode.handle(.connected(isFresh: false))
        #expect(try contactNode.answer(effects, "mark") == [.changed])
        let mark = try #require(contactNode.tie.availableMarker(at: contactNode.now))
        let looks = contactNode.handle(.installed(Self.view(mark: mark), isVoter: true))
        #expect(looks.queries.map(\.name) == [name("mark"), name("missing")], "another one, and a look at this")
        for query in looks.queries { #expect(try contactNode.handle(.queryCompleted(query, name("mark"))).count <= 1) }
        #expect(!contactNode.tie.isMarkerLost)
        return (contactNode, mark)
    }

    @Test func markIsWrittenOnceAndNeverAgain() throws {
        var contactNode = Desk()
        _ = contactNode.handle(.installed(Self.view(mark: nil), isVoter: true))
        #expect(contactNode.tie.nextDeadline == nil && contactNode.tie.availableMarker(at: contactNode.now) == nil)
        let first = contactNode.handle(.connected(isFresh: false))
        let query = try #require(first.queries.first)
        #expect(query.key >= 1 << 63 && query.name == name("mark"))
        #expect(contactNode.handle(.tick).isEmpty, "one at a time")
        // Failed: it may have been written, or be written later. Another one is drawn.
        #expect(contactNode.handle(.queryCompleted(query, nil)).isEmpty)
        contactNode.now = try #require(contactNode.tie.nextDeadline)
        let second = try #require(contactNode.handle(.tick).queries.first)
        #expect(second.key != query.key)
        #expect(contactNode.handle(.queryCompleted(second, name("mark"))) == [.changed])
        #expect(contactNode.tie.availableMarker(at: contactNode.now) == second.key)
        #expect(contactNode.handle(.queryCompleted(query, name("mark"))).isEmpty)
    }

    @Test(arguments: [("abcde", true), ("ab", false)])
    func nothingIsWrittenWhereThereWillBeNoTie(voters: String, isVoter: Bool) {
        var contactNode = Desk()
        _ = contactNode.handle(.connected(isFresh: false))
        #expect(contactNode.handle(.installed(Self.view(mark: nil, voters: voters), isVoter: isVoter)).isEmpty)
        #expect(contactNode.tie.nextDeadline == nil)
    }

    @Test func claimCountsAfterALookAtTheMark() throws {
        var (contactNode, mark) = try armed()
        let claim = contactNode.handle(.claim(number: 6, marker: mark))
        let query = try #require(claim.queries.first)
        #expect(query.key == 6 && query.name == name("a") && query.ttl == Limits.claimTTL)
        #expect(contactNode.handle(.claim(number: 6, marker: mark)).isEmpty, "it is being asked")
        let look = contactNode.handle(.queryCompleted(query, name("a")))
        #expect(look.queries.map(\.key) == [mark] && look.queries.map(\.name) == [name("missing")])
        #expect(try contactNode.answer(look, "mark") == [.granted(number: 6)])
        #expect(Limits.claimTTL > Limits.tieMarkerTTL)
    }

    @Test func claimOfAnotherIsToldAndAskedForAgain() throws {
        var (contactNode, mark) = try armed()
        let claim = contactNode.handle(.claim(number: 6, marker: mark))
        #expect(try contactNode.answer(claim, "b") == [.taken(number: 6, by: name("b"))])
        #expect(contactNode.handle(.claim(number: 6, marker: mark)).queries.count == 1)
    }

    @Test func claimWithoutItsMarkDoesNotCount() throws {
        var (contactNode, mark) = try armed()
        let look = try contactNode.answer(contactNode.handle(.claim(number: 6, marker: mark)), "a")
        #expect(try contactNode.answer(look, "missing") == [.changed])
        #expect(contactNode.tie.isMarkerLost)
        #expect(contactNode.handle(.claim(number: 6, marker: mark)).isEmpty, "it would not count")
    }

    /// A look that was put before the claim says nothing about what happened in between.
    @Test func earlierLookDoesNotConfirmAClaim() throws {
        var (contactNode, mark) = try armed()
        contactNode.now += Limits.tieMarkerCheckInterval
        let early = try #require(contactNode.handle(.tick).queries.first)
        let look = try contactNode.answer(contactNode.handle(.claim(number: 6, marker: mark)), "a")
        #expect(contactNode.handle(.queryCompleted(early, name("mark"))).isEmpty)
        #expect(try contactNode.answer(look, nil).isEmpty, "nobody knows")
        #expect(!contactNode.tie.isMarkerLost)
    }

    @Test func claimsOfOtherViewsAreNotMade() throws {
        var (contactNode, mark) = try armed()
        #expect(contactNode.handle(.claim(number: 7, marker: mark)).isEmpty)
        #expect(contactNode.handle(.claim(number: 6, marker: mark ^ 1)).isEmpty)
    }

    @Test func missingMarkIsNoticedWithoutAClaim() throws {
        var (contactNode, _) = try armed()
        contactNode.now = try #require(contactNode.tie.nextDeadline)
        let look = contactNode.handle(.tick)
        #expect(try contactNode.answer(look, "missing") == [.changed])
        #expect(contactNode.tie.isMarkerLost && contactNode.tie.availableMarker(at: contactNode.now) != nil)
    }

    @Test func answersOfAStoreThatWasEmptiedAreVoid() throws {
        var (contactNode, mark) = try armed()
        let look = try contactNode.answer(contactNode.handle(.claim(number: 6, marker: mark)), "a")
        let fresh = contactNode.handle(.connected(isFresh: true))
        #expect(fresh.contains(.changed) && contactNode.tie.isMarkerLost)
        #expect(contactNode.tie.availableMarker(at: contactNode.now) == nil, "what was written is gone")
        #expect(try contactNode.answer(look, "mark").isEmpty)
        #expect(try contactNode.answer(fresh, "mark") == [.changed])
        #expect(contactNode.tie.availableMarker(at: contactNode.now) != nil)
    }

    @Test func registryThatWasAwayIsTrustedAfterAWhileThatGrows() throws {
        var (contactNode, _) = try armed()
        for wait in [5, 10, 20] {
            #expect(contactNode.handle(.disconnected) == [.changed])
            #expect(contactNode.tie.isMarkerLost && contactNode.tie.availableMarker(at: contactNode.now) == nil)
            contactNode.now += .seconds(1)
            let back = contactNode.handle(.connected(isFresh: false))
            for query in back.queries { _ = contactNode.handle(.queryCompleted(query, name("mark"))) }
            #expect(!contactNode.tie.isMarkerLost && contactNode.tie.availableMarker(at: contactNode.now) == nil)
            contactNode.now += .seconds(wait) - .nanoseconds(1)
            #expect(contactNode.tie.availableMarker(at: contactNode.now) == nil)
            contactNode.now += .nanoseconds(1)
            #expect(contactNode.handle(.tick).contains(.changed))
            #expect(contactNode.tie.availableMarker(at: contactNode.now) != nil)
        }
    }

    @Test func markThatOthersDropIsNotForcedOnThem() throws {
        var (contactNode, _) = try armed()
        _ = contactNode.handle(.installed(Self.view(mark: nil, number: 6), isVoter: true))
        #expect(contactNode.tie.availableMarker(at: contactNode.now) == nil)
        #expect(contactNode.tie.availableMarker(at: contactNode.now + Limits.tieCooldown) != nil)
    }
}

extension [TieBreaker.Effect] {
    fileprivate var queries: [TieBreaker.Query] {
        compactMap { if case .query(let query) = $0 { query } else { nil } }
    }
}
