public import ApusPrimitives

/// The signals that one run of a task has to look up by name.
public struct SignalLookup: Sendable {
    public let task: TaskID
    let run: UInt32
    /// The specs to submit in order to get the tasks that currently represent the signals.
    public let signals: [TaskSpec]
}

/// An owner's in-memory state about signals. A new owner rebuilds the state from the records.
struct SignalTracker: Sendable {
    /// Retried tasks that have to look up their signals.
    fileprivate var unresolved = SortedChunks<TaskID>()  // Bound: one entry per unfinished task.
    fileprivate var isResolving = false
    /// Signals without a value.
    fileprivate var open = SortedChunks<TaskID>()  // Bound: signals without a value since the last sweep.
    /// Signals without a value that a task has waited for since the last sweep.
    fileprivate var wanted: Set<TaskID> = []  // Bound: the size of `open`.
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

    /// Removes and returns the next batch of lookups. Returns no further batch until this one is passed to
    /// `finishSignalLookups`.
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
                    task: id, run: record.run, signals: names.map { .signalTaskSpec(named: $0.name, awaitedFor: time) })
            )
        }
        signals.isResolving = !lookups.isEmpty
        return lookups
    }

    /// Applies the results of a batch of lookups.
    ///
    /// - Parameter tasks: For each signal of the batch in order, the task that represents it, or nil if its lookup has
    ///   to be repeated.
    public mutating func finishSignalLookups(_ lookups: [SignalLookup], tasks: [TaskID?]) {
        signals.isResolving = false
        var tasks = tasks[...]
        for lookup in lookups {
            let found = zip(lookup.signals, tasks).compactMap { signal, task in
                task.map { SignalParent(name: signal.unique?.key ?? "", task: $0) }
            }
            tasks = tasks.dropFirst(lookup.signals.count)
            guard let (index, record) = ledgers.findTask(lookup.task, { $0 }), !record.unresolvedSignals.isEmpty else {
                continue
            }
            if record.run == lookup.run, found.count == lookup.signals.count {
                var change = Amendment()
                change.signalParents = found
                amendTask(record.id, change, in: index)
            }
            if let record = task(lookup.task), record.status == .blocked { trackBlockedTask(record, in: index) }
        }
    }

    /// Records that a task waits for `id`. If `id` is a signal, the next sweep does not expire it.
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
            if let (index, signal) = ledgers.findTask(id, { $0 }), !signal.status.isFinal {
                if isWanted { continue }
                cancelOrExpire(signal, as: .expired, in: index, timestamp)
            }
            signals.open.remove(id)
        }
    }
}

extension Limits {
    package static let signalSweepInterval = Duration.seconds(300)
}
