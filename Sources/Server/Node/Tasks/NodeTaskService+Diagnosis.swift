import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Explains a task's current state and reconstructs its earlier states, from the history that its owner keeps.
extension NodeTaskService {
    func diagnosis(of id: TaskID) async throws(TaskLookupError) -> TaskDiagnosis {
        let (inspection, _, owner) = try await node.taskFinder.queryOwner(of: id) {
            await node.taskFinder.inspectTask(id, at: $1)
        }
        let record = inspection.record
        let snapshot = TaskSnapshot(
            record, owner: owner, in: node.view, at: node.now, timestamp: node.timestamp)
        var explanation = await TaskExplainer(node: node).explainTaskState(inspection, snapshot: snapshot, owner: owner)
        explanation.waiting = await node.waitReasons.waitReason(for: inspection.cause, of: snapshot)
        return TaskDiagnosis(
            task: snapshot, transitions: record.transitions(acceptedBy: inspection.accepter),
            truncatedCount: Int(record.history.truncatedCount), explanation: explanation)
    }

    /// Reconstructs a task's earlier state. The history comes from the owner, and the immutable fields and the result
    /// come from the current snapshot.
    func task(_ id: TaskID, at time: Timestamp) async throws(TaskLookupError) -> HistoricalLookup {
        let (inspection, present, _) = try await node.taskFinder.queryOwner(of: id) {
            await node.taskFinder.inspectTask(id, at: $1)
        }
        let (now, wallClock) = (node.now, node.timestamp.milliseconds)
        let historicalState = inspection.record.historicalState(at: time) {
            Timestamp(milliseconds: wallClock + ($0 - now).milliseconds)
        }
        switch historicalState {
        case .found(let state): return .found(present.reverted(to: state))
        case .notAccepted: return .notAccepted(at: id.createdAt)
        case .notRetained(let since): return .notRetained(since: since)
        }
    }
}

extension TaskSnapshot {
    /// Returns this snapshot as it was in an earlier state.
    fileprivate func reverted(to state: HistoricalTaskState) -> TaskSnapshot {
        let isLast = state.status == status && state.run == run && state.finishedAt == finishedAt
        var earlier = TaskSnapshot(
            id: id, spec: spec, status: state.status, owner: nil, attempt: state.attempt, run: state.run,
            interruptions: state.interruptions, worker: state.worker, createdAt: createdAt,
            startedAt: state.startedAt, finishedAt: state.finishedAt, dueAt: state.due,
            result: isLast ? result : nil, failure: state.failure, isCancelRequested: state.isCancelRequested,
            duplicatesDiscarded: isLast ? duplicatesDiscarded : 0)
        earlier.spec.priority = state.priority
        earlier.retriesUsed = state.retriesUsed
        earlier.mergedInto = isLast ? mergedInto : nil
        return earlier
    }
}
