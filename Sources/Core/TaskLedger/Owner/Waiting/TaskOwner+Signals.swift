public import ApusPrimitives

/// A request to resolve the names of the signals that one run of a task waits for.
public struct SignalLookup: Sendable {
    public let task: TaskID
    let run: UInt32
    /// One task spec for each signal to resolve. Each signal is represented by a task, and submitting the spec returns
    /// the ID of that task.
    public let signals: [TaskSpec]
}

/// The in-memory state about signals that a task owner keeps. After a failover, the new owner rebuilds this state from
/// the task records.
struct SignalTracker: Sendable {
    /// The retried tasks that wait for signals, and must look up again which task represents each signal.
    fileprivate var unresolved = SortedChunks<TaskID>()  // Bound: one entry per unfinished task.
    fileprivate var isResolving = false
    /// The signals that have not received a value yet.
    /// Bound: one entry per signal that is unsent, or was at the last expiry scan.
    fileprivate var open = SortedChunks<TaskID>()
    /// The signals that have no value yet and are still in use: a task has waited for each of them since the last scan
    /// for abandoned signals.
    fileprivate var wanted: Set<TaskID> = []  // Bound: at most one entry per element of `open`.
    fileprivate var nextSweep: Instant?
    fileprivate var cursor: TaskID?

    mutating func trackBlockedTask(_ record: TaskRecord) {
        if !record.unresolvedSignals.isEmpty { unresolved.insertIfAbsent(record.id) }
        guard record.spec.kind == .signal else { return }
        open.insertIfAbsent(record.id)
        wanted.insert(record.id)
    }
}

/// Links the task that represents a signal to the tasks that wait for it.
///
/// - A waiting task refers to a signal by name. The name is resolved to the signal's task at submission. Each retry
///   resolves the name again, because the signal's task may have expired and another task may now hold the value.
/// - A signal without a value is kept only while tasks wait for it. The owners of those tasks poll the signal every
///   `Limits.parentPollInterval`. The signal expires if no owner has polled it between two expiry scans.
extension TaskOwner {
    public var hasSignalLookups: Bool { !signals.isResolving && !signals.unresolved.isEmpty }

    /// Removes and returns the next batch of signal names to resolve. Returns an empty array until the previous batch
    /// has been passed to `finishSignalLookups`.
    public mutating func takeSignalLookups(at now: Instant) -> [SignalLookup] {
        guard hasSignalLookups else { return [] }
        var lookups: [SignalLookup] = []
        var remaining = entriesPerSlice
        while remaining > 0, let id = signals.unresolved.popFirst() {
            remaining -= 1
            guard let record = task(id), case let names = record.unresolvedSignals, !names.isEmpty else { continue }
            remaining -= names.count - 1
            let time = record.expires.map { UInt64(clamping: ($0 - now).milliseconds) }
            lookups.append(
                SignalLookup(
                    task: id, run: record.run,
                    signals: names.map { .signalTaskSpec(named: $0.name, waitMilliseconds: time, awaitedBy: record.id) }
                )
            )
        }
        signals.isResolving = !lookups.isEmpty
        return lookups
    }

    /// Completes a batch of signal name lookups. Each waiting task is updated with the IDs of the tasks that represent
    /// its signals.
    ///
    /// - Parameter resolvedTasks: For each signal of the batch in order, the task that represents the signal, or nil if
    ///   the lookup has to be repeated.
    public mutating func finishSignalLookups(_ lookups: [SignalLookup], resolvedTasks: [TaskID?]) {
        signals.isResolving = false
        var tasks = resolvedTasks[...]
        for lookup in lookups {
            let found = zip(lookup.signals, tasks).compactMap { signal, task in
                task.map { SignalParent(name: signal.unique?.key ?? "", task: $0) }
            }
            tasks = tasks.dropFirst(lookup.signals.count)
            guard let (index, record) = ledgers.findTask(lookup.task, extracting: { $0 }),
                !record.unresolvedSignals.isEmpty
            else {
                continue
            }
            if record.run == lookup.run, found.count == lookup.signals.count {
                var change = Amendment()
                change.signalParents = found
                amendTask(record.id, change, inLedgerAt: index)
            }
            if let record = task(lookup.task), record.status == .blocked { trackBlockedTask(record, inLedgerAt: index) }
        }
    }

    /// Records that some task waits for the task `id`. If `id` is a signal without a value, the next scan for abandoned
    /// signals does not expire it.
    public mutating func markSignalAwaited(_ id: TaskID) {
        if signals.open.position(of: id) != nil { signals.wanted.insert(id) }
    }

    /// Expires signals that no task waits for. Call this periodically.
    ///
    /// - Parameter areAllOwnersReachable: Whether all task owners can reach this node. If not, no signal expires yet,
    ///   because an unreachable owner cannot report that its tasks are still waiting.
    public mutating func expireAbandonedSignals(areAllOwnersReachable: Bool, at now: Instant, timestamp: Timestamp) {
        guard areAllOwnersReachable, let due = signals.nextSweep else {
            signals.nextSweep = now + Limits.signalSweepInterval
            return
        }
        for _ in 0..<(due <= now ? entriesPerSlice : 0) {
            guard let id = signals.open.position(after: signals.cursor).map({ signals.open[$0] }) else {
                (signals.cursor, signals.nextSweep) = (nil, now + Limits.signalSweepInterval)
                return
            }
            signals.cursor = id
            let isWanted = signals.wanted.remove(id) != nil || parents.isAwaited(id)
            if let (index, signal) = ledgers.findTask(id, extracting: { $0 }), !signal.status.isFinal {
                if isWanted { continue }
                cancelOrExpire(signal, as: .expired, inLedgerAt: index, timestamp: timestamp)
            }
            signals.open.remove(id)
        }
    }
}

extension Limits {
    package static let signalSweepInterval = Duration.seconds(300)
}
