import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// External completion of tasks by clients, and attempts that suspend their task.
extension NodeService {
    func completeExternally(_ id: TaskID, with completion: ExternalCompletionRequest) async throws(TaskLookupError)
        -> ExternalCompletionOutcome
    {
        let deadline = node.now + Limits.keyRoutingTimeout
        var sent: (response: ExternalCompletion, token: FencingToken)?
        var mayHaveArrived = false
        while true {
            let task: TaskSnapshot
            do throws(TaskLookupError) {
                task = try await findTask(id, wait: .zero).get()
            } catch {
                if case .unavailable = error, node.now < deadline, !Task.isCancelled {
                    await sleep(Limits.keyRetryDelay)
                    continue
                }
                throw mayHaveArrived
                    ? .unconfirmed("the task's owner did not respond in time; the change may have been applied") : error
            }
            guard task.spec.isExternalWait else { return .completedByHandler }
            guard !task.status.isFinal else {
                return .finished(task.status, isRecorded: sent != nil && task.finalToken == sent?.token)
            }
            if sent?.token.run != task.run { sent = try await prepareCompletion(completion, for: task) }
            guard let (prepared, token) = sent else { throw .unknown }
            let owner = task.owner ?? node.name
            let request = TaskChangeRequest(task: id, change: .completeExternally(prepared, token))
            switch await node.rpc.call(.changeTask, request, at: owner, within: Limits.keyRequestTimeout) {
            case .success(let reply):
                if let record = reply.record, record.status.isFinal {
                    return .finished(record.status, isRecorded: record.finalToken == token)
                }
                if reply.decision == .dependenciesPending { return .dependenciesUnfinished }
                if reply.decision == .storageFull { return .storageFull }
                mayHaveArrived = mayHaveArrived || reply.decision == .done || reply.decision == .unsettled
            case .failure(let error): mayHaveArrived = mayHaveArrived || error.mayHaveArrived
            }
            guard node.now < deadline, !Task.isCancelled else {
                throw mayHaveArrived
                    ? .unconfirmed(
                        "the task's owner, \(owner), did not respond in time; the change may have been applied")
                    : .unavailable("the task's owner, \(owner), is unavailable, so nothing was changed; try again")
            }
            await sleep(Limits.keyRetryDelay)
        }
    }

    /// Generates a random fencing token for the completion, and stores a large value under that token.
    private func prepareCompletion(_ completion: ExternalCompletionRequest, for task: TaskSnapshot)
        async throws(TaskLookupError) -> (ExternalCompletion, FencingToken)
    {
        let number = await components.queue.nextRandomNumber()
        let token = FencingToken(run: task.run, term: Term(0), attempt: 1 + UInt32(number % (1 << 30)))
        switch completion {
        case .failure(let failure): return (.failure(failure), token)
        case .value(let value) where value.count <= node.configuration.inlineResultBytes:
            return (.value(.inline(value)), token)
        case .value(let value):
            let ledger = node.view?.ledgers.first { $0.primary.name == task.owner }?.id ?? LedgerID(1)
            guard let detached = await storeLargeResult(value, of: AttemptID(ledger: ledger, id: task.id, token: token))
            else {
                throw .unavailable(
                    "no node has enough disk space for a value of \(value.count) bytes; see `apus status`")
            }
            return (.value(.detached(detached)), token)
        }
    }

    /// Converts a suspension into the outcome to report to the owner, after creating a task for each awaited signal.
    ///
    /// - Returns: nil if the feature level cannot be raised or the signal tasks cannot be created now.
    func attemptOutcome(for suspension: Suspension) async -> AttemptOutcome? {
        if let violation = suspension.limitViolation {
            return .failed(TaskFailure(type: "cannot_wait", message: violation, isRetryable: false))
        }
        switch await raiseFeatureLevel() {
        case nil: break
        case .olderMember(let name):
            let message = "\(name) runs an older version that cannot suspend tasks; upgrade it"
            return .failed(TaskFailure(type: "older_member", message: message, isRetryable: true))
        default: return nil
        }
        var suspension = suspension
        let named = suspension.awaited.enumerated().compactMap { index, awaited in awaited.signal.map { (index, $0) } }
        let signals = named.map { [delay = suspension.delay] in TaskSpec.signal($0.1, awaitedFor: delay) }
        for ((index, _), outcome) in zip(named, signals.isEmpty ? [] : await submitSignalTasks(signals)) {
            guard case .accepted(let task) = outcome else { return nil }
            suspension.awaited[index].id = task.id
        }
        return .suspended(suspension)
    }
}

extension OwnedQueue {
    fileprivate func nextRandomNumber() -> UInt64 { owner.nextRandomNumber() }
}
