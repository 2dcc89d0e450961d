import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks that each secondary that has its primary's whole log also stores the same tasks and keys.
struct ReplicaChecker {
    /// Replicas remove expired keys by their own clocks, so keys that expire within this time are not compared.
    private static let expiryMargin = Duration.seconds(60)

    let groundTruth: GroundTruth

    private struct Contents {
        var last: LogPosition
        var tasks: Set<TaskID>
        var keys: Set<KeyName> = []
        var lastingKeys: Set<KeyName> = []
    }

    func firstViolation() -> Violation? {
        for ledger in groundTruth.view?.ledgers ?? [] where groundTruth.exemptLedgers[ledger.id] == nil {
            guard let primary = contents(of: ledger.id, on: ledger.primary) else { continue }
            for holder in ledger.secondaries {
                guard let secondary = contents(of: ledger.id, on: holder), secondary.last == primary.last,
                    let difference = difference(between: primary, and: secondary)
                else { continue }
                return Violation(
                    .replicasDiffer,
                    "only one of \(ledger.primary.name) and \(holder.name) has \(difference) of \(ledger.id)",
                    at: groundTruth.world.now)
            }
        }
        return nil
    }

    private func difference(between a: Contents, and b: Contents) -> String? {
        if let task = a.tasks.symmetricDifference(b.tasks).min() { return "task \(task)" }
        // A node that was down during a clock jump counts the jump as elapsed time.
        guard let key = a.lastingKeys.subtracting(b.keys).union(b.lastingKeys.subtracting(a.keys)).min(),
            !groundTruth.applies(.replicaKeys, if: groundTruth.clockError >= Self.expiryMargin)
        else { return nil }
        return "\(key)"
    }

    private func contents(of ledger: LedgerID, on holder: StoreHolder) -> Contents? {
        guard let index = groundTruth.nodeIndex(named: holder.name) else { return nil }
        return SliceMeter.withoutCounting {
            groundTruth.world.nodes[index].inspect { core -> Contents? in
                guard let copy = core.allCopies.first(where: { $0.id == ledger }) else { return nil }
                var contents = Contents(last: copy.last, tasks: Set(copy.state.sortedIDs))
                for binding in copy.state.keys.allBindings {
                    contents.keys.insert(binding.name)
                    if binding.expiresAt > core.now + Self.expiryMargin { contents.lastingKeys.insert(binding.name) }
                }
                return contents
            } ?? nil
        }
    }
}

extension KeyBindings {
    var allBindings: [KeyBinding] {
        (0..<Limits.keyShards).flatMap { shard in
            var (all, isLast) = ([KeyBinding](), false)
            while !isLast {
                var budget = Bound.copy.budget
                let part = nextBindings(of: KeyShard(rawValue: shard), after: all.last?.name, budget: &budget)
                (all, isLast) = (all + part.bindings, part.isLast)
            }
            return all
        }
    }
}
