import ApusPrimitives
import ApusViews

/// Returns the node name for a letter. By default, `member(_:)` gives that node generation 1, and disk and store IDs
/// derived from the letter.
func name(_ letter: String) -> NodeName {
    guard let name = NodeName(letter) else { preconditionFailure("invalid name: \(letter)") }
    return name
}

func member(_ letter: String, generation: UInt64 = 1, disk: UInt64? = nil, store: UInt64? = nil) -> Member {
    let base = UInt64(letter.utf8.first ?? 0) << 8
    func address(_ port: UInt16) -> Address { Address(host: letter, port: port) }
    return Member(
        id: NodeID(name: name(letter), generation: Generation(generation)),
        profile: MemberProfile(
            gossip: address(1), peer: address(2), http: address(3), disk: StoreID(disk ?? base),
            store: StoreID(store ?? base + 1), slots: 4))
}

/// Returns a ledger assignment. `ledger(1, "a", "bc", term: 3)` is L1 in term 3, with primary a and secondaries b
/// and c.
func ledger(_ id: UInt32, _ primary: String, _ secondaries: String = "", term: UInt64 = 1, founder: String? = nil)
    -> LedgerAssignment
{
    LedgerAssignment(
        id: LedgerID(id), term: Term(term), primary: member(primary).replica,
        secondaries: secondaries.map { member(String($0)).replica }, founder: member(founder ?? primary).replica)
}

/// Returns a view with one member per letter. The key shards are divided equally among the ledgers whose primary is
/// their founder, or among all ledgers if there are none.
func makeView(
    _ members: String, voters: String, ledgers: [LedgerAssignment], number: UInt64 = 5, copies: UInt8 = 2
) -> View {
    let homes = ledgers.filter { $0.primary == $0.founder }.map(\.id)
    let owners = homes.isEmpty ? ledgers.map(\.id) : homes
    let share = owners.isEmpty ? 0 : (Limits.keyShards / 2 + owners.count - 1) / owners.count
    return View(
        number: number, cluster: ClusterID(high: 7, low: 7), members: members.map { member(String($0)) },
        voters: voters.map { member(String($0)).voter }, ledgers: ledgers,
        nextLedger: LedgerID((ledgers.last?.id.rawValue ?? 0) + 1),
        shards: (0..<Limits.keyShards).map { owners.isEmpty ? LedgerID(0) : owners[$0 / 2 / share] },
        settings: ClusterSettings(copies: copies))
}

func observedNode(
    _ member: Member, _ condition: ObservedNode.Condition = .alive, draining: Bool = false, linked: Bool = true
) -> ObservedNode {
    ObservedNode(
        id: member.id, profile: member.profile, condition: condition, isDraining: draining, isLinked: linked)
}

/// Returns observations of the default members named in `alive`, followed by `others`.
func observations(alive: String, _ others: ObservedNode...) -> Observations {
    Observations(nodes: alive.map { observedNode(member(String($0))) } + others)
}

extension ViewPlanner {
    /// Plans the next view after every queried replica that has no position in `observed` has reported an empty,
    /// verified log.
    static func surveyedView(after view: View, given observed: Observations) -> View? {
        var observed = observed
        for (ledger, replica) in replicasToQuery(after: view, given: observed)
        where !observed.positions.contains(where: { $0.ledger == ledger && $0.replica == replica }) {
            observed.positions.append(ReplicaPosition(ledger: ledger, replica: replica, term: Term(0), sequence: 0))
        }
        return nextView(after: view, given: observed)
    }
}

extension View {
    /// A compact description of the ledgers for comparison in tests, such as `L1.3 a+bc L2.1 b`.
    var ledgerSummary: String {
        ledgers.map { ledger in
            let secondaries = ledger.secondaries.map(\.name.rawValue).joined()
            return "\(ledger.id).\(ledger.term) \(ledger.primary.name)" + (secondaries.isEmpty ? "" : "+" + secondaries)
        }.joined(separator: " ")
    }
    var memberSummary: String { members.map(\.id.name.rawValue).joined() }
    var voterSummary: String { voters.map(\.name.rawValue).joined() }
}
