public import ApusPrimitives
import DequeModule

/// What the executor side of a node wants done.
public enum LeaseEffect: Hashable, Sendable {
    /// Call the handler now.
    case run(Assignment)
    /// Stop the handler: cancelled, or superseded.
    case stop(AttemptID)
    /// Tell the owners, now.
    case reportsReady
}

/// The executor's machine: what this node's slots run, hold, and have to report (rule R6).
///
/// An assignment comes from an owner, this node's own or another's; it waits for a slot (`held`), runs (`running`), and
/// its outcome is kept (`finished`) until an owner says that it is settled: reports go to the node that the view names as the
/// ledger's primary, again and again.
///
/// A bar refuses one token of a task and all lower ones: it is set when an owner asks about a grant that never came, so
/// that the grant, should it come late, is not run.
///
/// A task that may be poison runs alone: it waits until all slots are free, and nothing starts beside it.
public struct LeaseHolder: Sendable {
    public struct RunningAttempt: Sendable, Hashable {
        public var assignment: Assignment
        public var slot: Int
        public var startedAt: Timestamp
        /// The owner does not want it any more.
        public var isStopped = false
        /// Its outcome was reported without it: it did not return when its time was up. It still has its slot.
        public var isAbandoned = false
    }

    public let slots: Int
    /// Nothing begins: the node has no permit (rule R3). What waits stays, or is released.
    public private(set) var isFenced = false
    /// By slot; nil: free.
    public private(set) var running: [RunningAttempt?]
    private var held: Deque<Assignment> = []
    private var finished: [AttemptID: AttemptReport] = [:]  // Bound: outcomes that are not settled.
    /// Those that were not handed out yet, in the order in which they ended.
    private var newReports: [AttemptReport] = []
    private var rejectedTokens: [TaskID: FencingToken] = [:]  // Bound: `Limits.bars`.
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
    /// Slots that neither run a task nor have one waiting for them.
    public var freeSlots: Int { isRunningIsolated ? 0 : max(0, slots - runningCount - held.count) }
    private var isRunningIsolated: Bool { running.indices.contains { running[$0]?.assignment.isIsolated == true } }

    /// Outcomes that are not settled.
    public var unsettledReports: [AttemptReport] {
        finished.values.sorted { ($0.attempt.id, $0.attempt.token) < ($1.attempt.id, $1.attempt.token) }
    }

    /// Outcomes that have come since the last call.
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

    /// Takes assignments. Those that are barred, or held already, are ignored.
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

    /// Which of these it has; the others are barred from now on.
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

    /// The handler returned, threw, was cancelled or timed out.
    public mutating func handleAttemptEnd(
        _ attempt: AttemptID, _ outcome: AttemptOutcome, timestamp: Timestamp, into effects: inout [LeaseEffect]
    ) {
        guard let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }) else { return }
        let isReported = running[slot]?.isAbandoned == true
        running[slot] = nil
        if !isReported { recordOutcome(attempt, outcome, &effects) }
        fillFreeSlots(timestamp, &effects)
    }

    /// The handler was told to end and does not: its outcome is reported now, its slot stays taken until it returns.
    public mutating func abandonAttempt(
        _ attempt: AttemptID, _ outcome: AttemptOutcome, into effects: inout [LeaseEffect]
    ) {
        guard let slot = running.firstIndex(where: { $0?.assignment.attempt == attempt }),
            running[slot]?.isAbandoned == false
        else { return }
        running[slot]?.isAbandoned = true
        recordOutcome(attempt, outcome, &effects)
    }

    /// The owner wants it stopped: what waits is given back, what runs is told. What is not here (its grant, or its start,
    /// is on the way) is barred, and said to be stopped: its owner waits for that.
    public mutating func stop(_ attempt: AttemptID, timestamp: Timestamp, into effects: inout [LeaseEffect]) {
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

    /// The owner has it, or will never want it.
    public mutating func removeSettledReports(_ attempts: [AttemptID]) {
        for attempt in attempts { finished[attempt] = nil }
    }

    /// The permit has come, or gone.
    public mutating func setFenced(_ isFenced: Bool, timestamp: Timestamp, into effects: inout [LeaseEffect]) {
        self.isFenced = isFenced
        fillFreeSlots(timestamp, &effects)
    }

    /// Gives back what has not begun: all of it, since the node drains or is fenced, or what is over.
    public mutating func releaseHeldAssignments(
        into effects: inout [LeaseEffect], where shouldRelease: (Assignment) -> Bool = { _ in true }
    ) {
        for assignment in held where shouldRelease(assignment) {
            recordOutcome(assignment.attempt, .released, &effects)
        }
        held.removeAll(where: shouldRelease)
    }

    /// Gives assignments back that were never taken.
    public mutating func decline(_ assignments: [Assignment], into effects: inout [LeaseEffect]) {
        for assignment in assignments where !holds(assignment.attempt) {
            rejectToken(of: assignment.attempt)
            recordOutcome(assignment.attempt, .released, &effects)
        }
    }
}

extension Limits {
    /// Tokens that an executor remembers to refuse.
    public static let rejectedTokens = 100_000
}
