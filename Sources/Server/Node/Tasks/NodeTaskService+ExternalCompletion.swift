import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// External completion of tasks by clients.
extension NodeTaskService {
    func completeExternally(_ id: TaskID, with completion: ExternalCompletionRequest) async throws(TaskLookupError)
        -> ExternalCompletionOutcome
    {
        let deadline = node.now + Limits.keyRoutingTimeout
        var sent: (response: ExternalCompletion, token: FencingToken)?
        var mayHaveArrived = false
        while true {
            let task: TaskSnapshot
            do throws(TaskLookupError) {
                task = try await node.taskFinder.findTask(id, wait: .zero).requireSnapshot()
            } catch {
                if case .unavailable = error, node.now < deadline, !Task.isCancelled {
                    await node.scheduler.sleep(for: Limits.keyRetryDelay)
                    continue
                }
                throw mayHaveArrived
                    ? .unconfirmed("the task's owner did not respond in time; the change may have been applied") : error
            }
            guard task.spec.kind.isCompletedExternally else { return .completedByHandler }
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
            await node.scheduler.sleep(for: Limits.keyRetryDelay)
        }
    }

    /// Generates a random fencing token for the completion, and returns the completion with that token. A value that is
    /// too large for the ledger is first stored as a large result.
    func prepareCompletion(_ completion: ExternalCompletionRequest, for task: TaskSnapshot)
        async throws(TaskLookupError) -> (ExternalCompletion, FencingToken)
    {
        let number = await node.queue.nextRandomNumber()
        let token = FencingToken(run: task.run, term: Term(0), attempt: 1 + UInt32(number % (1 << 30)))
        switch completion {
        case .failure(let failure): return (.failure(failure), token)
        case .value(let value) where value.count <= node.inlineResultBytes:
            return (.value(.inline(value)), token)
        case .value(let value):
            let ledger = node.view?.ledgers.first { $0.primary.name == task.owner }?.id ?? LedgerID(1)
            guard
                let detached = await node.largeResults.storeLargeResult(
                    value, of: AttemptID(ledger: ledger, id: task.id, token: token))
            else {
                throw .unavailable(
                    "no node has enough disk space for a value of \(value.count) bytes; see `apus status`")
            }
            return (.value(.detached(detached)), token)
        }
    }
}
