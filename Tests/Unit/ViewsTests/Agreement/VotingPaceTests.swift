import ApusPrimitives
import Testing

@testable import ApusViews

/// Tests agreement on networks and disks that are slower than those in a data center.
@Suite struct VotingPaceTests {
    /// Simulates the other voters, whose responses arrive after a fixed delay.
    private struct Voters {
        var delay: Duration
        /// The requests that are sent before this time get no response.
        var unreachableUntil = Instant.zero
        var promised: [NodeName: Ballot] = [:]
        var responses: [(at: Instant, message: ViewMessage)] = []
        var ballots: Set<Ballot> = []

        mutating func receive(_ effects: [ViewAgreement.Effect], at now: Instant) {
            for case .send(let sent, let name, _) in effects where now >= unreachableUntil {
                let body: ViewMessage.Body
                switch sent.body {
                case .prepare(let ballot):
                    ballots.insert(ballot)
                    promised[name] = ballot
                    body = .promise(ballot, accepted: nil)
                case .propose(let ballot, _):
                    guard let last = promised[name] else { continue }
                    body = ballot < last ? .reject(ballot, promised: last) : .accepted(ballot)
                default: continue
                }
                responses.append((now + delay, message(name.rawValue, sent.number, body)))
            }
        }
    }

    /// Runs the agreement until it installs `view`, for at most a minute.
    private func decide(_ view: View, in harness: inout AgreementHarness, with voters: inout Voters) {
        voters.receive(harness.handleAndPersist(.desired(view)), at: harness.now)
        let end = harness.now + .seconds(60)
        while harness.machine.installed != view, harness.now < end {
            let next = voters.responses.indices.min { voters.responses[$0].at < voters.responses[$1].at }
            if let next, voters.responses[next].at <= harness.machine.nextDeadline ?? .distantFuture {
                let response = voters.responses.remove(at: next)
                harness.now = max(harness.now, response.at)
                voters.receive(harness.handleAndPersist(.received(response.message)), at: harness.now)
            } else {
                harness.now = max(harness.now, harness.machine.nextDeadline ?? end)
                voters.receive(harness.handleAndPersist(.tick), at: harness.now)
            }
        }
        #expect(harness.machine.installed == view)
    }

    @Test(arguments: [0, 100, 240, 300, 600, 3000]) func viewIsDecidedRegardlessOfVoteLatency(milliseconds: Int64) {
        var harness = AgreementHarness(Example.record(), myself: member("a", generation: 9))
        harness.confirmAfterRestart()
        var voters = Voters(delay: .milliseconds(milliseconds))
        decide(Example.next, in: &harness, with: &voters)
        #expect(voters.ballots.count <= (milliseconds < 250 ? 1 : 8), "the node learns how long votes take")
    }

    @Test func unansweredRequestOfAnEarlierViewIsNotTakenForASlowVote() {
        let myself = member("a", generation: 9)
        let ballot = Ballot(round: 1, generation: myself.id.generation, name: myself.id.name)
        var pace = VotingPace()
        let later = Instant.zero + .seconds(60)
        for time in [Instant.zero, later] { pace.recordVoteRequest(ballot, isProposal: false, at: time) }
        pace.recordVote(
            ballot, isProposal: false, by: myself.voter, majoritySize: 1, baseTimeout: .milliseconds(250), at: later)
        #expect(pace.factor == 1)
    }

    @Test func lostRequestAfterSlowVotesDoesNotDelayTheNextView() {
        var harness = AgreementHarness(Example.record(), myself: member("a", generation: 9))
        harness.confirmAfterRestart()
        var voters = Voters(delay: .seconds(3))
        decide(Example.next, in: &harness, with: &voters)

        var view = Example.next
        view.number += 1
        let start = harness.now
        voters = Voters(delay: .zero, unreachableUntil: start + .milliseconds(100))
        decide(view, in: &harness, with: &voters)
        #expect(harness.now - start <= .milliseconds(250))
    }
}
