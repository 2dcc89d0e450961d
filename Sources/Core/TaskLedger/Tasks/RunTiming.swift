public import ApusPrimitives

/// The start time and deadline of a retried task's new run. A task can be retried alone or with its workflow, and the
/// table shows what happens to its fields in each case.
///
/// | | A task retried alone | A step retried with its workflow |
/// | --- | --- | --- |
/// | ID, spec, checkpoint, history, results of completed parents | kept | kept, except results that were undone |
/// | attempts, failures, interruptions, result, error, cancel request | reset | reset |
/// | parents that did not complete, and signals | looked up again | looked up again |
/// | position in the queue | as if submitted now | as if submitted now |
/// | start time | now | kept if the step never started |
/// | deadline | none | kept if the step never started and has not expired |
/// | `expires_in` of an approval | none | counts again from when its dependencies finish |
public struct RunTiming: Hashable, Sendable {
    public var due: Instant?
    public var expires: Instant?
    /// The new run's deadline in milliseconds after submission, as stored in `TaskSpec.expiry`. Nil if the run has no
    /// deadline.
    public var expiry: UInt64?

    public init(due: Instant? = nil, expires: Instant? = nil, expiry: UInt64? = nil) {
        self.due = due
        self.expires = expires
        self.expiry = expiry
    }
}

extension TaskRecord {
    /// Returns the timing of this step's next run when its workflow is retried.
    func timingForWorkflowRetry(at now: Instant) -> RunTiming {
        guard !spec.kind.isCompletedExternally else { return RunTiming(expiry: responseWindow ?? spec.expiry) }
        guard attempts == 0 else { return RunTiming() }
        let due = requestedStart.flatMap { $0 > now ? $0 : nil }
        return status == .expired ? RunTiming(due: due) : RunTiming(due: due, expires: expires, expiry: spec.expiry)
    }

    /// The start time that a client last requested, at submission or in a later change. Nil means an immediate start.
    /// The value is read from the history, because `due` is cleared when a task ends.
    private var requestedStart: Instant? {
        for entry in history.entries.reversed() {
            if case .changed = entry.kind { return entry.due }
            if entry.kind == .retried { return entry.due }
        }
        return run == 1 && spec.delay > 0 ? enqueuedAt + .milliseconds(Int64(clamping: spec.delay)) : nil
    }
}
