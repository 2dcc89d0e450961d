public import ApusPrimitives

/// A preview of a forced recovery for the operator: which voters are missing, and which ledgers would be lost.
public struct RecoveryPreview: Hashable, Sendable {
    public struct Ledger: Hashable, Sendable {
        public var id: LedgerID
        /// The node for which the ledger was created.
        public var founder: NodeName
        public var primary: NodeName
        /// All replicas that the view lists.
        public var replicas: [NodeName]
        /// The listed replicas that are alive and still have their data.
        public var living: [NodeName]
    }

    /// A voter of the view that is unavailable.
    public struct MissingVoter: Hashable, Sendable {
        public var name: NodeName
        /// Whether the voter's node is running, but with a different disk. The disk with its voting record is then lost
        /// or not mounted.
        public var hasOtherDisk: Bool
    }

    public var viewNumber: UInt64
    public var voters: Int
    public var missingVoters: [MissingVoter]
    /// The ledgers whose replicas in the view are all unavailable. A forced recovery loses their tasks, unless a node
    /// with a replica comes back first.
    public var lostLedgers: [Ledger]
    /// The ledgers that have a living replica and survive the recovery.
    public var keptLedgers: [Ledger]
    /// The subset of `keptLedgers` that waits for an absent replica, because the living replicas have restarted and may
    /// have lost entries. A forced recovery continues from the living replicas.
    public var waitingLedgers: [Ledger]
}

extension RecoveryPreview {
    /// Describes the recovery that the planner would force after `view`.
    public init(_ view: View, _ observed: Observations) {
        viewNumber = view.number
        voters = view.voters.count
        missingVoters = view.voters.filter { !ViewPlanner.isVoterAlive($0, in: observed) }.map { voter in
            MissingVoter(
                name: voter.name,
                hasOtherDisk: observed.nodes.contains { $0.id.name == voter.name && $0.condition == .alive })
        }
        let situation = PlannedMembers(view, ViewPlanner.observationsMarkingMissingMembersGone(of: view, in: observed))
        let ledgers = view.ledgers.map { ledger in
            Ledger(
                id: ledger.id, founder: ledger.founder.name, primary: ledger.primary.name,
                replicas: ledger.replicas.map(\.name),
                living: ledger.replicas.filter(situation.isAlive).map(\.name))
        }
        lostLedgers = ledgers.filter(\.living.isEmpty)
        keptLedgers = ledgers.filter { !$0.living.isEmpty }
        waitingLedgers = zip(view.ledgers, ledgers).filter { assignment, ledger in
            (1..<ledger.replicas.count).contains(ledger.living.count) && !view.isAvailable(assignment)
        }.map(\.1)
    }

    /// The number of available voters.
    public var livingVoters: Int { voters - missingVoters.count }
    /// The number of voters needed to decide a view normally.
    public var majority: Int { voters / 2 + 1 }
    /// Whether a forced recovery is needed, because fewer than a majority of the voters are available. A cluster with a
    /// majority recovers by itself, and rejects a forced recovery.
    public var isNeeded: Bool { livingVoters < majority }
}
