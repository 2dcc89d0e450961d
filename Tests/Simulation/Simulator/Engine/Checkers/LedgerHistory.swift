import ApusPrimitives
import ApusTaskLedger

/// The committed entries of one ledger, collected from inspections of all its primaries. The history replays the events
/// independently of the product's code, to check the owner's decisions.
///
/// - Each log position has one entry: no primary replaces an entry that another primary committed.
/// - Only one node commits entries in a term.
/// - A task is accepted once, and each of its runs ends once. No fencing token is granted twice, and a token contains
///   the term in which it was granted.
/// - A failure, a retry or an interruption belongs to the attempt that holds the lease.
/// - A task with a pending cancellation is not leased again.
/// - A task with dependencies is not leased until enough of them are recorded as finished, as its policy requires.
/// - A task that claims a key is leased only while it holds the key. A reservation is only amended and evicted.
/// - A new run begins only after the previous run has ended, and no lease is granted for another run. A running task is
///   not changed.
/// - The steps of a workflow have distinct refs. A workflow ends when all its tasks have ended, and accepts no steps
///   afterwards.
///
/// Entries are compared without their local times, which each node measures on its own clock.
struct LedgerHistory {
    private struct Entry {
        var place: LogPosition
        var digest: UInt64
    }

    struct ScenarioEntry {
        var event: LedgerEvent
        /// The outcome of the task's current run after this entry. Nil if the run is unfinished.
        var end: String?
    }

    let id: LedgerID
    /// The time of the current inspection.
    var now = Instant.zero
    /// The committed entries for the tasks of `ScenarioClients`, which `ScenarioChecker` checks at the end of the run.
    private(set) var scenarioEntries: [ScenarioEntry] = []
    /// The committed entries in order, starting at `firstSequence`.
    private var entries: [Entry] = []
    private var firstSequence: UInt64 = 1
    /// The index of the node that committed entries in each term. Never iterated, because dictionary order is not
    /// deterministic.
    private var committers: [Term: Int] = [:]
    private(set) var tasks: [TaskID: History] = [:]
    /// The step names and the unfinished tasks of a workflow. The sets are never iterated, because set order is not
    /// deterministic.
    private struct WorkflowMembers {
        var refs: Set<String> = []
        var open: Set<TaskID> = []
    }

    private var workflowMembers: [TaskID: WorkflowMembers] = [:]
    /// The tasks that already existed when this history was last reset. The history does not know which of their ledger
    /// entries were committed.
    private var preexisting: Set<TaskID> = []
    /// The tasks that this ledger took over from a ledger that no longer exists. Their earlier leases are not in this
    /// history.
    private var adopted: Set<TaskID> = []
    private var reservations: Set<TaskID> = []  // Bound: one entry per record of the ledger.
    private(set) var entryCount = 0
    /// Whether this history contains every committed entry of the ledger. False after a reset. For example, a reset
    /// happens when a primary starts from a snapshot, and the history has missed some of the entries that the snapshot
    /// replaced.
    private(set) var isComplete = true

    init(id: LedgerID) { self.id = id }

    /// The latest log position that is known to be committed.
    var last: LogPosition { entries.last?.place ?? .start }
    /// The primary's last log position at the latest inspection, whether committed or not.
    private(set) var newest = LogPosition.start

    /// Discards the history, so that the next inspection restarts it from the ledger's current state. Used when entries
    /// were missed, or all replicas were destroyed.
    mutating func reset() {
        isComplete = false
        entries = []
        firstSequence = .max
        tasks = [:]
        workflowMembers = [:]
        preexisting = []
        adopted = []
        reservations = []
    }

    /// Appends and checks the entries that a primary has committed since the last inspection.
    /// - Returns: The violated invariant and a description, or nil if the entries are valid.
    mutating func appendCommittedEntries(of served: ServedLedger, onNode node: Int) -> (Invariant, String)? {
        let copy = served.copy
        newest = copy.last
        if firstSequence == .max {
            firstSequence = copy.last.sequence + 1
            for record in copy.state.tasks {
                let id = record.id
                guard record.spec.kind != .reservation else {
                    reservations.insert(id)
                    continue
                }
                tasks[id] = History(
                    lease: record.lease?.token, leases: [],
                    end: record.status.isFinal ? (record.finalToken, "earlier") : nil, run: record.run)
                preexisting.insert(id)
                tasks[id]?.recordSpec(record.spec)
                if record.spec.keyClaim != nil { tasks[id]?.claimState = record.claimState }
            }
            return nil
        }
        let known = firstSequence + UInt64(entries.count) - 1
        if let conflict = findConflictingEntry(in: copy, upToSequence: min(known, served.committed), onNode: node) {
            return conflict
        }
        guard served.committed > known else { return nil }
        guard let new = copy.entries(afterSequence: known) else {
            // The replica trimmed these entries from its log before this history recorded them. Restart the history
            // from the replica's current state.
            reset()
            return appendCommittedEntries(of: served, onNode: node)
        }
        for entry in new.prefix(Int(served.committed - known)) {
            let term = entry.position.term
            if term == served.term {
                if let other = committers[term], other != node {
                    return (.twoPrimaries, "nodes \(other) and \(node) both committed in term \(term) of \(id)")
                }
                committers[term] = node
            }
            if let last = entries.last,
                entry.position.term < last.place.term || entry.position.sequence != last.place.sequence + 1
            {
                return (.conflictingCommits, "\(id) continues with \(entry.position) after \(last.place)")
            }
            entries.append(Entry(place: entry.position, digest: entry.event.replicaIndependentHash))
            entryCount += 1
            if let problem = replayAndVerify(entry) { return (problem.0, "\(id) \(entry.position): \(problem.1)") }
        }
        return nil
    }

    /// Compares up to eight of the latest entries that both the history and the replica have. Returns the first
    /// mismatch, or nil if the entries match.
    private func findConflictingEntry(in copy: LedgerCopy, upToSequence end: UInt64, onNode node: Int) -> (
        Invariant, String
    )? {
        guard end >= firstSequence, let held = copy.recentEntries.first?.position.sequence, held <= end else {
            return nil
        }
        for sequence in max(held, firstSequence, end > 7 ? end - 7 : 1)...end {
            let mine = entries[Int(sequence - firstSequence)]
            let theirs = copy.recentEntries[Int(sequence - held)]
            guard theirs.position == mine.place, theirs.event.replicaIndependentHash == mine.digest else {
                return (
                    .conflictingCommits,
                    "node \(node) committed \(theirs.position) in \(id) where \(mine.place) was already committed: \(theirs.event)"
                )
            }
        }
        return nil
    }

    // MARK: Replaying events

    private mutating func replayAndVerify(_ entry: LedgerEntry) -> (Invariant, String)? {
        if case .acceptedTogether(let acceptances) = entry.event {
            for acceptance in acceptances {
                if let problem = replayAndVerify(LedgerEntry(position: entry.position, event: .accepted(acceptance))) {
                    return problem
                }
            }
            return nil
        }
        if case .callbackCreated(let id, let delivery) = entry.event {
            if let problem = recordCallback(for: id) { return problem }
            return replayAndVerify(LedgerEntry(position: entry.position, event: .accepted(delivery)))
        }
        if case .keysBound(let bindings) = entry.event {
            for binding in bindings
            where binding.name == OrphanedCopy.adoptionMarkerKey(of: binding.task, in: binding.name.shard) {
                adopted.insert(binding.task)
                adopted.formUnion(workflowMembers[binding.task]?.open ?? [])
            }
        }
        guard let id = entry.event.task else { return nil }
        if case .accepted(let acceptance) = entry.event, acceptance.spec.kind == .reservation {
            return reservations.insert(id).inserted ? nil : (.resurrected, "the reservation \(id) was made twice")
        }
        if reservations.contains(id) { return replay(entry.event, ofReservation: id) }
        var history = tasks[id] ?? History()
        let isKnown = tasks[id] != nil
        defer {
            tasks[id] = history
            if history.isScenarioTask {
                scenarioEntries.append(ScenarioEntry(event: entry.event, end: history.end?.kind))
            }
        }
        switch entry.event {
        case .accepted(let acceptance):
            guard !isKnown || preexisting.contains(id) else { return (.resurrected, "\(id) was accepted twice") }
            history.recordSpec(acceptance.spec)
            if acceptance.spec.keyClaim != nil { history.claimState = .waiting }
            history.acceptedPayload = acceptance.spec.payload
            history.dependencies = acceptance.spec.dependencies
            history.openParents = acceptance.spec.dependencies.parents
            if let part = acceptance.spec.workflow, part.workflow != id {
                // The grouped steps of an adopted workflow arrive after its marker.
                if adopted.contains(part.workflow) { adopted.insert(id) }
                return addTaskToWorkflow(part: part, history: &history, id: id)
            }
        case .leased(_, let lease):
            // Discard an outcome of the kind "earlier". Such an outcome predates the last reset of this history, and
            // may never have been committed.
            if history.end?.kind == "earlier" { history.end = nil }
            guard history.end == nil else { return (.tokenTwice, "\(id) was leased after it finished") }
            guard !history.isCancelRequested || history.hasNestedWorkflow else {
                return (.cancelIgnored, "\(id) was leased under \(lease.token) despite a pending cancellation")
            }
            guard !history.leases.contains(lease.token) else {
                return (.tokenTwice, "\(lease.token) of \(id) was granted twice")
            }
            guard history.leases.allSatisfy({ $0 < lease.token }), lease.token.term == entry.position.term else {
                return (
                    .tokenTwice,
                    "\(lease.token) of \(id) was granted in term \(entry.position.term), after \(history.leases)"
                )
            }
            guard lease.token.run == history.run else {
                return (.tokenTwice, "\(lease.token) of \(id) was granted in run \(history.run)")
            }
            if let reason = history.blockedReason { return (.startedBlocked, "\(id) was leased, but \(reason)") }
            if let state = history.claimState, state != .granted {
                return (.startedBlocked, "\(id) was leased, but its claim is \(state)")
            }
            history.awaited = []
            history.lease = lease.token
            history.leases.append(lease.token)
        case .restored: return (.resurrected, "\(id) was restored into the cluster that it came from")
        case .cancelRequested: history.isCancelRequested = true
        case .started, .duplicateDiscarded, .resultMoved, .callbackCreated, .keysBound, .keysRemoved:
            break
        case .logsAttached(_, let token, _):
            // Earlier releases would apply it to the current attempt as an empty checkpoint.
            guard history.lease != token || history.end != nil else {
                return (.staleFailure, "logs were attached to \(token) of \(id), which is still running")
            }
        case .leaseDeadlineChanged(_, let token, _):
            guard history.lease == token || isLeaseUnknown(for: id, history: history) else {
                return (
                    .staleFailure, "the deadline of \(id) was changed under \(token), which is not the current lease"
                )
            }
        case .checkpointSaved(_, let token, _, _):
            history.hasNestedWorkflow = history.startsWorkflow
            guard history.lease == token || isLeaseUnknown(for: id, history: history) else {
                return (
                    .staleFailure,
                    "\(id) saved a checkpoint under \(token), but the current lease is \(Self.describe(history.lease))"
                )
            }
        case .completed(_, let token, _, _, _):
            guard token.run == history.run || preexisting.contains(id) else {
                return (.staleFailure, "\(id) was completed under \(token) in run \(history.run)")
            }
            return recordTaskOutcome(in: &history, of: id, token: token, statusName: "completed")
        case .failed(_, let token, _, _, _):
            guard
                history.lease == token || history.end != nil || history.canFailWithoutLease && history.lease == nil
                    || history.isMerged || isOutcomeOfLostLedger(token, for: id, history: history)
                    || isLeaseUnknown(for: id, history: history)
            else {
                return (
                    .staleFailure,
                    "\(id) failed under \(token), but the current lease is \(Self.describe(history.lease))"
                )
            }
            return recordTaskOutcome(in: &history, of: id, token: token, statusName: "failed")
        case .rescheduled(_, let token, _, _, _), .interrupted(_, let token, _, _, _),
            .suspended(_, let token, _, _, _):
            guard history.lease == token && history.end == nil || isLeaseUnknown(for: id, history: history) else {
                return (
                    .staleFailure,
                    "\(id): \(entry.event) refers to \(token), but the current lease is \(Self.describe(history.lease))"
                )
            }
            history.lease = nil
            if case .suspended(_, _, let suspension, _, _) = entry.event {
                history.awaited = Set(suspension.awaited.map(\.id))
                if !history.awaited.isEmpty { history.hasNestedWorkflow = history.startsWorkflow }
            }
        case .released: history.awaited = []
        case .amended(_, let change):
            for parent in change.staleParents { history.parentEnds[parent] = nil }
            if let state = change.claimState { history.claimState = state }
        case .cancelled: return recordTaskOutcome(in: &history, of: id, token: history.lease, statusName: "cancelled")
        case .expired: return recordTaskOutcome(in: &history, of: id, token: history.lease, statusName: "expired")
        case .evicted:
            history.isEvicted = true
            if let workflow = history.workflow, let ref = history.removableRef {
                workflowMembers[workflow]?.refs.remove(ref)
            }
        case .changed:
            // A running or finished task must not be changed. Tolerate a finished task that predates the last reset of
            // this history, because its outcome may never have been committed.
            guard history.lease == nil, history.end == nil || preexisting.contains(id) else {
                return (
                    .impossibleChange,
                    "\(id) was changed while running or finished; the current lease is \(Self.describe(history.lease))"
                )
            }
        case .retried(_, let run, _, _, _):
            guard history.end != nil || history.isWorkflow || preexisting.contains(id), run == history.run + 1 else {
                return (.impossibleChange, "run \(run) of \(id) started after run \(history.run)")
            }
            if let token = history.end?.token { history.earlierEnds[history.run] = token }
            if history.end?.kind == "completed" { history.undoneRuns += 1 }
            if let workflow = history.workflow { workflowMembers[workflow]?.open.insert(id) }
            history.isFailing = false
            history.awaited = []
            history.run = run
            if history.claimState != nil { history.claimState = .waiting }
            history.end = nil
            history.lease = nil
            history.isCancelRequested = false
            history.openParents = history.dependencies.parents.filter { history.parentEnds[$0] != .completed }
            history.openParents.forEach { history.parentEnds[$0] = nil }
        case .acceptedTogether: break
        case .workflowFailing(_, by: let step, _):
            guard !history.isFailing || preexisting.contains(id) else {
                return (.falseWorkflow, "\(id) was marked as failing a second time, by \(step)")
            }
            history.isFailing = true
        case .workflowEnded(_, let status, _, _, _):
            if let open = workflowMembers[id]?.open.min(), !preexisting.contains(id) {
                return (.falseWorkflow, "\(id) is \(status.name), but its task \(open) has not finished")
            }
            return recordTaskOutcome(in: &history, of: id, token: nil, statusName: status.name)
        case .dependencyEnded(_, let parent, let outcome, _):
            if history.awaited.contains(parent), outcome.end != .completed { history.hasNestedWorkflow = false }
            return recordParentOutcome(in: &history, of: id, parent: parent, outcome: outcome.end)
        }
        return nil
    }

    private mutating func replay(_ event: LedgerEvent, ofReservation id: TaskID) -> (Invariant, String)? {
        switch event {
        case .amended: break
        case .evicted: reservations.remove(id)
        default: return (.impossibleChange, "the reservation \(id) was treated as a task: \(event)")
        }
        return nil
    }

    /// Records that a callback was created for the task's current run, and checks that the run has ended and has no
    /// other callback.
    private mutating func recordCallback(for id: TaskID) -> (Invariant, String)? {
        guard let history = tasks[id], !preexisting.contains(id) else { return nil }
        guard history.end != nil else { return (.falseCallback, "\(id) has a callback, but has not finished") }
        guard history.calledBackRun < history.run else {
            return (.falseCallback, "\(id) has two callbacks for run \(history.run)")
        }
        tasks[id]?.calledBackRun = history.run
        return nil
    }

    /// Records the outcome of a dependency, which may in turn fail or cancel the dependent task.
    private mutating func recordParentOutcome(
        in history: inout History, of id: TaskID, parent: TaskID, outcome end: ParentOutcome.End
    ) -> (Invariant, String)? {
        guard !preexisting.contains(id), history.awaited.remove(parent) == nil else { return nil }
        guard history.dependencies.parents.contains(parent) else {
            return (.startedBlocked, "\(id) recorded the outcome of \(parent), which is not one of its dependencies")
        }
        guard history.openParents.contains(parent) else {
            return (.startedBlocked, "\(id) recorded the outcome of \(parent) twice")
        }
        let wasWaiting = history.blockedReason != nil
        history.openParents.removeAll { $0 == parent }
        history.parentEnds[parent] = end
        let needed = min(Int(history.dependencies.needed ?? .max), history.dependencies.parents.count)
        let completed = history.dependencies.parents.count { history.parentEnds[$0] == .completed }
        guard wasWaiting, history.end == nil, history.dependencies.onFailure != .run,
            completed + history.openParents.count < needed
        else { return nil }
        return self.recordTaskOutcome(
            in: &history, of: id, token: nil,
            statusName: history.dependencies.onFailure == .fail ? "failed" : "cancelled")
    }

    private mutating func recordTaskOutcome(
        in history: inout History, of id: TaskID, token: FencingToken?, statusName kind: String
    ) -> (Invariant, String)? {
        // A run must not have two outcomes. Tolerate a first outcome of the kind "earlier", because it predates the
        // last reset of this history and may never have been committed.
        if let before = history.end, before.kind != "earlier" {
            return (.twoOutcomes, "\(id) is recorded as \(kind), after \(before.kind)")
        }
        if kind == "cancelled" || kind == "expired" || kind == "failed" && history.lease == nil {
            history.abandonedAt = now
        }
        history.end = (token, kind)
        history.lease = nil
        if let workflow = history.workflow { workflowMembers[workflow]?.open.remove(id) }
        return nil
    }

    /// Adds an accepted task to its workflow. Returns a violation if the workflow has finished, does not exist, or
    /// already has a step with the same name.
    private mutating func addTaskToWorkflow(part: WorkflowPart, history: inout History, id: TaskID) -> (
        Invariant, String
    )? {
        let root = part.workflow
        history.workflow = root
        guard !preexisting.contains(root) else { return nil }
        guard let workflow = tasks[root], workflow.end == nil else {
            return (.falseWorkflow, "\(id) was added to \(root), which has finished or does not exist")
        }
        workflowMembers[root, default: WorkflowMembers()].open.insert(id)
        guard !part.isStep || workflowMembers[root]?.refs.insert(part.ref).inserted == true else {
            return (.falseWorkflow, "\(id) was added to \(root), which already has a step \(part.ref)")
        }
        return nil
    }

    private static func describe(_ token: FencingToken?) -> String { token.map { "\($0)" } ?? "none" }

    /// Returns whether the task's current lease is unknown, because the lease predates a reset of the history or was
    /// granted in another ledger.
    private func isLeaseUnknown(for id: TaskID, history: History) -> Bool {
        (preexisting.contains(id) || adopted.contains(id)) && history.leases.isEmpty
    }

    /// Returns whether an adopted task may end under this token, because a newer replica of its lost ledger has appeared.
    private func isOutcomeOfLostLedger(_ token: FencingToken, for id: TaskID, history: History) -> Bool {
        adopted.contains(id) && history.lease == nil && !history.leases.contains(token)
    }

    // MARK: Comparing entries

    /// Returns whether the replica holds all entries that are known to be committed, or nil if that cannot be
    /// determined.
    func isContained(in copy: LedgerCopy) -> Bool? {
        guard let last = entries.last else { return true }
        if copy.last.sequence < last.place.sequence { return false }
        if copy.last.sequence == last.place.sequence { return copy.last == last.place }
        guard let held = copy.recentEntries.first?.position.sequence, held <= last.place.sequence else { return nil }
        return copy.recentEntries[Int(last.place.sequence - held)].position == last.place
    }
}
