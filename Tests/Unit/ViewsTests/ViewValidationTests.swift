import ApusPrimitives
import ApusViews
import Testing

/// Tests the rejection of malformed views from peers or disks, and of illegal view transitions.
@Suite struct ViewValidationTests {
    struct Case: CustomTestStringConvertible {
        let title: String
        let change: @Sendable (inout View) -> Void
        var testDescription: String { title }
    }

    static let malformed: [Case] = [
        Case(title: "view number 0") { $0.number = 0 },
        Case(title: "members out of order") { $0.members.swapAt(0, 1) },
        Case(title: "duplicate member") { $0.members.append(member("d", generation: 2)) },
        Case(title: "no voters") { $0.voters = [] },
        Case(title: "tiebreaker mark with three voters") { $0.tieMarker = 1 },
        Case(title: "exits out of order") { $0.exits = [member("z").id, member("y").id] },
        Case(title: "duplicate exit") { $0.exits = [member("z").id, member("z").id] },
        Case(title: "exit of a current member") { $0.exits = [member("a").id] },
        Case(title: "voters out of order") { $0.voters.swapAt(0, 1) },
        Case(title: "voter with a different disk") { $0.voters[0].store = StoreID(1) },
        Case(title: "voter that is not a member") { $0.voters[2] = member("z").voter },
        Case(title: "nine voters") { view in
            view.members = "abcdefghi".map { member(String($0)) }
            view.voters = view.members.map(\.voter)
        },
        Case(title: "duplicate ledger") { $0.ledgers[1].id = LedgerID(1) },
        Case(title: "ledger 0") { $0.ledgers[0].id = LedgerID(0) },
        Case(title: "next ledger ID is in use") { $0.nextLedger = LedgerID(2) },
        Case(title: "term 0") { $0.ledgers[0].term = Term(0) },
        Case(title: "primary is its own secondary") { $0.ledgers[0].secondaries = [member("a").replica] },
        Case(title: "secondaries out of order") { $0.ledgers[0].secondaries = ["c", "b"].map { member($0).replica } },
        Case(title: "too many secondaries") {
            $0.ledgers[0].secondaries = "bcdefghi".map { member(String($0)).replica }
        },
        Case(title: "one shard missing") { $0.shards.removeLast() },
        Case(title: "shard of an unlisted ledger") { $0.shards[255] = LedgerID(9) },
        Case(title: "unassigned shard although ledgers exist") { $0.shards[0] = LedgerID(0) },
        Case(title: "shard without any ledger") { $0.ledgers = [] },
        Case(title: "zero replicas") { $0.settings.copies = 0 },
        Case(title: "six replicas") { $0.settings.copies = 6 },
        Case(title: "too many lost ledgers") {
            $0.losses = (0..<17).map { LedgerLoss(ledger: LedgerID($0), primary: name("z"), view: 1) }
        },
        Case(title: "too many ledgers") { view in
            view.ledgers = (1...1025).map { ledger($0, "a") }
            view.nextLedger = LedgerID(2000)
        },
        Case(title: "too many members") { view in
            view.members += (0..<253).map { number in
                Member(
                    id: NodeID(name: name("n\(1000 + number)"), generation: Generation(1)), profile: member("a").profile
                )
            }
        },
    ]

    @Test(arguments: malformed) func malformedViewIsRejected(example: Case) throws {
        var view = Example.view
        try view.validate()
        example.change(&view)
        #expect {
            try view.validate()
        } throws: { error in
            if case .malformed = error as? ViewError { true } else { false }
        }
    }

    static let illegal: [Case] = [
        Case(title: "a number is skipped") { $0.number += 1 },
        Case(title: "different cluster") { $0.cluster = ClusterID(high: 0, low: 0) },
        Case(title: "the term decreases") { $0.ledgers[0].term = Term(2) },
        Case(title: "different primary in the same term") {
            $0.ledgers[0].primary = member("b").replica
            $0.ledgers[0].secondaries = []
        },
        Case(title: "an unlisted replica takes over") {
            $0.ledgers[0].primary = member("c").replica
            $0.ledgers[0].term = Term(4)
        },
        Case(title: "a failover lists a learner") {
            $0.ledgers[0].term = Term(4)
            $0.ledgers[0].secondaries.append(member("c").replica)
        },
        Case(title: "a wiped store takes over") {
            $0.ledgers[0].primary.store = StoreID(1)
            $0.ledgers[0].term = Term(4)
        },
        Case(title: "a restarted primary resumes its term") { $0.members[0].id = member("a", generation: 2).id },
        Case(title: "different founder") { $0.ledgers[0].founder = member("c").replica },
        Case(title: "exit of a non-member") { $0.exits = [member("z").id] },
        Case(title: "exit of a different generation") { $0.exits = [member("d", generation: 2).id] },
        Case(title: "a ledger ID is reused") { $0.ledgers.insert(ledger(2, "c"), at: 1) },
        Case(title: "the next ledger ID decreases") {
            $0.ledgers.removeLast()
            $0.shards = Array(repeating: LedgerID(1), count: Limits.keyShards)
            $0.nextLedger = LedgerID(3)
        },
        Case(title: "a new ledger with secondaries") {
            $0.ledgers.append(ledger(4, "c", "d"))
            $0.nextLedger = LedgerID(5)
        },
    ]

    static let before = makeView("abcd", voters: "abc", ledgers: [ledger(1, "a", "b", term: 3), ledger(3, "b", "c")])

    @Test(arguments: illegal) func illegalViewTransitionIsRejected(example: Case) throws {
        var view = Example.viewFollowing(Self.before) { _ in }
        try view.validate(after: Self.before)
        example.change(&view)
        try view.validate()
        #expect {
            try view.validate(after: Self.before)
        } throws: { error in
            if case .illegalChange = error as? ViewError { true } else { false }
        }
    }
}
