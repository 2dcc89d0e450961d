import ApusPrimitives
import ApusViews

/// Records the history of the whole cluster, which no single node knows, and checks the view invariants against it.
struct ViewOracle {
    struct Vote: Hashable {
        var number: UInt64
        var ballot: Ballot
    }

    let seed: UInt64
    /// Every view that any node has installed, by number.
    var views: [UInt64: View] = [:]
    /// The durable votes for each ballot. Voters are identified by their actual disks, not by the disks that they
    /// claim.
    private var accepted: [Vote: (view: View, votes: [StoreHolder: VoteContext])] = [:]
    private var pending: [NodeName: [(ticket: UInt64, vote: Vote, view: View, setting: VoteContext)]] = [:]
    /// The number of each view's predecessor.
    private var parents: [UInt64: UInt64] = [:]
    /// The node to which the registry granted each view number.
    private var claims: [UInt64: NodeName] = [:]

    /// The state of the cluster when a vote was cast.
    struct VoteContext {
        /// Voters whose process was running and confirmed.
        var living: Set<StoreHolder>
    }
    private var primaries: [LedgerID: [Term: StoreHolder]] = [:]
    /// The number of the view on each node's disk when its process started.
    private var startedIn: [NodeName: UInt64] = [:]
    /// Nodes that started with a view that a majority of its voters had already replaced.
    private var stale: Set<NodeName> = []
    /// Whether no live node has a view, so that the cluster is not expected to settle.
    var hasNoCluster = false
    /// Whether an operator has forced a view.
    var isRecovered = false
    /// Counts of views decided by one of two voters, with a claim and with exit proof.
    private(set) var claimed = 0
    private(set) var alone = 0
    /// The number of times that a survivor wrote a vote into the directory of an exited voter.
    private(set) var votesInDirectories = 0
    /// The number of the view that the voters of each view have decided.
    private var successors: [UInt64: UInt64] = [:]

    init(seed: UInt64) { self.seed = seed }

    mutating func recordStart(_ node: SimulatedCluster.Node, isStale: Bool) {
        if isStale { stale.insert(node.name) } else { stale.remove(node.name) }
        pending[node.name] = []
        startedIn[node.name] = node.durable.view?.number ?? 0
    }

    mutating func recordCrash(_ node: SimulatedCluster.Node) { pending[node.name] = [] }

    mutating func recordPendingWrite(
        _ record: VoterRecord, ticket: UInt64, by node: SimulatedCluster.Node, living: Set<StoreHolder>
    ) {
        guard let accept = record.accepted, let view = record.view else { return }
        parents[accept.view.number] = view.number
        pending[node.name, default: []].append(
            (
                ticket, Vote(number: accept.view.number, ballot: accept.ballot), accept.view,
                VoteContext(living: living)
            ))
    }

    mutating func recordVoteInDirectory(of node: SimulatedCluster.Node) {
        if node.durable.accepted != nil { votesInDirectories += 1 }
        recordPendingWrite(node.durable, ticket: 0, by: node, living: [])
        recordWrite(upTo: 0, by: node)
    }

    mutating func recordClaim(_ number: UInt64, to name: NodeName) throws(Violation) {
        if let other = claims[number], other != name {
            throw makeViolation("\(other) and \(name) both have view \(number)")
        }
        claims[number] = name
    }

    mutating func recordForcedView(_ view: View, after previous: View) {
        parents[view.number] = previous.number
        operatorForcedViews.insert(view.number)
    }
    private var operatorForcedViews: Set<UInt64> = []

    mutating func recordWrite(upTo ticket: UInt64, by node: SimulatedCluster.Node) {
        for entry in pending[node.name] ?? [] where entry.ticket <= ticket {
            let voter = StoreHolder(name: node.name, store: node.disk)
            // Only the first write counts, because later records contain the same vote again.
            if accepted[entry.vote]?.votes[voter] == nil {
                accepted[entry.vote, default: (entry.view, [:])].votes[voter] = entry.setting
            }
        }
        pending[node.name]?.removeAll { $0.ticket <= ticket }
    }

    mutating func checkConfirmation(_ node: SimulatedCluster.Node) throws(Violation) {
        let number = node.machine?.installed?.number ?? 0
        guard number >= startedIn[node.name] ?? 0 else {
            throw makeViolation("\(node.name) is confirmed in an older view")
        }
        guard number > startedIn[node.name] ?? 0 || !stale.contains(node.name) else {
            throw makeViolation("\(node.name) is confirmed in view \(number), which a majority of its voters has left")
        }
    }

    mutating func checkInstalledView(_ view: View, promotions: [LearnerPromotion]) throws(Violation) {
        if let known = views[view.number] {
            guard known == view else { throw makeViolation("there are two different views \(view.number)") }
            return
        }
        views[view.number] = view
        guard view.number > 1 else { return try checkPrimaries(of: view) }
        guard let parent = parents[view.number], let previous = views[parent] else {
            throw makeViolation("view \(view.number) was decided by voters that did not know the previous view")
        }
        if !operatorForcedViews.contains(view.number) {
            guard isDecided(view, after: previous) else {
                throw makeViolation("view \(view.number) was not accepted by a quorum")
            }
            if let other = successors.updateValue(view.number, forKey: parent) {
                throw makeViolation("views \(other) and \(view.number) both follow view \(parent)")
            }
        }
        try checkPrimaries(of: view)
        try checkChange(from: previous, to: view, promotions)
    }

    private mutating func isDecided(_ view: View, after previous: View) -> Bool {
        let ballots = accepted.filter { $0.key.number == view.number && $0.value.view == view }.values.map { ballot in
            ballot.votes.filter { previous.voters.contains($0.key) }
        }
        if ballots.contains(where: { $0.count >= previous.majority }) { return true }
        // Only one of two voters may decide without a majority, and only if the other was absent.
        for ballot in ballots where previous.voters.count == 2 {
            let missing = previous.voters.filter { ballot[$0] == nil }
            if previous.tieMarker != nil {
                guard let voter = ballot.keys.first, claims[view.number] == voter.name else { continue }
                claimed += 1
                return true
            }
            guard let vote = ballot.values.first, vote.living.isDisjoint(with: missing) else { continue }
            alone += 1
            return true
        }
        return false
    }

    private mutating func checkPrimaries(of view: View) throws(Violation) {
        for ledger in view.ledgers {
            let terms = primaries[ledger.id] ?? [:]
            if let primary = terms[ledger.term], primary != ledger.primary {
                throw makeViolation("\(ledger.id) has two primaries in term \(ledger.term)")
            }
            primaries[ledger.id, default: [:]][ledger.term] = ledger.primary
        }
    }

    /// Checks the rules for view transitions, independently of the planner and `validate(after:)`.
    private func checkChange(from previous: View, to view: View, _ promotions: [LearnerPromotion]) throws(Violation) {
        for ledger in view.ledgers {
            guard let before = previous.ledgers.first(where: { $0.id == ledger.id }) else {
                let first = view.number < Limits.forcedJump ? Term.first : Term(view.number)
                guard primaries[ledger.id]?.count == 1, ledger.term == first, ledger.secondaries.isEmpty else {
                    throw makeViolation("the new ledger \(ledger.id) existed before")
                }
                continue
            }
            guard ledger.term >= before.term else { throw makeViolation("the term of \(ledger.id) decreased") }
            let added = Set(ledger.replicas).subtracting(before.replicas)
            for replica in added {
                let wasRequested = promotions.contains {
                    $0.ledger == ledger.id && $0.view == previous.number && $0.term == ledger.term
                        && $0.learner == replica
                }
                guard wasRequested, ledger.term == before.term else {
                    throw makeViolation("view \(view.number) lists \(replica) for \(ledger.id) without a request")
                }
            }
            let primary = ledger.primary.name
            if ledger.term == before.term, view.isAvailable(ledger),
                view.member(primary)?.id != previous.member(primary)?.id
            {
                throw makeViolation("a restarted primary of \(ledger.id) continues in term \(ledger.term)")
            }
        }
        for lost in previous.ledgers where !view.ledgers.contains(where: { $0.id == lost.id }) {
            guard !previous.isAvailable(lost) || view.shards.allSatisfy({ $0 != lost.id }) else {
                throw makeViolation("the deleted ledger \(lost.id) owns key shards")
            }
        }
    }

    private func makeViolation(_ message: String) -> Violation { Violation(seed: seed, message: message) }
}

extension View {
    var summary: String {
        let ledgers = ledgers.map { "\($0.id).\($0.term) \($0.primary) +\($0.secondaries)" }.joined(separator: ", ")
        return "view \(number): members \(members.map(\.id)), voters \(voters), \(ledgers)"
    }
}

extension ViewMessage.Body {
    var summary: String {
        switch self {
        case .prepare(let ballot): "prepare \(ballot)"
        case .promise(let ballot, let accepted): "promise \(ballot), accepted \(accepted.map { "\($0.ballot)" } ?? "-")"
        case .propose(let ballot, _): "propose \(ballot)"
        case .accepted(let ballot): "accepted \(ballot)"
        case .reject(let ballot, let promised): "refuse \(ballot) for \(promised)"
        case .decided: "decided"
        case .wantView: "wantView"
        case .current: "current"
        }
    }
}
