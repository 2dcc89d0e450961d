import ApusPrimitives

/// The reason why a view is rejected.
public enum ViewError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The view violates an invariant of `View`.
    case malformed(String)
    /// The view is not a legal successor of the previous view.
    case illegalChange(String)

    public var description: String {
        switch self {
        case .malformed(let errorMessage): "invalid cluster configuration: \(errorMessage)"
        case .illegalChange(let errorMessage): "invalid change to the cluster configuration: \(errorMessage)"
        }
    }
}

extension View {
    /// Throws if the view violates an invariant. Call this for every view that is read from a peer or from disk.
    public func validate() throws(ViewError) {
        func require(_ condition: Bool, errorMessage: @autoclosure () -> String) throws(ViewError) {
            guard condition else { throw .malformed(errorMessage()) }
        }
        func isSortedByName(_ holders: [StoreHolder]) -> Bool {
            zip(holders, holders.dropFirst()).allSatisfy { $0.name < $1.name }
        }

        try require(number >= 1, errorMessage: "the configuration version must be at least 1")
        try require(members.count <= Limits.members, errorMessage: "too many members (\(members.count))")
        try require(
            zip(members, members.dropFirst()).allSatisfy { $0.id.name < $1.id.name },
            errorMessage: "members are not sorted by name")
        try require((1...Limits.voters).contains(voters.count), errorMessage: "invalid voter count (\(voters.count))")
        try require(isSortedByName(voters), errorMessage: "voters are not sorted by name")
        for voter in voters {
            try require(
                member(voter.name)?.voter == voter,
                errorMessage: "voter \(voter) does not match the name and data directory of any member")
        }
        try require(
            tieMarker == nil || voters.count == 2,
            errorMessage: "the Redis tiebreaker requires exactly 2 voters, found \(voters.count)"
        )
        try require(exits.count <= Limits.members, errorMessage: "too many departed nodes (\(exits.count))")
        try require(zip(exits, exits.dropFirst()).allSatisfy { $0 < $1 }, errorMessage: "departed nodes are not sorted")
        try require(exits.allSatisfy { member($0) == nil }, errorMessage: "a current member is listed as departed")
        try require(ledgers.count <= Limits.ledgers, errorMessage: "too many ledgers (\(ledgers.count))")
        try require(
            zip(ledgers, ledgers.dropFirst()).allSatisfy { $0.id < $1.id },
            errorMessage: "ledgers (task partitions) are not sorted by ID")
        try require(nextLedger.rawValue >= 1, errorMessage: "the next ledger (task partition) ID must be at least L1")
        for ledger in ledgers {
            try require(
                ledger.id.rawValue >= 1 && ledger.id < nextLedger,
                errorMessage:
                    "task partition ID \(ledger.id) must be at least L1 and below the next unused ID \(nextLedger)")
            try require(
                ledger.term >= .first,
                errorMessage: "task partition \(ledger.id) has invalid ownership epoch \(ledger.term)")
            try require(
                ledger.secondaries.count < Limits.replicas,
                errorMessage: "task partition \(ledger.id) has too many replicas (\(ledger.secondaries.count))")
            try require(
                isSortedByName(ledger.secondaries),
                errorMessage: "the replicas of task partition \(ledger.id) are not sorted by name")
            try require(
                ledger.secondaries.allSatisfy { $0.name != ledger.primary.name },
                errorMessage: "the owner of task partition \(ledger.id) is also listed as its replica")
        }
        try require(shards.count == Limits.keyShards, errorMessage: "invalid key shard count (\(shards.count))")
        if ledgers.isEmpty {
            try require(
                shards.allSatisfy { $0.rawValue == 0 }, errorMessage: "a key shard belongs to an unlisted ledger")
        } else {
            let listed = Set(ledgers.map(\.id))
            try require(shards.allSatisfy(listed.contains), errorMessage: "a key shard belongs to an unlisted ledger")
            for move in moves {
                let isMove = listed.contains(move.to) && shards[move.shard.rawValue] != move.to
                try require(
                    isMove,
                    errorMessage: "a key shard is moving to its current ledger (task partition) or to an unknown one")
            }
        }
        try require(
            !ledgers.isEmpty || moves.isEmpty,
            errorMessage: "a key shard move is planned, but there are no ledgers (task partitions)"
        )
        try require(
            zip(moves, moves.dropFirst()).allSatisfy { $0.shard < $1.shard },
            errorMessage: "key shard moves are not sorted by shard")
        try settings.validate()
        try require(losses.count <= Limits.lostLedgers, errorMessage: "too many lost task partitions (\(losses.count))")
    }

    /// Throws if this view is not a legal successor of `previousView`. Safety depends on these rules, so they apply to
    /// every proposer:
    ///
    /// - A ledger's term never decreases, and increases when its primary changes or restarts.
    /// - A failover lists only replicas that `previousView` listed.
    /// - Ledger IDs are never reused.
    /// - A ledger's founder (the member for which it was created) changes only after the ledger has failed over to
    ///   another node, and only to the new primary.
    /// - In a forced view, every term increases by the same amount as the view number, and new ledger IDs leave a gap.
    public func validate(after previousView: View) throws(ViewError) {
        func require(_ condition: Bool, errorMessage: @autoclosure () -> String) throws(ViewError) {
            guard condition else { throw .illegalChange(errorMessage()) }
        }
        try validate()
        try require(
            cluster == previousView.cluster,
            errorMessage: "the new configuration has a different cluster ID than the current one")
        let isForced = isForced(after: previousView)
        for (shard, ledger) in previousView.shards.enumerated()
        where shards[shard] != ledger && self.ledger(ledger) != nil {
            let isPlanned = previousView.moves.contains { $0.shard.rawValue == shard && $0.to == shards[shard] }
            try require(isPlanned, errorMessage: "key shard \(shard) moved to another task partition unexpectedly")
        }
        try require(
            number == previousView.number &+ 1 || isForced,
            errorMessage: "version \(number) cannot directly follow version \(previousView.number)")
        let (firstNew, overflow) = previousView.nextLedger.rawValue.addingReportingOverflow(
            isForced ? Limits.forcedLedgerJump : 0)
        try require(
            !overflow && nextLedger.rawValue >= firstNew,
            errorMessage: "the next ledger (task partition) ID decreased, or did not skip ahead in a forced recovery")
        try require(
            exits.allSatisfy { previousView.member($0) != nil },
            errorMessage: "a node is listed as departed but was never a member")
        for ledger in ledgers {
            guard let before = previousView.ledger(ledger.id) else {
                try require(
                    ledger.id.rawValue >= firstNew,
                    errorMessage: "task partition ID \(ledger.id) may have been used before")
                try require(
                    ledger.secondaries.isEmpty,
                    errorMessage: "new task partition \(ledger.id) lists replicas that have no data yet")
                continue
            }
            let isSuccession =
                ledger.term > before.term && ledger.founder == ledger.primary && before.primary != before.founder
            try require(
                ledger.founder == before.founder || isSuccession,
                errorMessage: "the original owner of task partition \(ledger.id) changed")
            if isForced {
                let jump = number &- previousView.number
                try require(
                    ledger.term.rawValue &- before.term.rawValue == jump,
                    errorMessage:
                        "the ownership epoch of task partition \(ledger.id) did not skip ahead in a forced recovery")
            }
            if ledger.term == before.term {
                try require(
                    ledger.primary == before.primary,
                    errorMessage: "the owner of task partition \(ledger.id) changed without a new ownership epoch")
                let process = previousView.member(before.primary.name)?.id
                try require(
                    !isAvailable(ledger) || member(ledger.primary.name)?.id == process,
                    errorMessage: "the owner of task partition \(ledger.id) restarted without a new ownership epoch")
            } else {
                try require(
                    ledger.term > before.term,
                    errorMessage: "the ownership epoch of task partition \(ledger.id) decreased")
                let listed = before.replicas
                try require(
                    ledger.replicas.allSatisfy(listed.contains),
                    errorMessage:
                        "the failover of task partition \(ledger.id) names a node that was not one of its replicas")
            }
        }
    }
}
