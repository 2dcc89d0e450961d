import ApusPrimitives
import ApusService
import ApusTaskLedger

extension TaskFinder {
    /// Returns whether a task of `draft` would wait forever for a key that an enclosing `apus.workflow` task holds.
    ///
    /// The parser rejects this within one request. It cannot see the enclosing tasks of steps that are added later, or of
    /// a payload that a retry or a template supplies.
    ///
    /// - Parameter enclosing: The workflow that gets the steps, or the task that submits them as its workflow.
    func isKeyOfStepsHeld(_ draft: WorkflowDraft, within enclosing: @autoclosure () -> TaskID?) async -> Bool {
        let followUps = draft.steps.compactMap(\.compensation) + draft.plan.callbacks.map(\.followUp)
        let keys = draft.steps.compactMap(\.spec.keyClaim?.orderingKey) + followUps.compactMap(\.orderingKey)
        var next = keys.isEmpty ? nil : enclosing()
        for _ in 0..<Limits.cycleSearchLookups {
            guard let id = next, case .found(let task) = await findTask(id, wait: .zero), !task.status.isFinal else {
                break
            }
            let held = task.heldOrAwaitedKey?.orderingKey ?? ""
            if keys.contains(where: { ExactText.haveSameBytes($0, held) }) { return true }
            next = task.spec.kind == .workflow ? task.spec.startingTask : task.spec.workflow?.workflow
        }
        return false
    }
}
