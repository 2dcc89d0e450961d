import ApusPrimitives
import ApusTaskLedger
import ApusWire

/// Completes diagnoses that need both the owner of a task and the home of its key.
extension OwnedQueue {
    /// Returns why a task waits for a credit of its fairness key. Only the key's home knows whether a limit is reached.
    func resolveKeyLimitCause(of record: TaskRecord) async -> WaitCause {
        guard let key = record.spec.limitedKey else { return owner.waitCause(of: record) }
        let home = owner.home(of: key)
        var shortage = owner.shortage(of: key)
        if home != node.name {
            let result = await node.rpc.call(.keyShortage, key, at: home, within: Limits.keyShortageTimeout)
            if let reported = node.valueOrLogError(result, at: .request, effect: TaskExplainer.incompleteExplanation) {
                shortage = reported
            }
        }
        guard let reached = shortage else { return owner.waitCause(of: record, ignoringKeyLimits: true) }
        switch reached {
        case .rate, .concurrency: return .keyLimited(isRateLimit: reached == .rate)
        case .learning, .noHome: return .queueLimited(reached)
        }
    }

    /// Returns the stalled keys of a finished scan, including those whose first task is stored in another ledger.
    func resolveStalledKeys(of scan: StalledKeyScan) async -> StalledKeys {
        let finder = node.taskFinder
        let heads = await concurrentMap(scan.reserved) { await finder.inspectTask($0.head.visibleID)?.inspection }
        var found = scan.found
        for (key, inspection) in zip(scan.reserved, heads) {
            guard let head = inspection?.record,
                let stalled = StalledKey(behind: head, waiting: key.waiting, longestWait: key.age, at: node.timestamp)
            else { continue }
            found.add([stalled], totalCount: 1)
        }
        return found
    }
}

extension Limits {
    /// Shorter than `inspectionRoundTimeout`, because an owner makes this request while it answers an inspection.
    fileprivate static let keyShortageTimeout = Duration.milliseconds(500)
}
