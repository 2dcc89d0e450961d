public import ApusPrimitives

/// Keeps the results that dependent tasks still have to fetch, beyond their `resultTTL`.
///
/// A task's record holds its parents' results only up to `Limits.parentResultBytes` each and `parentResultsBytes` in
/// total. Its handler fetches the others from the parents. Until the task has completed or was evicted, its owner
/// therefore asks the parents' owners every `Limits.parentPollInterval` to keep those results for `keptResultPeriod`.
///
/// An `apus.workflow` task likewise needs the tasks on which its steps will depend, until it has submitted its workflow,
/// and then that workflow, from which it collects the results.
///
/// Both sides hold this state in memory. A new owner of the dependent task finds the need in its record. A new owner of
/// the parent expires no result that a dependent might need until one period has passed.
///
/// A kept result is still evicted if the ledger exceeds its byte or file limits. The dependent's owner then extends the
/// lifetime of its copy in the registry.
extension TaskOwner {
    mutating func trackResultsToFetch(of record: TaskRecord) {
        guard
            !record.parents.isEmpty || record.hasRareFields || record.spec.workflow != nil
                || record.spec.type == TaskSpec.nestedType
        else { return }
        let ofSteps = maySubmitNestedWorkflow(record) ? record.spec.nestedDependencies : []
        for parent in record.parentsWithResultsToFetch + ofSteps {
            resultsToFetch.addChildren(CollectionOfOne(record.id), of: parent)
        }
    }

    private func maySubmitNestedWorkflow(_ record: TaskRecord) -> Bool {
        if record.spec.type == TaskSpec.nestedType, record.status != .completed, record.awaited.isEmpty { return true }
        guard !record.spec.nestedFollowUps.isEmpty, let root = record.spec.workflow?.workflow else { return false }
        return task(root)?.status != .completed
    }

    /// Returns whether a task still needs a result that it has needed before.
    private func needsResult(of parent: TaskID, child: TaskID) -> Bool {
        task(child).map { maySubmitNestedWorkflow($0) || $0.parentsWithResultsToFetch.contains(parent) } ?? false
    }

    /// Returns whether `takeResultsToKeep` has work to do.
    public func hasResultsToKeep(at now: Instant) -> Bool { resultsToFetch.hasDuePolls(at: now) }

    /// Keeps the results of this node's tasks that are due for a renewal, and returns the other such tasks, for which the
    /// caller must send the request.
    public mutating func takeResultsToKeep(at now: Instant, timestamp: Timestamp) -> [TaskID] {
        var needed: [TaskID] = []
        for _ in 0..<min(settings.tasksPerSlice, Limits.parentsPerPoll) {
            guard let (parent, children) = resultsToFetch.takeNextDuePoll(at: now) else { break }
            guard children.contains(where: { needsResult(of: parent, child: $0) }) else {
                resultsToFetch.removeParentReturningChildren(parent)
                continue
            }
            needed.append(parent)
            resultsToFetch.scheduleNextPoll(of: parent, at: now)
        }
        return keepResults(of: needed, timestamp: timestamp)
    }

    /// Keeps the results of these tasks for another `Limits.keptResultPeriod`, and returns those that this node lacks.
    public mutating func keepResults(of ids: [TaskID], timestamp: Timestamp) -> [TaskID] {
        ids.filter { id in
            guard let index = ledgerIndex(of: id) else { return true }
            ledgers[index].retention.keptResults.keep(id, until: timestamp + Limits.keptResultPeriod)
            return false
        }
    }
}

/// The finished tasks of one ledger whose results are kept for dependent tasks.
struct KeptResults: Sendable {
    private var ends: [TaskID: Timestamp] = [:]  // Bound: one entry per task of the ledger.
    private var schedule = Expirations()
    /// The kept tasks that an eviction pass has taken off its list, so that they do not block the eviction of others.
    var setAside: Set<TaskID> = []  // Bound: one entry per kept task.
    /// Until when the requests that the previous owner had received may still be unrenewed.
    var inheritedUntil: Timestamp?

    var isEmpty: Bool { ends.isEmpty }

    func contains(_ id: TaskID) -> Bool { !ends.isEmpty && ends[id] != nil }

    mutating func keep(_ id: TaskID, until end: Timestamp) {
        if let old = ends.updateValue(end, forKey: id) { schedule.remove(id, expiringAt: old) }
        schedule.add(id, expiringAt: end)
    }

    /// Keeps a step for as long as its workflow is kept at present.
    mutating func keep(_ step: TaskID, withWorkflow workflow: TaskID) {
        if let end = ends[workflow], ends[step] == nil { keep(step, until: end) }
    }

    /// Ends one period that has elapsed, and returns its task.
    mutating func popReleasedTask(by time: Timestamp) -> TaskID? {
        let id = schedule.popExpiredTask(by: time)
        if let id { ends[id] = nil }
        return id
    }
}

extension TaskRecord {
    /// The parents and awaited tasks whose results this record lacks, while it may still run or be retried.
    fileprivate var parentsWithResultsToFetch: [TaskID] {
        guard status != .completed else { return [] }
        let outcomes = Array(zip(spec.dependencies.parents, parents)) + awaited.map { ($0.id, $0.outcome) }
        let workflow =
            spec.type == TaskSpec.nestedType ? awaited.suffix(1).filter { $0.outcome?.end == .completed } : []
        return outcomes.filter { $0.1.map { $0.result == nil && $0.resultBytes > 0 } ?? false }.map(\.0)
            + workflow.map(\.id)
    }
}

extension Limits {
    /// How long one request keeps a result. It spans several renewals, and a failover of the dependent task's owner.
    public static let keptResultPeriod = Duration.seconds(20)
}
