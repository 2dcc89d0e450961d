import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks that a ledger accepts no idempotency key beyond its memory limit, in runs that configure a small limit.
///
/// A ledger also stores keys that it cannot refuse: those of the shards that it takes over, and internal ones. They can
/// take it over the limit by any amount, so the check is on each newly accepted task instead of on the total.
struct KeyCapacityChecker {
    private struct Sample {
        let term: Term
        let lastSequence: UInt64
    }

    private var samples: [LedgerID: Sample] = [:]

    mutating func problem(in served: ServedLedger, _ groundTruth: GroundTruth) -> String? {
        guard let limit = groundTruth.world.settings.maxKeyBytes else { return nil }
        let copy = served.copy
        let previous = samples.updateValue(Sample(term: served.term, lastSequence: copy.last.sequence), forKey: copy.id)
        guard copy.state.keys.cost > limit, groundTruth.exemptLedgers.isEmpty, let previous,
            previous.term == served.term,
            let entries = copy.entries(afterSequence: previous.lastSequence)
        else { return nil }
        // Keys that were stored after the last acceptance may be the ones that exceed the limit.
        guard let last = entries.last(where: { $0.event.mayStoreKeys }), case .accepted(let task) = last.event,
            let key = task.spec.idempotency?.key, !TaskSpec.isReserved(key: key)
        else {
            groundTruth.applies(.receivedKeys)
            return nil
        }
        return "\(copy.id) accepted \(task.id), and its keys now use \(copy.state.keys.cost) of \(limit) bytes"
    }
}

extension LedgerEvent {
    fileprivate var mayStoreKeys: Bool {
        switch self {
        case .accepted(let task): task.spec.idempotency != nil || task.spec.unique != nil
        case .keysBound, .acceptedTogether, .amended, .restored: true
        default: false
        }
    }
}
