import ApusPrimitives
import ApusTaskLedger

extension LedgerEvent {
    /// A hash of the event that is the same on every replica, because it excludes node-local times.
    var replicaIndependentHash: UInt64 {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        func mix(_ word: UInt64) {
            hash = (hash ^ word) &* 0x9E37_79B9_7F4A_7C15
            hash ^= hash >> 29
        }
        func mix(_ token: FencingToken) {
            mix(UInt64(token.run) << 32 | UInt64(token.attempt))
            mix(token.term.rawValue)
        }
        if let task {
            mix(task.high)
            mix(task.low)
        }
        switch self {
        case .accepted(let acceptance):
            mix(1)
            mix(UInt64(acceptance.spec.payload.count))
        case .leased(_, let lease):
            mix(2)
            mix(lease.token)
            mix(lease.holder.generation.rawValue)
        case .started(_, let token, _, _):
            mix(3)
            mix(token)
        case .checkpointSaved(_, let token, let checkpoint, _):
            mix(23)
            mix(token)
            for byte in checkpoint { mix(UInt64(byte)) }
        case .completed(_, let token, let result, _, let at):
            mix(4)
            mix(token)
            mix(UInt64(result.byteCount))
            mix(UInt64(bitPattern: at.milliseconds))
        case .failed(_, let token, _, _, let at):
            mix(5)
            mix(token)
            mix(UInt64(bitPattern: at.milliseconds))
        case .rescheduled(_, let token, _, _, _):
            mix(6)
            mix(token)
        case .interrupted(_, let token, let isBlamed, _, _):
            mix(isBlamed ? 7 : 8)
            mix(token)
        case .keysBound(let bindings):
            mix(17)
            for binding in bindings { mix(binding.task.low) }
        case .keysRemoved(let shard):
            mix(41)
            mix(UInt64(shard.rawValue))
        case .restored: mix(40)
        case .cancelRequested: mix(9)
        case .amended(_, let change):
            mix(24)
            for byte in change.payload?.bytes ?? [] { mix(UInt64(byte)) }
        case .suspended(_, let token, _, _, _):
            mix(25)
            mix(token)
        case .released: mix(26)
        case .leaseDeadlineChanged(_, let token, _):
            mix(27)
            mix(token)
        case .logsAttached(_, let token, let logs):
            mix(28)
            mix(token)
            for byte in logs { mix(UInt64(byte)) }
        case .cancelled: mix(10)
        case .expired: mix(11)
        case .duplicateDiscarded: mix(12)
        case .evicted: mix(13)
        case .acceptedTogether(let acceptances):
            mix(18)
            for acceptance in acceptances { mix(acceptance.id.low) }
        case .workflowFailing(_, let step, _):
            mix(19)
            mix(step.low)
        case .workflowEnded(_, let status, _, _, _):
            mix(20)
            mix(UInt64(status.rawValue))
        case .resultMoved(_, let token, let holders):
            mix(21)
            mix(token)
            for holder in holders { mix(holder.store.rawValue) }
        case .callbackCreated(_, let delivery):
            mix(22)
            mix(delivery.id.high)
            mix(delivery.id.low)
        case .dependencyEnded(_, let parent, let outcome, _):
            mix(17)
            mix(parent.low)
            mix(UInt64(outcome.end.rawValue))
            mix(UInt64(outcome.resultBytes))
        case .changed(_, let priority, let due, let at):
            mix(due == nil ? 14 : 15)
            mix(UInt64(priority.rawValue))
            mix(UInt64(bitPattern: at.milliseconds))
        case .retried(_, let run, _, let at, _):
            mix(16)
            mix(UInt64(run))
            mix(UInt64(bitPattern: at.milliseconds))
        }
        return hash
    }
}
