import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Submissions with idempotency keys. A task is sent to one node or to two nodes at once, is resent after every
/// rejection or missing response, and is sometimes sent again much later. All responses must name the same task.
extension Clients {
    func submitWithIdempotencyKey(_ operation: Operation) {
        var draw = SeededGenerator(seed: operation.salt, for: "what is sent under a key")
        sendKeyedSubmission(operation, at: operation.node, attempt: 0)
        if draw.drawBool(percent: 40) {
            let other = Int.random(in: 0..<world.nodes.count, using: &draw)
            world.schedule(
                after: .milliseconds(Int64(draw.drawBool(percent: 50) ? 0 : draw.drawLogUniform(in: 1...500)))
            ) { [self] in
                sendKeyedSubmission(operation, at: other, attempt: 0)
            }
        }
        if draw.drawBool(percent: 40) {
            let (node, later) = (
                Int.random(in: 0..<world.nodes.count, using: &draw), draw.drawLogUniform(in: 200...60_000)
            )
            let isConflicting = draw.drawBool(percent: 40)
            world.schedule(after: .milliseconds(Int64(later))) { [self] in
                if isConflicting {
                    submitConflictingRequest(operation, at: node)
                } else {
                    sendKeyedSubmission(operation, at: node, attempt: 0)
                }
            }
        }
    }

    private func sendKeyedSubmission(_ operation: Operation, at node: Int, attempt: Int) {
        guard attempt < Self.maxAttempts else { return }
        let node = node % world.nodes.count
        let retry: @Sendable () -> Void = { [self] in
            world.schedule(after: Self.retryDelay) { [self] in
                sendKeyedSubmission(operation, at: node + 1, attempt: attempt + 1)
            }
        }
        guard isReachable(node) else { return retry() }
        let task = plan.taskWithIdempotencyKey(of: operation)
        guard let serial = PlannedTask.serialNumber(of: task.spec) else { return }
        submissions.recordSentTask(serialNumber: serial, task: task, at: world.now)
        counters.submissions += 1
        callService("a submission with an idempotency key", at: node) {
            await $0.submission.submit([task.spec])
        } _: { [self] outcomes in
            if let id = outcomes?.first?.boundTask, !hasSameIdempotencyKey(id, as: task) {
                return report(.wrongTaskForKey(id, by: node))
            }
            switch outcomes?.first {
            case .accepted(let accepted):
                counters.accepted += 1
                eventLog.record(
                    world.now,
                    "node \(node): \(accepted.owner) accepts \(accepted.id) with an idempotency key (\(serial))"
                        + (accepted.isRepeated ? ", repeated" : ""))
                if let first = submissions.taskID(forSerial: serial), submissions[first]?.acceptedAt != nil {
                    report(.repeated(first: first, accepted.id, by: node))
                } else {
                    submissions.recordResponse(serialNumber: serial, disposition: .accepted(accepted.id), at: world.now)
                    if !accepted.isRepeated { report(.accepted([accepted], by: node)) }
                }
            case .rejected(.keyConflict(let id)):
                report(.repeated(first: submissions.taskID(forSerial: serial) ?? id, id, by: node))
            case .rejected(let rejection):
                if case .keysFull(let home, _) = rejection { report(.keysFull(home)) }
                counters.rejected += 1
                retry()
            case nil:
                counters.withoutResponse += 1
                retry()
            }
        }
    }

    /// Returns whether the task `id` was submitted with the same key as `task`, byte for byte. Returns true if either
    /// key is unknown.
    private func hasSameIdempotencyKey(_ id: TaskID, as task: PlannedTask) -> Bool {
        guard let known = submissions[id]?.task.spec.idempotency?.key, let key = task.spec.idempotency?.key else {
            return true
        }
        return known.utf8.elementsEqual(key.utf8)
    }

    /// Submits a different request under the key of an accepted task, which the cluster must reject.
    private func submitConflictingRequest(_ operation: Operation, at node: Int) {
        guard isReachable(node),
            let serial = PlannedTask.serialNumber(of: plan.taskWithIdempotencyKey(of: operation).spec),
            let first = submissions.taskID(forSerial: serial), submissions[first]?.acceptedAt != nil
        else { return }
        let task = plan.taskWithIdempotencyKey(of: operation, isConflicting: true)
        guard let other = PlannedTask.serialNumber(of: task.spec) else { return }
        submissions.recordSentTask(serialNumber: other, task: task, at: world.now)
        callService("a conflicting use of an idempotency key", at: node) {
            await $0.submission.submit([task.spec])
        } _: { [self] outcomes in
            guard case .accepted(let accepted)? = outcomes?.first else { return }
            submissions.recordResponse(serialNumber: other, disposition: .accepted(accepted.id), at: world.now)
            report(.overwritten(bound: first, accepted.id, by: node))
        }
    }
}

extension SubmissionOutcome {
    /// The ID of the task that holds the idempotency key, according to this response. Nil if the response names no such
    /// task.
    fileprivate var boundTask: TaskID? {
        switch self {
        case .accepted(let task): task.id
        case .rejected(.keyConflict(let id)): id
        case .rejected: nil
        }
    }
}
