public import ApusPrimitives
import DequeModule

/// An action that `LeaseHolder` requires its driver to perform.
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
        /// Whether an outcome was already reported because the handler did not return in time. The attempt still
        /// occupies its slot.
        public var isAbandoned = false
    }

    public let slots: Int
    /// Whether the node lacks a permit and therefore starts no attempt (rule R3). Held assignments stay or are
    /// released.
    public private(set) var isFenced = false
    /// The attempt in each slot, or nil if the slot is free.
    public private(set) var running: [RunningAttempt?]
    private var held: Deque<Assignment> = []
    private var finished: [AttemptID: AttemptReport] = [:]  // Bound: one entry per unsettled outcome.
    /// Reports that `takeNewReports` has not returned yet, in the order in which the attempts ended.
    private var newReports: [AttemptReport] = []
    private var rejectedTokens: [TaskID: FencingToken] = [:]  // Bound: `Limits.rejectedTokens`.
    private var rejectionOrder: Deque<TaskID> = []

    public init(slots: Int) {
        precondition(slots > 0)
        self.slots = slots
        running = Array(repeating: nil, count: slots)
    }

    public var runningCount: Int { running.indices.count { running[$0] != nil } }
    public var heldCount: Int { held.count }
    /// The types of the tasks that wait for a slot.
    public var heldTypes: some Collection<String> { held.lazy.map(\.spec.type) }
    /// The number of slots that neither run a task nor are needed for a held assignment.
    public var freeSlots: Int { isRunningIsolated ? 0 : max(0, slots - runningCount - held.count) }
    private var isRunningIsolated: Bool { running.indices.contains { running[$0]?.assignment.isIsolated == true } }

    /// The reports that no owner has confirmed yet, sorted by task ID and token.
    public var unsettledReports: [AttemptReport] {
        finished.values.sorted { ($0.attempt.id, $0.attempt.token) < ($1.attempt.id, $1.attempt.token) }
    }

    /// Removes and returns the reports that were added since the last call.
    public mutating func takeNewReports() -> [AttemptReport] {
        defer { newReports.removeAll(keepingCapacity: true) }
        return newReports
    }

    private mutating func recordOutcome(_ attempt: AttemptID, _ outcome: AttemptOutcome, _ effects: inout [LeaseEffect])
    {
        let report = AttemptReport(attempt: attempt, outcome: outcome)
        finished[attempt] = report
        newReports.append(report)
        effects.append(.reportsReady)
    }

    public var isIdle: Bool { runningCount == 0 && held.isEmpty && finished.isEmpty }

    /// Adds assignments and starts as many as there are free slots. Ignores duplicates and rejected tokens.
    public mutating func receive(_ assignments: [Assignment], timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        for assignment in assignments where !holds(assignment.attempt) && !isRejected(assignment.attempt) {
            held.append(assignment)
        }
        fillFreeSlots(timestamp, &effects)
    }

    private func isRejected(_ attempt: AttemptID) -> Bool {
        rejectedTokens[attempt.id].map { attempt.token <= $0 } ?? false
    }

    public func holds(_ attempt: AttemptID) -> Bool {
        running.contains { $0?.assignment.attempt == attempt } || held.contains { $0.attempt == attempt }
            || finished[attempt] != nil
    }

    /// Returns which of the attempts this node holds, and rejects the tokens of the missing attempts from now on.
    public mutating func verifyHeldAttempts(_ attempts: [AttemptID]) -> (held: [AttemptID], missing: [AttemptID]) {
        var present: [AttemptID] = []
        var missing: [AttemptID] = []
        for attempt in attempts {
            if holds(attempt) {
                present.append(attempt)
            } else {
                rejectToken(of: attempt)
                missing.append(attempt)
            }
        }
        return (present, missing)
    }

    private mutating func rejectToken(of attempt: AttemptID) {
        if let old = rejectedTokens[attempt.id], old >= attempt.token { return }
        if rejectedTokens.updateValue(attempt.token, forKey: attempt.id) == nil { rejectionOrder.append(attempt.id) }
        while rejectionOrder.count > Limits.rejectedTokens, let oldest = rejectionOrder.popFirst() {
            rejectedTokens[oldest] = nil
        }
    }

    private mutating func fillFreeSlots(_ timestamp: Timestamp, _ effects: inout [LeaseEffect]) {
        guard !isFenced else { return }
        while let next = held.first, !isRunningIsolated, let slot = running.firstIndex(where: { $0 == nil }) {
            if next.isIsolated, runningCount > 0 { return }
            held.removeFirst()
            running[slot] = RunningAttempt(assignment: next, slot: slot, startedAt: timestamp)
            effects.append(.run(next))
        }
    }

    /// Frees the slot and records the outcome after a handler returned, threw, was cancelled or timed out.
    public mutating func handleAttemptEnd(
        _ attempt: AttemptID, _ outcome: AttemptOutcome, timestamp: Timestamp, into effects: inout [LeaseEffect]
    ) {
        guard let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }) else { return }
        let isReported = running[slot]?.isAbandoned == true
        running[slot] = nil
        if !isReported { recordOutcome(attempt, outcome, &effects) }
        fillFreeSlots(timestamp, &effects)
    }

    /// Reports the outcome of a handler that does not react to a stop request. The slot stays occupied until the
    /// handler returns.
    public mutating func abandonAttempt(
        _ attempt: AttemptID, _ outcome: AttemptOutcome, into effects: inout [LeaseEffect]
    ) {
        guard let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }),
            running[slot]?.isAbandoned == false
        else { return }
        running[slot]?.isAbandoned = true
        recordOutcome(attempt, outcome, &effects)
    }

    /// Stops an attempt at the owner's request: drops a held assignment, or signals a running handler.
    ///
    /// If the attempt has not arrived yet, rejects its token and reports it as stopped, because the owner waits for a
    /// report.
    public mutating func stopAttempt(_ attempt: AttemptID, timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        if let index = held.firstIndex(where: { $0.attempt == attempt }) {
            held.remove(at: index)
            recordOutcome(attempt, .stopped, &effects)
            fillFreeSlots(timestamp, &effects)
        } else if let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }) {
            running[slot]?.isStopped = true
            effects.append(.stop(attempt))
        } else if !holds(attempt) {
            rejectToken(of: attempt)
            recordOutcome(attempt, .stopped, &effects)
        }
    }

    /// Removes the reports that the owner has committed or will never need.
    public mutating func removeSettledReports(_ attempts: [AttemptID]) {
        for attempt in attempts { finished[attempt] = nil }
    }

    /// Records that the node has lost or regained its permit, and starts held assignments if it may.
    public mutating func setFenced(_ isFenced: Bool, timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        self.isFenced = isFenced
        fillFreeSlots(timestamp, &effects)
    }

    /// Returns the held assignments that match `shouldRelease` to their owners. The default releases all of them, as a
    /// draining or fenced node must.
    public mutating func releaseHeldAssignments(
        into effects: inout [LeaseEffect], where shouldRelease: (Assignment) -> Bool = { _ in true }
    ) {
        for assignment in held where shouldRelease(assignment) {
            recordOutcome(assignment.attempt, .released, &effects)
        }
        held.removeAll(where: shouldRelease)
    }

    /// Returns incoming assignments to their owners without holding them, and rejects their tokens from now on.
    public mutating func decline(_ assignments: [Assignment], into effects: inout [LeaseEffect]) {
        for assignment in assignments where !holds(assignment.attempt) {
            rejectToken(of: assignment.attempt)
            recordOutcome(assignment.attempt, .released, &effects)
        }
    }
}

extension Limits {
    /// The maximum number of tasks for which an executor remembers a rejected token.
    public static let rejectedTokens = 100_000
}
