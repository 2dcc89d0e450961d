public import ApusPrimitives

/// A request to resolve the names of the signals that one run of a task waits for.
public struct SignalLookup: Sendable {
    public let task: TaskID
    let run: UInt32
    /// One task spec per signal. Submitting a spec returns the ID of the task that currently represents the signal.
    public let signals: [TaskSpec]
}

/// An owner's in-memory state about signals. A new owner rebuilds the state from the records.
struct SignalTracker: Sendable {
    /// Retried tasks that must resolve their signal names to task IDs again.
    fileprivate var unresolved = SortedChunks<TaskID>()  // Bound: one entry per unfinished task.
    fileprivate var isResolving = false
    /// The signals that have not received a value yet.
    fileprivate var open = SortedChunks<TaskID>()  // Bound: one entry per signal that lacked a value since the last expiry scan.
    /// The signals without a value that some task has waited for since the last scan for abandoned signals.
    fileprivate var wanted: Set<TaskID> = []  // Bound: at most one entry per element of `open`.
    fileprivate var nextSweep: Instant?
    fileprivate var cursor: TaskID?

    mutating func trackBlockedTask(_ record: TaskRecord) {
        if !record.unresolvedSignals.isEmpty { unresolved.insertIfAbsent(record.id) }
        guard record.spec.isSignal else { return }
        open.insertIfAbsent(record.id)
        wanted.insert(record.id)
    }
}

/// Links the task that represents a signal to the tasks that wait for it.
///
/// - A waiter depends on the signal's name. Its first run resolves the name when it is submitted. Each later run
///   resolves it again, because the earlier task may have expired and another one may hold the value.
/// - A signal without a value exists only for its waiters. Their owners poll it every `Limits.parentPollInterval`, so a
///   signal expires if no owner has polled it between two sweeps.
extension TaskOwner {
    public var hasSignalLookups: Bool { !signals.isResolving && !signals.unresolved.isEmpty }

    /// Removes and returns the next batch of signal names to resolve. Returns an empty array until the previous batch
    /// has been passed to `finishSignalLookups`.
    public mutating func takeSignalLookups(at now: Instant) -> [SignalLookup] {
        guard hasSignalLookups else { return [] }
        var lookups: [SignalLookup] = []
        var remaining = entriesPerStep
        while remaining > 0, let id = signals.unresolved.popFirst() {
            remaining -= 1
            guard let record = task(id), case let names = record.unresolvedSignals, !names.isEmpty else { continue }
            remaining -= names.count - 1
            let time = record.expires.map { UInt64(clamping: ($0 - now).milliseconds) }
            lookups.append(
                SignalLookup(
                    task: id, run: record.run,
                    signals: names.map { .signalTaskSpec(named: $0.name, waitMilliseconds: time) })
            )
        }
        signals.isResolving = !lookups.isEmpty
        return lookups
    }

    /// Stores the resolved signal tasks in the tasks that wait for them.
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
    /// - Parameter areAllOwnersReachable: Whether every waiter's owner can poll this node. If not, the sweep is
    ///   postponed.
    public mutating func expireAbandonedSignals(areAllOwnersReachable: Bool, at now: Instant, timestamp: Timestamp) {
        guard areAllOwnersReachable, let due = signals.nextSweep else {
            signals.nextSweep = now + Limits.signalSweepInterval
            return
        }
        for _ in 0..<(due <= now ? entriesPerStep : 0) {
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
