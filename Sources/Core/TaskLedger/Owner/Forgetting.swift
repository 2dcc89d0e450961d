public import ApusPrimitives

/// How much a ledger keeps of what has ended. The simulator has smaller bounds, so that a day is as long as years.
public struct Retention: Sendable, Hashable {
    /// Outcomes that stay although the registry has them.
    public var archivedOutcomes = Limits.archivedOutcomes
    /// Outcomes that stay if there is no registry.
    public var keptOutcomes = Limits.keptOutcomes
    /// Outcomes that wait for the registry.
    public var unwrittenOutcomes = Limits.unwrittenOutcomes
    /// About how many bytes all of them may take.
    public var outcomeBytes = Limits.outcomeBytes
    /// Tasks of workflows that have failed, which stay so that these can be mended.
    public var mendableTasks = Limits.mendableTasks
    /// Approximate bytes that the records of signals and files may occupy.
    public var storedValueBytes = Limits.storedValueBytes
    public var deadLetters = Limits.deadLetters
    public var deadLetterBytes = Limits.deadLetterBytes
    public var deadLetterMilliseconds = Limits.deadLetterMilliseconds

    public init() {}
}

/// Forgetting what has ended, so that a ledger does not grow for ever.
///
/// | an outcome | is | and goes |
/// | --- | --- | --- |
/// | that the registry lacks | `unwritten` | for the bounds, after all others: a registry that is away for long costs results, and no room for tasks |
/// | that a workflow still needs | `apart` | not before the workflow is stored, nor while it can be mended |
/// | that is a signal or a file | in no list | only when its `resultTTL` is over |
/// | that nobody needs | in the line: `archived`, of dead letters `archivedLetters` | when it is the oldest, and there are too many |
///
/// So what has to stay never stands in front of what may go. Those that have their results in files are in a second line as well
/// (`archivedFiles`): the nodes that keep such files have a bound of their own (`FileRoom`). Without a registry all of this holds as if
/// it had everything at once. See `DeadLetters` for these. Every other outcome goes at the latest when its `resultTTL` is over: see `Expirations`.
extension TaskOwner {
    /// What the results of this node's tasks may take that are kept as files.
    public struct FileRoom: Sendable, Hashable {
        public var count: Int
        public var bytes: Int

        public init(count: Int = .max, bytes: Int = .max) {
            self.count = count
            self.bytes = bytes
        }
    }

    /// How much of what has ended is kept here, but for dead letters, and how much had to go before its time.
    public struct OutcomeSummary: Sendable, Hashable {
        public var count: Int
        public var cost: Int
        /// Given up for the bounds though nobody else keeps them, since this process began.
        public var cut: UInt64
    }

    public var outcomes: OutcomeSummary {
        OutcomeSummary(
            count: ledgers.reduce(0) { $0 + $1.primary.state.outcomeCount },
            cost: ledgers.reduce(0) { $0 + $1.primary.state.outcomeCost }, cut: counters.outcomesCut)
    }

    /// A task has ended, and nobody else knows it yet.
    mutating func keepEnd(of record: TaskRecord, in index: Int) {
        if record.isLetter {
            ledgers[index].letters.insert(DeadLetter(record))
            ledgers[index].unwrittenLetters.insert(record.id)
        } else {
            ledgers[index].unwritten.insert(record.id)
        }
        if let time = record.retainedUntil { ledgers[index].expirations.add(record.id, at: time) }
    }

    /// The registry holds the outcome. The newest of these stay in the ledger for quick answers; older ones are forgotten
    /// here. Of the ledgers whose founders are gone, all but the newest `Limits.rememberedLedgers` keep only dead letters, signals,
    /// files and failed workflows.
    ///
    /// - Parameter token: of the outcome that it holds: there may be a later one by now.
    public mutating func archived(_ id: TaskID, under token: Token) {
        guard let (index, record) = find(id, { $0 }), record.status.isFinal, record.resultToken == token
        else { return }
        if record.spec.isWorkflow {
            ledgers[index].storedWorkflows.insert(id)
            if record.stepCount == 0 {
                letGoOfSteps(of: id, in: index)
            } else if ledgers[index].unwritten.remove(id) {
                ledgers[index].mendable.add(record)
                return forget(in: index)
            }
        }
        let isNews =
            record.isLetter
            ? ledgers[index].unwrittenLetters.remove(id) != nil : ledgers[index].unwritten.remove(id)
        guard isNews else { return }
        if let workflow = record.spec.workflow?.workflow,
            isHeldByWorkflow(record, in: index) || mayBeMended(workflow, in: index)
        {
            ledgers[index].apart[workflow, default: SortedChunks()].include(id)
        } else {
            mayGo(record, in: index)
        }
        forget(in: index)
    }

    /// Nobody needs the record any more.
    mutating func mayGo(_ record: TaskRecord, in index: Int) {
        guard !record.isStoredValue else { return }
        guard !record.isLetter else { return ledgers[index].archivedLetters.insert(DeadLetter(record)) }
        ledgers[index].archived.append(record.id)
        if record.result?.detached != nil { ledgers[index].archivedFiles.insert(record.id) }
    }

    /// The workflow needs the records of its tasks no more: those that waited for that may be forgotten in their turn.
    mutating func letGoOfSteps(of root: TaskID, in index: Int) {
        guard let steps = ledgers[index].apart.removeValue(forKey: root) else { return }
        ledgers[index].leaving.append(steps)
        letLeave(in: index)
    }

    /// All tasks of a workflow without groups, or as many others.
    private mutating func letLeave(in index: Int) {
        var rest = 2 * Limits.workflowTasks + WorkflowPlan.Occasion.allCases.count
        while rest > 0, let last = ledgers[index].leaving.indices.last {
            rest -= 1
            let id = ledgers[index].leaving[last].popFirst()
            if ledgers[index].leaving[last].isEmpty { ledgers[index].leaving.removeLast() }
            if let record = id.flatMap({ ledgers[index].primary.state[$0] }), record.status.isFinal {
                mayGo(record, in: index)
            }
        }
    }

    /// Forgets an ended task now, wherever it is listed. An id that stays in `archived` is skipped in its turn.
    mutating func discard(_ record: TaskRecord, in index: Int) {
        stopRetaining(record, in: index)
        self.record(.forgotten(record.id), in: index)
    }

    /// Removes an ended task from all lists except `archived`, where a search is slow.
    ///
    /// - Returns: false if it may be in `archived`.
    @discardableResult
    mutating func stopRetaining(_ record: TaskRecord, in index: Int) -> Bool {
        let wasApart = record.spec.workflow.map { leaveApart(record.id, of: $0.workflow, in: index) } ?? false
        guard record.isLetter else { return wasApart || ledgers[index].unwritten.remove(record.id) }
        ledgers[index].letters.remove(DeadLetter(record))
        ledgers[index].archivedLetters.remove(DeadLetter(record))
        ledgers[index].unwrittenLetters.remove(record.id)
        return true
    }

    /// - Returns: whether it was kept out of the line.
    private mutating func leaveApart(_ id: TaskID, of root: TaskID, in index: Int) -> Bool {
        guard id != root else { return ledgers[index].mendable.remove(id) }
        if ledgers[index].apart[root]?.remove(id) == true { return true }
        for place in ledgers[index].leaving.indices where ledgers[index].leaving[place].remove(id) { return true }
        return false
    }

    mutating func forget(in index: Int) {
        if !ledgers[index].leaving.isEmpty { letLeave(in: index) }
        let isHome = ledgers[index].isHome
        let kept = settings.retention
        let limit =
            !settings.hasRegistry
            ? kept.keptOutcomes : isHome || ledgers[index].isRemembered ? kept.archivedOutcomes : 0
        let bytes = settings.hasRegistry && !isHome ? kept.outcomeBytes / Limits.rememberedLedgers : kept.outcomeBytes
        var held: [TaskID] = []
        var rest = settings.tasksPerStep
        let mendable = ledgers[index].mendable.tasks
        // Where bytes are short, failed workflows keep no more tasks than there are other outcomes.
        while rest > 0, let oldest = ledgers[index].mendable.oldest,
            ledgers[index].mendable.tasks > kept.mendableTasks
                || ledgers[index].primary.state.outcomeCost > kept.outcomeBytes
                    && ledgers[index].mendable.tasks > ledgers[index].archived.count && ledgers[index].leaving.isEmpty
        {
            rest -= 1
            giveUpMending(oldest, in: index)
        }
        while rest > 0,
            ledgers[index].archived.count + held.count > limit || ledgers[index].primary.state.outcomeCost > bytes,
            let oldest = ledgers[index].archived.popFirst()
        {
            rest -= 1
            if !letGo(of: oldest, in: index) { held.append(oldest) }
        }
        ledgers[index].archived.prepend(contentsOf: held)
        let hasMoreToLetGo = mendable > 0 || !ledgers[index].leaving.isEmpty
        // A moment later if the first one still owes its callback.
        while rest > 0, let oldest = ledgers[index].archivedFiles.first, lacksFileRoom, letGo(of: oldest, in: index) {
            rest -= 1
        }
        while rest > 0,
            ledgers[index].unwritten.count > kept.unwrittenOutcomes
                || ledgers[index].primary.state.outcomeCost > kept.outcomeBytes && !hasMoreToLetGo,
            let place = ledgers[index].unwritten.place(after: ledgers[index].lastUnwrittenKept)
        {
            rest -= 1
            let oldest = ledgers[index].unwritten[place]
            let stays = ledgers[index].primary.state.tasks.look(oldest) { $0.isStoredValue || isHeld($0, in: index) }
            if stays == true || uncommittedEnds.contains(oldest) {
                ledgers[index].lastUnwrittenKept = oldest
            } else {
                ledgers[index].unwritten.remove(at: place)
                meters.counters.outcomesCut += 1
                record(.forgotten(oldest), in: index)
            }
        }
    }

    /// What had to stay though it was not written is looked at again once the others were.
    mutating func beginAnewWithUnwritten(in index: Int) {
        if ledgers[index].unwritten.place(after: ledgers[index].lastUnwrittenKept) == nil {
            ledgers[index].lastUnwrittenKept = nil
        }
    }

    /// False: it has to stay for now.
    private mutating func letGo(of id: TaskID, in index: Int) -> Bool {
        let found = ledgers[index].primary.state.tasks.look(id) {
            (isOutcome: $0.status.isFinal && !$0.isLetter, isHeld: isHeld($0, in: index))
        }
        // It may be gone for another reason, or be run again.
        guard let found, found.isOutcome else {
            ledgers[index].archivedFiles.remove(id)
            return true
        }
        if found.isHeld { return false }
        if !settings.hasRegistry { meters.counters.outcomesCut += 1 }
        self.record(.forgotten(id), in: index)
        return true
    }

    private var lacksFileRoom: Bool {
        let files = files
        return files.bytes > fileRoom.bytes || files.count > fileRoom.count
    }

    /// Results of this node's tasks that are kept as files.
    public var files: FileRoom {
        FileRoom(
            count: ledgers.reduce(0) { $0 + $1.primary.state.detached.count },
            bytes: ledgers.reduce(0) { $0 + $1.primary.state.fileBytes })
    }

    /// The registry was emptied: what it had and this node still holds is to be written again.
    public mutating func rewriteOutcomes() {
        for index in ledgers.indices {
            let apart =
                ledgers[index].apart.sorted { $0.key < $1.key }.flatMap(\.value)
                + ledgers[index].leaving.joined() + ledgers[index].mendable.takeAll()
            let all = ledgers[index].archived + ledgers[index].archivedLetters.map(\.id) + apart
            ledgers[index].archived = []
            ledgers[index].archivedFiles = SortedChunks()
            ledgers[index].archivedLetters = SortedChunks()
            ledgers[index].apart = [:]
            ledgers[index].leaving = []
            for id in all {
                guard let record = ledgers[index].primary.state[id], record.status.isFinal else { continue }
                if record.isLetter {
                    ledgers[index].unwrittenLetters.insert(id)
                } else {
                    ledgers[index].unwritten.insert(id)
                }
                ledgers[index].primary.whenCommitted(.ended(id))
            }
        }
    }

}

extension Limits {
    /// Outcomes that a ledger keeps although the registry has them.
    public static let archivedOutcomes = 10_000
    /// Approximate bytes that the records of signals and files may occupy in one ledger. Their keys then leave about a third
    /// of `boundKeyBytes` to other keys.
    public static let storedValueBytes = 512 << 20
    /// Ledgers whose founders are gone, and that keep outcomes as others do: the newest of the cluster. Each restart leaves one.
    public static let rememberedLedgers = 8
    /// Outcomes that wait for the registry; the oldest go first.
    public static let unwrittenOutcomes = 1_000_000
    /// Outcomes that a ledger keeps if there is no registry; the oldest go first.
    public static let keptOutcomes = 100_000
    /// About how many bytes they may take, in either case.
    public static let outcomeBytes = 256 << 20
}
