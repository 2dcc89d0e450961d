import ApusPrimitives
import ApusViews
import Testing

/// Networks and disks on which votes take longer than in a data centre.
@Suite struct VotingPaceTests {
    /// What the others answer, and when it arrives.
    private struct Voters {
        let delay: Duration
        var promised: [NodeName: Ballot] = [:]
        var answers: [(at: Instant, message: ViewMessage)] = []
        var ballots: Set<Ballot> = []

        mutating func receive(_ effects: [ViewAgreement.Effect], at now: Instant) {
            for case .send(let sent, let name, _) in effects {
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
                answers.append((now + delay, message(name.rawValue, sent.number, body)))
            }
        }
    }

    @Test(arguments: [0, 100, 240, 300, 600, 3000]) func a_view_is_decided_however_long_votes_take(milliseconds: Int64)
    {
        var bench = Bench(Example.record(), myself: member("a", generation: 9))
        bench.confirm()
        var voters = Voters(delay: .milliseconds(milliseconds))
        voters.receive(bench.handleAndWrite(.desired(Example.next)), at: bench.now)
        let end = bench.now + .seconds(60)
        while bench.machine.installed != Example.next, bench.now < end {
            let next = voters.answers.indices.min { voters.answers[$0].at < voters.answers[$1].at }
            if let next, voters.answers[next].at <= bench.machine.nextDeadline ?? .distantFuture {
                let answer = voters.answers.remove(at: next)
                bench.now = max(bench.now, answer.at)
                voters.receive(bench.handleAndWrite(.received(answer.message)), at: bench.now)
            } else {
                bench.now = max(bench.now, bench.machine.nextDeadline ?? end)
                voters.receive(bench.handleAndWrite(.tick), at: bench.now)
            }
        }
        #expect(bench.machine.installed == Example.next)
        #expect(voters.ballots.count <= (milliseconds < 250 ? 1 : 8), "it learns how long votes take")
    }
}
