import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Tasks that wait for a client, and attempts that end by waiting.
extension NodeService {
    func answer(_ id: TaskID, with answer: ClientAnswer) async throws(Untold) -> AnswerOutcome {
        let deadline = node.now + Limits.keyPatience
        var sent: (answer: TaskAnswer, token: Token)?
        var mayHaveArrived = false
        while true {
            let task: TaskSnapshot
            do throws(Untold) {
                task = try await find(id, wait: .zero).get()
            } catch {
                if case .unavailable = error, node.now < deadline, !Task.isCancelled {
                    await sleep(Limits.keyPause)
                    continue
                }
                throw mayHaveArrived
                    ? .unconfirmed("the task's owner did not respond in time; the change may have been applied") : error
            }
            guard task.spec.isWait else { return .needsNoAnswer }
            guard !task.status.isFinal else {
                return .ended(task.status, isRecorded: sent != nil && task.finalToken == sent?.token)
            }
            if sent?.token.run != task.run { sent = try await prepare(answer, for: task) }
            guard let (prepared, token) = sent else { throw .unknown }
            let owner = task.owner ?? node.name
            let wish = TaskChangeRequest(task: id, wish: .answer(prepared, token))
            switch await node.call(.wish, wish, at: owner, within: Limits.keyReply) {
            case .success(let reply):
                if let record = reply.record, record.status.isFinal {
                    return .ended(record.status, isRecorded: record.finalToken == token)
                }
                if reply.decision == .early { return .early }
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
            await sleep(Limits.keyPause)
        }
    }

    /// Draws a token, under which a large value is kept.
    private func prepare(_ answer: ClientAnswer, for task: TaskSnapshot) async throws(Untold) -> (TaskAnswer, Token) {
        let number = await actors.queue.draw()
        let token = Token(run: task.run, term: Term(0), attempt: 1 + UInt32(number % (1 << 30)))
        switch answer {
        case .failure(let failure): return (.failure(failure), token)
        case .value(let value) where value.count <= node.configuration.inlineResultBytes:
            return (.value(.inline(value)), token)
        case .value(let value):
            let ledger = node.view?.ledgers.first { $0.primary.name == task.owner }?.id ?? LedgerID(1)
            guard let detached = await keep(value, of: AttemptID(ledger: ledger, id: task.id, token: token)) else {
                throw .unavailable(
                    "no node has enough disk space for a value of \(value.count) bytes; see `apus status`")
            }
            return (.value(.detached(detached)), token)
        }
    }

    /// What the owner is told of an attempt that waits: its signals are tasks by then.
    ///
    /// - Returns: nil: that cannot be found out now.
    func outcome(of suspension: Suspension) async -> AttemptOutcome? {
        if let excess = suspension.excess {
            return .failed(TaskFailure(type: "cannot_wait", message: excess, isRetryable: false))
        }
        switch await useNewWords() {
        case nil: break
        case .olderMember(let name):
            let message = "\(name) runs an older version that cannot suspend tasks; upgrade it"
            return .failed(TaskFailure(type: "older_member", message: message, isRetryable: true))
        default: return nil
        }
        var suspension = suspension
        let named = suspension.awaited.enumerated().compactMap { place, awaited in awaited.signal.map { (place, $0) } }
        let signals = named.map { [delay = suspension.delay] in TaskSpec.signal($0.1, awaitedFor: delay) }
        for ((place, _), outcome) in zip(named, signals.isEmpty ? [] : await signalTasks(signals)) {
            guard case .accepted(let task) = outcome else { return nil }
            suspension.awaited[place].id = task.id
        }
        return .waits(suspension)
    }
}

extension OwnedQueue {
    fileprivate func draw() -> UInt64 { owner.draw() }
}
