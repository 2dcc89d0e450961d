public import ApusPrimitives
import DequeModule

/// An action that the caller of `LeaseHolder` must perform.
public enum LeaseEffect: Hashable, Sendable {
    /// Call the task's handler now.
    case run(Assignment)
    /// Stop the handler, because the attempt was cancelled or superseded.
    case stop(AttemptID)
    /// Send the new outcome reports to the task owners now.
    case reportsReady
}

/// The executor's state machine: tracks the attempts that this node holds, runs and has to report (rule R6).
///
/// An assignment comes from a task owner, which may be this node. The assignment waits for a slot (`held`) and then
/// runs (`running`). Its outcome is kept (`finished`) until the owner confirms that the outcome is settled. Until then,
/// the report is sent repeatedly to the node that the view names as the ledger's primary.
///
/// When an owner requests the status of a grant that never arrived, the executor rejects that attempt's token and all
/// lower tokens of the task. A delayed grant therefore cannot start the attempt.
///
/// A suspected poison task runs in isolation: it waits until all slots are free, and no other task starts while it
/// runs.
public struct LeaseHolder: Sendable {
    public struct RunningAttempt: Sendable, Hashable {
        public var assignment: Assignment
        public var slot: Int
        public var startedAt: Timestamp
        /// Whether the owner has requested that the attempt stop.
        public var isStopped = false
        /// Whether this node gave up waiting for the handler to return, and has already reported an outcome for the
        /// attempt. The handler still occupies its slot.
        public var isAbandoned = false
    }

    public let slots: Int
    /// Whether the node has lost its permit to start tasks, and therefore starts no attempt (rule R3). Assignments that
    /// wait for a slot stay queued until they are released or the permit returns.
    public private(set) var isFenced = false
    /// The attempt in each slot, or nil if the slot is free.
    public private(set) var running: [RunningAttempt?]
    private var held: Deque<Assignment> = []
    private var finished: [AttemptID: AttemptReport] = [:]  // Bound: one entry per unsettled outcome.
    /// Reports that `takeNewReports` has not returned yet, in the order in which the attempts ended.
    private var newReports: [AttemptReport] = []
    private var rejectedTokens: [TaskInTerm: FencingToken] = [:]  // Bound: at most `Limits.rejectedTokens` entries.
    private var rejectionOrder: Deque<TaskInTerm> = []

    /// The scope in which a task's tokens certainly increase. A task that is recovered from a lost replica starts again
    /// at run 1, possibly in a ledger with a lower term.
    private struct TaskInTerm: Hashable {
        let task: TaskID
        let ledger: LedgerID
        let term: Term

        init(_ attempt: AttemptID) { (task, ledger, term) = (attempt.id, attempt.ledger, attempt.token.term) }
    }

    public init(slots: Int) {
        precondition(slots > 0)
        self.slots = slots
        running = Array(repeating: nil, count: slots)
    }

    public var runningCount: Int { running.indices.count { running[$0] != nil } }
    public var heldCount: Int { held.count }
    /// The types of the tasks that wait for a slot.
    public var heldTypes: some Collection<String> { held.lazy.map(\.spec.type) }
    /// The number of idle slots that no queued assignment is waiting for. Zero while a task runs in isolation.
    public var freeSlots: Int { isRunningIsolated ? 0 : max(0, slots - runningCount - held.count) }
    private var isRunningIsolated: Bool { running.indices.contains { running[$0]?.assignment.isIsolated == true } }

    /// The reports that no owner has confirmed yet, sorted by task ID and token.
    public var unsettledReports: [AttemptReport] {
        finished.values.indexSorted { ($0.attempt.id, $0.attempt.token) < ($1.attempt.id, $1.attempt.token) }
    }

    /// Removes and returns the reports that were added since the last call.
    public mutating func takeNewReports() -> [AttemptReport] {
        defer { newReports.removeAll(keepingCapacity: true) }
        return newReports
    }

    private mutating func recordOutcome(
        of attempt: AttemptID, outcome: AttemptOutcome, into effects: inout [LeaseEffect]
    ) {
        let report = AttemptReport(attempt: attempt, outcome: outcome)
        finished[attempt] = report
        newReports.append(report)
        effects.append(.reportsReady)
    }

    public var isIdle: Bool { runningCount == 0 && held.isEmpty && finished.isEmpty }

    /// Queues assignments, and starts as many as there are free slots. Ignores assignments that this node already has,
    /// or whose fencing tokens it has rejected.
    public mutating func receive(_ assignments: [Assignment], timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        for assignment in assignments where !isHolding(assignment.attempt) && !isRejected(assignment.attempt) {
            held.append(assignment)
        }
        fillFreeSlots(timestamp: timestamp, into: &effects)
    }

    private func isRejected(_ attempt: AttemptID) -> Bool {
        rejectedTokens[TaskInTerm(attempt)].map { attempt.token <= $0 } ?? false
    }

    public func isHolding(_ attempt: AttemptID) -> Bool {
        running.contains { $0?.assignment.attempt == attempt } || held.contains { $0.attempt == attempt }
            || finished[attempt] != nil
    }

    /// Splits the attempts into those that this node has and those that it lacks. From now on, this node rejects the
    /// fencing tokens of the missing attempts, so that an assignment that arrives late cannot start them.
    public mutating func confirmHeldAndRejectMissing(_ attempts: [AttemptID]) -> (
        held: [AttemptID], missing: [AttemptID]
    ) {
        var present: [AttemptID] = []
        var missing: [AttemptID] = []
        for attempt in attempts {
            if isHolding(attempt) {
                present.append(attempt)
            } else {
                rejectToken(of: attempt)
                missing.append(attempt)
            }
        }
        return (present, missing)
    }

    private mutating func rejectToken(of attempt: AttemptID) {
        let scope = TaskInTerm(attempt)
        if let old = rejectedTokens[scope], old >= attempt.token { return }
        if rejectedTokens.updateValue(attempt.token, forKey: scope) == nil { rejectionOrder.append(scope) }
        while rejectionOrder.count > Limits.rejectedTokens, let oldest = rejectionOrder.popFirst() {
            rejectedTokens[oldest] = nil
        }
    }

    private mutating func fillFreeSlots(timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        guard !isFenced else { return }
        while let next = held.first, !isRunningIsolated, let slot = running.firstIndex(where: { $0 == nil }) {
            if next.isIsolated, runningCount > 0 { return }
            held.removeFirst()
            running[slot] = RunningAttempt(assignment: next, slot: slot, startedAt: timestamp)
            effects.append(.run(next))
        }
    }

    /// Frees the slot and records the outcome after a handler returned, threw, was cancelled or timed out.
    public mutating func finishAttempt(
        _ attempt: AttemptID, outcome: AttemptOutcome, timestamp: Timestamp, into effects: inout [LeaseEffect]
    ) {
        guard let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }) else { return }
        let isReported = running[slot]?.isAbandoned == true
        running[slot] = nil
        if !isReported { recordOutcome(of: attempt, outcome: outcome, into: &effects) }
        fillFreeSlots(timestamp: timestamp, into: &effects)
    }

    /// Reports the outcome of a handler that does not react to a stop request. The slot stays occupied until the
    /// handler returns.
    public mutating func abandonAttempt(
        _ attempt: AttemptID, reporting outcome: AttemptOutcome, into effects: inout [LeaseEffect]
    ) {
        guard let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }),
            running[slot]?.isAbandoned == false
        else { return }
        running[slot]?.isAbandoned = true
        recordOutcome(of: attempt, outcome: outcome, into: &effects)
    }

    /// Stops an attempt at the request of the task's owner. Drops the attempt if it is waiting for a slot, or signals
    /// its handler if it is running.
    ///
    /// If the attempt has not arrived yet, rejects its fencing token. The attempt is still reported as stopped, because
    /// the owner waits for a report.
    public mutating func stopAttempt(_ attempt: AttemptID, timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        if let index = held.firstIndex(where: { $0.attempt == attempt }) {
            held.remove(at: index)
            recordOutcome(of: attempt, outcome: .stopped, into: &effects)
            fillFreeSlots(timestamp: timestamp, into: &effects)
        } else if let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }) {
            running[slot]?.isStopped = true
            effects.append(.stop(attempt))
        } else if !isHolding(attempt) {
            rejectToken(of: attempt)
            recordOutcome(of: attempt, outcome: .stopped, into: &effects)
        }
    }

    /// Removes the reports of these attempts, after their owner has confirmed that it no longer needs them.
    public mutating func removeSettledReports(_ attempts: [AttemptID]) {
        for attempt in attempts { finished[attempt] = nil }
    }

    /// Records that the node has lost (`isFenced` is true) or regained its permit to start tasks. After regaining the
    /// permit, starts the queued assignments.
    public mutating func setFenced(_ isFenced: Bool, timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        self.isFenced = isFenced
        fillFreeSlots(timestamp: timestamp, into: &effects)
    }

    /// Gives back to their owners the queued assignments that match `shouldRelease`. The default gives back all of
    /// them, as required when the node is draining or has lost its permit.
    public mutating func releaseHeldAssignments(
        into effects: inout [LeaseEffect], where shouldRelease: (Assignment) -> Bool = { _ in true }
    ) {
        for assignment in held where shouldRelease(assignment) {
            recordOutcome(of: assignment.attempt, outcome: .released, into: &effects)
        }
        held.removeAll(where: shouldRelease)
    }

    /// Gives incoming assignments back to their owners without running them, and rejects their tokens from now on.
    public mutating func decline(_ assignments: [Assignment], into effects: inout [LeaseEffect]) {
        for assignment in assignments where !isHolding(assignment.attempt) {
            rejectToken(of: assignment.attempt)
            recordOutcome(of: assignment.attempt, outcome: .released, into: &effects)
        }
    }
}

extension Limits {
    /// The maximum number of tasks for which an executor remembers a rejected token.
    public static let rejectedTokens = 100_000
}
