public import ApusPrimitives

/// Another payload for a task that is run again.
public struct NewPayload: Hashable, Sendable {
    /// Of a step; empty: it is for the task itself.
    public var ref: String
    public var payload: [UInt8]

    public init(ref: String, payload: [UInt8]) {
        self.ref = ref
        self.payload = payload
    }
}

/// Mending a workflow: what has not completed runs again, and the rest goes on from there.
///
/// 1. `amended` gives steps their new payloads, and `retried` of the workflow itself begins its next run. The client is answered then.
/// 2. While the record of the workflow says `isMending`, its owner begins a new run of each step that has ended without success.
///    So it does of each step that was undone, and of those outside of groups that came after one. No child is told an end meanwhile.
/// 3. `released` of the workflow says that this is done. A new owner that finds it missing goes through the steps again.
///
/// Compensations and callbacks name the run that has made them, so a second failure is undone and told anew.
///
/// A workflow that has failed can be mended while its ledger has all its steps. These stay out of the line of what may be
/// forgotten: for its `result_ttl`, within `Retention.mendableTasks`. One that pauses on failure is open, and keeps them in any case.
extension TaskOwner {
    func refusal(toMend root: TaskRecord, _ payloads: [NewPayload], in index: Int) -> TaskChangeDecision? {
        guard ledgers[index].inheritance == nil, !root.isMending else { return .unsettled }
        let members = members(of: root, in: index)
        switch root.status {
        case .completed: return .completed
        case .failed:
            guard mayBeMended(root.id, in: index), root.stepCount == stepCount(of: root, in: index) else {
                return .beyondMending
            }
        case .cancelled, .expired: return .ended
        case .blocked, .scheduled, .pending, .processing:
            let hasFailure =
                members.contains { $0.status.isFinal && $0.status != .completed }
                || !groupFailures(of: root.id, in: index).isEmpty
            guard hasFailure, root.failedBy == nil, !root.isCancelRequested,
                !members.contains(where: \.spec.isEnqueuedByWorkflow)
            else { return .notEnded }
        }
        guard root.run <= Limits.workflowMends else { return .beyondMending }
        guard payloads.allSatisfy({ unsuccessfulStep($0.ref, of: root.id, members, in: index) != nil }) else {
            return .noSuchFailure
        }
        return room > 0 && !ledgers[index].primary.isCongested ? nil : .full
    }

    private func unsuccessfulStep(_ ref: String, of root: TaskID, _ members: [TaskRecord], in index: Int) -> TaskID? {
        let member = members.first { $0.spec.workflow?.isStep == true && $0.spec.workflow?.ref == ref }?.id
        guard let id = member ?? groupedSteps([ref], of: root)?.first ?? nil,
            let status = ledgers[index].primary.state.status(of: id), status.isFinal, status != .completed
        else { return nil }
        return id
    }

    /// Of a workflow, or of a task by itself.
    mutating func mend(
        _ record: TaskRecord, with payloads: [NewPayload], in index: Int, at now: Instant, _ timestamp: Timestamp
    ) {
        let members = members(of: record, in: index)
        for new in payloads {
            let id = record.spec.isWorkflow ? unsuccessfulStep(new.ref, of: record.id, members, in: index) : record.id
            if let id { amend(id, Amendment(payload: .replaced(new.payload)), in: index) }
        }
        guard record.spec.isWorkflow else { return retry(record, in: index, at: now, timestamp) }
        ledgers[index].storedWorkflows.remove(record.id)
        stirred.insert(record.id)
        guard !record.status.isFinal else { return retry(record, in: index, at: now, timestamp) }
        self.record(.retried(record.id, run: record.run + 1, enqueuedAt: now, at: timestamp), in: index)
    }

    /// Whether its end may be one of the past.
    func isBeingMended(_ record: TaskRecord) -> Bool {
        record.spec.workflow.flatMap { part in find(part.workflow) { $0.isMending }?.value } ?? false
    }

    /// - Returns: whether it is done. If not, the workflow is stirred again.
    mutating func goOnMending(_ root: TaskID, in index: Int, at now: Instant, _ timestamp: Timestamp) -> Bool {
        guard mendMembers(of: root, in: index, at: now, timestamp), mendGroups(of: root, in: index, at: now, timestamp)
        else {
            stirred.remove(root)
            whenTellable(.stir(root), in: index)
            return false
        }
        ledgers[index].workflows[root]?.endMending()
        record(.released(root, at: timestamp), in: index)
        parents.askAllAgain(at: now)
        return true
    }

    private mutating func mendMembers(
        of root: TaskID, in index: Int, at now: Instant, _ timestamp: Timestamp
    ) -> Bool {
        guard let roster = ledgers[index].workflows[root], !roster.areMembersMended else { return true }
        let members = roster.members.sorted().compactMap { ledgers[index].primary.state[$0] }
        let undone = Self.undone(among: members)
        let again = members.filter { step in
            step.spec.workflow?.isStep == true && step.status.isFinal
                && (step.status != .completed || undone.contains(step.id))
        }
        guard again.allSatisfy({ mayRunAgain($0) }) else { return false }
        // The latest first: should this owner end in between, the next one still finds those that the others came after.
        let order = { (step: TaskRecord) in (step.status == .completed ? step.endMilliseconds : .max, step.id) }
        for step in again.sorted(by: { order($0) > order($1) }) {
            runAgain(step, after: undone, in: index, at: now, timestamp)
        }
        ledgers[index].workflows[root]?.areMembersMended = true
        return true
    }

    private mutating func mendGroups(of root: TaskID, in index: Int, at now: Instant, _ timestamp: Timestamp) -> Bool {
        var rest = stepsAtOnce
        for name in ledgers[index].workflows[root]?.groups.map(\.name) ?? [] {
            while let id = ledgers[index].workflows[root]?.group(name).flatMap({ $0.unsuccessful(after: $0.mendedUpTo) }
            ),
                let step = ledgers[index].primary.state[id]
            {
                guard rest > 0, mayRunAgain(step), !ledgers[index].primary.isCongested else { return false }
                rest -= 1
                ledgers[index].workflows[root]?.change(group: name) { $0.mendedUpTo = id }
                runAgain(step, after: [], in: index, at: now, timestamp)
            }
        }
        return true
    }

    private func mayRunAgain(_ step: TaskRecord) -> Bool { isTellable(step) && !step.owesCallback }

    private mutating func runAgain(
        _ step: TaskRecord, after undone: Set<TaskID>, in index: Int, at now: Instant, _ timestamp: Timestamp
    ) {
        let stale = zip(step.spec.dependencies.parents, step.parents).filter { parent, outcome in
            outcome?.end == .completed
                && (undone.contains(parent) || ledgers[index].primary.state.status(of: parent)?.isFinal == false)
        }
        if !stale.isEmpty { amend(step.id, Amendment(staleParents: stale.map(\.0)), in: index) }
        retry(step, in: index, at: now, timestamp)
    }

    /// The steps that a compensation has undone since they completed, and all that came after these.
    private static func undone(among members: [TaskRecord]) -> Set<TaskID> {
        var ends: [TaskID: Int64] = [:]
        var children: [TaskID: [TaskID]] = [:]
        for step in members where step.spec.workflow?.isStep == true {
            if step.status == .completed { ends[step.id] = step.endMilliseconds }
            for parent in step.spec.dependencies.parents { children[parent, default: []].append(step.id) }
        }
        var next = members.compactMap { member -> TaskID? in
            guard case .compensation(let step)? = member.spec.workflow?.role, member.status == .completed,
                let end = ends[step], end < member.endMilliseconds
            else { return nil }
            return step
        }
        var undone: Set<TaskID> = []
        while let step = next.popLast() {
            if undone.insert(step).inserted { next += children[step] ?? [] }
        }
        return undone
    }

    // MARK: Keeping what can be mended

    /// Whether it has failed, and its tasks stay out of the line of what may be forgotten.
    func mayBeMended(_ root: TaskID, in index: Int) -> Bool {
        ledgers[index].mendable.has(root)
            || ledgers[index].unwritten.place(of: root) != nil
                && ledgers[index].primary.state.tasks.look(root, { $0.stepCount > 0 }) == true
    }

    mutating func giveUpMending(_ root: TaskID, in index: Int) {
        ledgers[index].mendable.remove(root)
        letGoOfSteps(of: root, in: index)
        if let record = ledgers[index].primary.state[root], record.status.isFinal { mayGo(record, in: index) }
    }

    /// The oldest of each ledger, if its `result_ttl` is over.
    mutating func giveUpOldMendable(wallClock: Timestamp) {
        for index in ledgers.indices {
            guard let root = ledgers[index].mendable.oldest.flatMap({ ledgers[index].primary.state[$0] }),
                wallClock.milliseconds - root.endMilliseconds > Int64(clamping: root.spec.resultTTL)
            else { continue }
            giveUpMending(root.id, in: index)
        }
    }
}

/// Workflows that have failed, and whose tasks are kept.
struct MendableWorkflows: Sendable {
    private struct Kept: Ordered {
        var key: TaskID
        var tasks: Int
    }

    private var kept = SortedChunks<Kept>()  // Bound: `Retention.mendableTasks`.
    /// Their steps, and themselves.
    private(set) var tasks = 0

    var oldest: TaskID? { kept.first?.key }

    func has(_ root: TaskID) -> Bool { kept.place(of: root) != nil }

    mutating func add(_ root: TaskRecord) {
        remove(root.id)
        kept.insert(Kept(key: root.id, tasks: Int(root.stepCount) + 1))
        tasks += Int(root.stepCount) + 1
    }

    @discardableResult
    mutating func remove(_ root: TaskID) -> Bool {
        guard let place = kept.place(of: root) else { return false }
        tasks -= kept.remove(at: place).tasks
        return true
    }

    mutating func takeAll() -> [TaskID] {
        defer { self = MendableWorkflows() }
        return kept.map(\.key)
    }
}

extension TaskOwner.Roster {
    fileprivate mutating func endMending() {
        areMembersMended = false
        for place in groups.indices { groups[place].mendedUpTo = nil }
    }
}

extension TaskRecord {
    fileprivate var endMilliseconds: Int64 { finishedAt?.milliseconds ?? 0 }
}

extension Limits {
    /// How often one workflow may be mended.
    public static let workflowMends: UInt32 = 100
    /// Steps that one request gives other payloads.
    public static let newPayloads = 100
    /// Tasks of failed workflows that a ledger keeps: those of the largest one, and half as many.
    public static let mendableTasks = 150_000
}
