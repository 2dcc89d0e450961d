import ApusPrimitives
import ApusViews
import Testing

/// Drives a `ViewAgreement` state machine, by default as node a, and collects its effects.
struct AgreementHarness {
    var machine: ViewAgreement
    var effects: [ViewAgreement.Effect] = []
    var now = Instant(nanoseconds: 1_000_000_000)
    var lastWriteTicket: UInt64 = 0

    init(_ record: VoterRecord, myself: Member = member("a", generation: 9), settings: ViewAgreement.Settings = .init())
    {
        machine = ViewAgreement(myself: myself, record: record, settings: settings, seed: 1)
    }

    /// Delivers the confirmations from b and c that a restarted node waits for.
    mutating func confirmAfterRestart() {
        handle(.tick)
        for letter in ["b", "c"] {
            handle(.received(message(letter, 5, .current(requester: machine.myself.id.generation, isRunning: true))))
        }
    }

    /// Handles an event and returns only its effects. Disk writes stay pending.
    @discardableResult
    mutating func handle(_ event: ViewAgreement.Event) -> [ViewAgreement.Effect] {
        effects = []
        machine.handle(event, at: now, into: &effects)
        for case .persist(_, let ticket) in effects { lastWriteTicket = ticket }
        return effects
    }

    /// Handles an event, completes all resulting disk writes, and returns the other effects.
    @discardableResult
    mutating func handleAndPersist(_ event: ViewAgreement.Event) -> [ViewAgreement.Effect] {
        var all = handle(event)
        while all.contains(where: { if case .persist(_, lastWriteTicket) = $0 { true } else { false } }) {
            let more = handle(.persisted(ticket: lastWriteTicket))
            all = all.filter { if case .persist = $0 { false } else { true } } + more
        }
        return all
    }

    mutating func receive(_ letter: String, _ number: UInt64, _ body: ViewMessage.Body, disk: UInt64? = nil)
        -> [ViewAgreement.Effect]
    {
        handleAndPersist(.received(message(letter, number, body, disk: disk)))
    }
}

func message(_ letter: String, _ number: UInt64, _ body: ViewMessage.Body, disk: UInt64? = nil, cluster: UInt64 = 7)
    -> ViewMessage
{
    let from = member(letter, disk: disk)
    return ViewMessage(
        cluster: ClusterID(high: cluster, low: 7),
        sender: .init(id: from.id, disk: from.profile.disk, address: from.profile.peer), number: number, body: body)
}

func ballot(_ round: UInt64, _ letter: String) -> Ballot {
    Ballot(round: round, generation: Generation(letter == "a" ? 9 : 1), name: name(letter))
}

extension [ViewAgreement.Effect] {
    /// A compact description of the effects for comparison in tests, such as `b:promise 2.b` or `install 6`. Omits disk
    /// writes.
    var summary: String {
        compactMap { effect in
            switch effect {
            case .persist: nil
            case .send(let message, let name, _):
                switch message.body {
                case .prepare(let x): "\(name):prepare \(x.round).\(x.name)"
                case .promise(let x, let accepted):
                    "\(name):promise \(x.round).\(x.name)"
                        + (accepted.map { "(\($0.ballot.round).\($0.ballot.name))" } ?? "")
                case .propose(let x, _): "\(name):propose \(x.round).\(x.name)"
                case .accepted(let x): "\(name):accepted \(x.round).\(x.name)"
                case .reject(let x, let y): "\(name):refuse \(x.round).\(x.name)<\(y.round).\(y.name)"
                case .decided(let view): "\(name):decided \(view.number)"
                case .wantView: "\(name):want \(message.number)"
                case .current: "\(name):current \(message.number)"
                }
            case .deliverToExitedVoter(let exited, _): "\(exited.voter.name):directory"
            case .install(let view): "install \(view.number)"
            case .confirmed: "confirmed"
            case .coldStartEnded: "warm"
            case .claim(let number, _): "claim \(number)"
            case .rejected(let rejection, let name):
                switch rejection {
                case .foreignCluster: "\(name) foreign"
                case .invalidView: "\(name) invalid"
                case .conflictingView: "\(name) conflict"
                case .conflictingProposal: "\(name) two proposals"
                }
            }
        }.joined(separator: " ")
    }
}

/// A base view and two alternative successors.
enum Example {
    static let view = makeView("abcd", voters: "abc", ledgers: [ledger(1, "a", "b"), ledger(2, "b", "c")])
    static let next = viewFollowing(view) { $0.ledgers[0].secondaries = [] }
    static let other = viewFollowing(view) { $0.ledgers[1].secondaries = [] }

    static func viewFollowing(_ view: View, _ change: (inout View) -> Void) -> View {
        var view = view
        view.number += 1
        change(&view)
        return view
    }

    static func record(promised: Ballot? = nil, accepted: (Ballot, View)? = nil) -> VoterRecord {
        VoterRecord(
            generation: Generation(8), view: view, promised: promised,
            accepted: accepted.map { AcceptedView(ballot: $0.0, view: $0.1) })
    }
}

/// Table-driven tests of the Paxos acceptor for each combination of state and message.
@Suite struct ViewAcceptorTests {
    struct Case: CustomTestStringConvertible {
        let title: String
        var record = Example.record()
        var from = "b"
        var disk: UInt64?
        var number: UInt64 = 6
        var body: ViewMessage.Body
        var expectedSummary: String
        /// The expected promised and accepted ballots after the message. Nil means unchanged.
        var promised: Ballot?
        var accepted: Ballot?
        var testDescription: String { title }
    }

    static let (one, two, three) = (ballot(1, "b"), ballot(2, "b"), ballot(3, "c"))

    static let cases: [Case] = [
        Case(title: "first prepare", body: .prepare(two), expectedSummary: "b:promise 2.b", promised: two),
        Case(
            title: "repeated prepare", record: Example.record(promised: two), body: .prepare(two),
            expectedSummary: "b:promise 2.b",
            promised: two),
        Case(
            title: "higher prepare", record: Example.record(promised: two), from: "c", body: .prepare(three),
            expectedSummary: "c:promise 3.c", promised: three),
        Case(
            title: "lower prepare", record: Example.record(promised: three), body: .prepare(two),
            expectedSummary: "b:refuse 2.b<3.c", promised: three),
        Case(
            title: "prepare after accepting", record: Example.record(promised: two, accepted: (two, Example.next)),
            from: "c", body: .prepare(three), expectedSummary: "c:promise 3.c(2.b)", promised: three, accepted: two),
        Case(
            title: "propose without prepare", body: .propose(two, Example.next), expectedSummary: "b:accepted 2.b",
            promised: two,
            accepted: two),
        Case(
            title: "propose as promised", record: Example.record(promised: two), body: .propose(two, Example.next),
            expectedSummary: "b:accepted 2.b", promised: two, accepted: two),
        Case(
            title: "lower propose", record: Example.record(promised: three), body: .propose(two, Example.next),
            expectedSummary: "b:refuse 2.b<3.c", promised: three),
        Case(
            title: "repeated propose", record: Example.record(promised: two, accepted: (two, Example.next)),
            body: .propose(two, Example.next), expectedSummary: "b:accepted 2.b", promised: two, accepted: two),
        Case(
            title: "second proposal in the same ballot",
            record: Example.record(promised: two, accepted: (two, Example.next)),
            body: .propose(two, Example.other), expectedSummary: "b two proposals", promised: two, accepted: two),
        Case(
            title: "higher propose replaces the accepted one",
            record: Example.record(promised: two, accepted: (two, Example.next)),
            from: "c", body: .propose(three, Example.other), expectedSummary: "c:accepted 3.c", promised: three,
            accepted: three),
        Case(
            title: "proposal that is not a legal successor",
            body: .propose(
                two,
                Example.viewFollowing(Example.view) {
                    $0.ledgers[0].primary = member("b").replica; $0.ledgers[0].secondaries = []
                }),
            expectedSummary: "b invalid"),
        Case(title: "prepare with another node's ballot", body: .prepare(three), expectedSummary: ""),
        Case(title: "propose with another node's ballot", body: .propose(three, Example.next), expectedSummary: ""),
        Case(title: "prepare from a wiped voter", disk: 1, body: .prepare(two), expectedSummary: ""),
        Case(title: "propose from a wiped voter", disk: 1, body: .propose(two, Example.next), expectedSummary: ""),
        Case(
            title: "prepare from a non-voting member", from: "d", body: .prepare(ballot(1, "d")),
            expectedSummary: ""),
        Case(title: "prepare for the current view", number: 5, body: .prepare(two), expectedSummary: "b:decided 5"),
        Case(
            title: "propose for an older view", number: 3, body: .propose(two, Example.next),
            expectedSummary: "b:decided 5"),
        Case(title: "prepare for a later view", number: 8, body: .prepare(two), expectedSummary: "b:want 5"),
        Case(title: "late promise", number: 5, body: .promise(one, accepted: nil), expectedSummary: ""),
        Case(title: "late acceptance", number: 5, body: .accepted(one), expectedSummary: ""),
        Case(title: "promise without a pending prepare", body: .promise(one, accepted: nil), expectedSummary: ""),
        Case(title: "acceptance without a pending proposal", body: .accepted(one), expectedSummary: ""),
        Case(title: "rejection without a pending proposal", body: .reject(one, promised: two), expectedSummary: ""),
        Case(title: "request for an older view", number: 4, body: .wantView, expectedSummary: "b:decided 5"),
        Case(title: "request for the current view", number: 5, body: .wantView, expectedSummary: "b:current 5"),
        Case(title: "request for a future view", number: 6, body: .wantView, expectedSummary: "b:current 5"),
        Case(title: "decision of the current view", number: 5, body: .decided(Example.view), expectedSummary: ""),
    ]

    @Test(arguments: cases) func acceptorSendsTheExpectedReplyInEachState(example: Case) {
        var harness = AgreementHarness(example.record)
        harness.handleAndPersist(.tick)  // Sends the post-restart confirmation requests.
        #expect(
            harness.receive(example.from, example.number, example.body, disk: example.disk).summary
                == example.expectedSummary)
        #expect(harness.machine.record.promised == example.promised ?? example.record.promised)
        #expect(harness.machine.record.accepted?.ballot == example.accepted ?? example.record.accepted?.ballot)
    }

    @Test func wipedVoterDoesNotVote() {
        for myself in [member("a", generation: 9, disk: 1), member("d")] {
            var harness = AgreementHarness(Example.record(), myself: myself)
            #expect(!harness.machine.isVoter)
            harness.handle(.tick)
            #expect(harness.receive("b", 6, .prepare(Self.two)).summary == "")
            #expect(harness.receive("b", 6, .propose(Self.two, Example.next)).summary == "")
            harness.handle(.desired(Example.next))
            harness.now += .seconds(10)
            #expect(!harness.handle(.tick).summary.contains("prepare"))
        }
    }

    @Test func voteIsSentOnlyAfterItIsDurable() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        #expect(harness.handle(.received(message("b", 6, .prepare(Self.two)))).summary == "")
        let first = harness.lastWriteTicket
        // The reply to a repeated request must also wait for the pending write.
        #expect(harness.handle(.received(message("b", 6, .prepare(Self.two)))).summary == "")
        #expect(harness.lastWriteTicket == first)
        #expect(harness.handle(.received(message("c", 6, .prepare(Self.three)))).summary == "")
        #expect(harness.lastWriteTicket == first + 1)
        #expect(harness.handle(.persisted(ticket: first)).summary == "b:promise 2.b b:promise 2.b")
        #expect(harness.handle(.persisted(ticket: first + 1)).summary == "c:promise 3.c")
    }

    @Test func laterWriteReleasesRepliesWaitingForEarlierWrites() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        harness.handle(.received(message("b", 6, .prepare(Self.two))))
        harness.handle(.received(message("c", 6, .prepare(Self.three))))
        #expect(harness.handle(.persisted(ticket: harness.lastWriteTicket)).summary == "b:promise 2.b c:promise 3.c")
        #expect(harness.handle(.persisted(ticket: 1)).isEmpty)
    }

    @Test func repliesWaitingForASlowDiskAreLimitedInNumber() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.tick)
        for _ in 0..<500 { harness.handle(.received(message("b", 6, .prepare(Self.two)))) }
        #expect(harness.handle(.persisted(ticket: harness.lastWriteTicket)).count == 128)
        #expect(harness.receive("b", 6, .prepare(Self.two)).summary == "b:promise 2.b")
    }

    @Test func unknownWriteTicketDoesNotReleaseLaterReplies() {
        var harness = AgreementHarness(Example.record())
        harness.handle(.persisted(ticket: .max))
        #expect(harness.handle(.received(message("b", 6, .prepare(Self.two)))).summary == "")
    }

    @Test func messageFromAnotherClusterIsRejected() {
        var harness = AgreementHarness(Example.record())
        let foreign = message("b", 6, .prepare(Self.two), cluster: 8)
        #expect(harness.handle(.received(foreign)).summary.hasPrefix("b foreign"))
        #expect(harness.machine.record.promised == nil)
    }
}
