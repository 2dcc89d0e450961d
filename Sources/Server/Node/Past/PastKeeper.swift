import ApusEventLoop
import ApusHistory
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import DequeModule
import Synchronization

/// Keeps this node's history and its register: see `Monitoring.md` of the manual.
///
/// What entries say waits here until they are committed, and is given up if their copy is replaced before that.
/// - The history counts an entry only in the process that has decided it. So a takeover counts nothing twice.
/// - The register gets a line at the owner and at each backup. Answers have each line once.
///
/// Files are written and read in lanes off the loop. Their errors lose rows and lines, and never stop the node.
///
/// `@unchecked`: only touched on the loop, but for what a `Mutex` guards.
final class PastKeeper: @unchecked Sendable {
    /// What some entries of one ledger say.
    private struct Uncommitted {
        var last: UInt64
        var facts: [PastFact]
        var lines = RegisterBatch()
    }

    let node: NodeContext
    /// Names this process in its sheets.
    let process: UInt64
    let history: Mutex<History>
    let search: RegisterSearch
    private let writer: Mutex<RegisterWriter>
    private let platform: PastPlatform

    private var uncommitted: [LedgerID: Deque<Uncommitted>] = [:]  // Bound: ledgers, and `Limits.uncommittedEntries`.
    /// Dead letters that are forgotten now are purged.
    var isPurging = false
    /// Of the minute that runs.
    private var row: PastRow
    private var lines = RegisterBatch()
    /// Jobs that wait in each lane.
    private var waiting = [Int](repeating: 0, count: PastPlatform.Lane.allCases.count)
    private var minuteTimer: (any ScheduledAction)?
    private var linesTimer: (any ScheduledAction)?
    private(set) var isStopped = false
    private(set) var types = TypeSeries()
    /// Versions of workers that were marked in this minute. From any thread.
    private let versions = Mutex<Set<[String]>>([])  // Bound: `Limits.pastMarks`.
    var copying = Copying()

    /// - Parameter recovered: what the journal held. The process before has written no lines of what was not committed.
    init(_ node: NodeContext, on platform: PastPlatform, recovered: [LedgerCopy]) {
        self.node = node
        self.platform = platform
        process = node.identity.generation.rawValue ^ node.profile.store.rawValue
        history = Mutex(History(in: platform.folder, node: node.name, process: process))
        search = RegisterSearch(in: platform.folder)
        writer = Mutex(RegisterWriter(in: platform.folder, room: node.configuration.registerBytes))
        row = PastRow(at: PastStep.minute.begin(of: node.timestamp))
        for copy in recovered {
            note(.entries(copy.id, .held, copy.uncommitted, committed: copy.committed)) { copy.state[$0] }
        }
    }

    func start() {
        setMinuteTimer()
        write(RegisterBatch())
    }

    /// Returns when all is handed to the system.
    func close(on _: isolated NodeLoop) async {
        guard !isStopped else { return }
        writeRow()
        writeLines()
        isStopped = true
        minuteTimer?.cancel()
        for lane in [PastPlatform.Lane.history, .writing] {
            await withCheckedContinuation { continuation in platform.run(lane) { continuation.resume() } }
        }
    }

    // MARK: Entries

    /// - Parameters:
    ///   - facts: what the owner has counted of the record; a backup has none.
    ///   - task: as it is after the record.
    func note(_ record: JournalRecord, facts: [PastFact] = [], task: (TaskID) -> TaskRecord?) {
        switch record {
        case .entries(let ledger, .held, let entries, _):
            guard let last = entries.last?.place.sequence else { return }
            var news = Uncommitted(last: last, facts: facts)
            if node.configuration.registerBytes > 0 || isPurging {
                for entry in entries { add(entry.event, to: &news.lines, task) }
            }
            if !facts.isEmpty || !news.lines.isEmpty { uncommitted[ledger, default: []].append(news) }
        case .copyEnds(let ledger, _, _, _, _), .dropped(let ledger): uncommitted[ledger] = nil
        case .entries, .seen, .copyBegins, .copyTail, .copyRecords, .copyKeys, .opened: break
        }
    }

    private func add(_ event: LedgerEvent, to lines: inout RegisterBatch, _ task: (TaskID) -> TaskRecord?) {
        switch event {
        case .completed(let id, _, _, _, _), .failed(let id, _, _, _, _), .cancelled(let id, _), .expired(let id, _),
            .dependencyEnded(let id, _, _, _):
            if let line = task(id).flatMap(EndedTask.init) { lines.add(line) }
        case .retried(let id, let run, _, _, _): lines.hidden.entries.append(.init(id, upTo: max(run, 1) - 1))
        case .forgotten(let id) where isPurging: lines.hidden.entries.append(.init(id))
        default: break
        }
    }

    /// - Parameter sequence: up to which a ledger is committed; nil: the caller does not know.
    func commit(upTo sequence: (LedgerID) -> UInt64?) {
        guard uncommitted.values.contains(where: { !$0.isEmpty }) else { return }
        for ledger in uncommitted.keys.sorted() {
            if let committed = sequence(ledger) { commit(ledger, upTo: committed) }
        }
    }

    func commit(_ ledger: LedgerID, upTo committed: UInt64) {
        while let news = uncommitted[ledger]?.first, news.last <= committed {
            uncommitted[ledger]?.removeFirst()
            for fact in news.facts { count(fact) }
            if !news.lines.isEmpty { add(news.lines) }
            // No entry tells a backup that it was a purge, and nodes that were backups once have the line, too.
            let purged = news.lines.hidden.entries.filter { $0.run == .max }
            if !purged.isEmpty { tellOthers(HiddenRuns(purged)) }
        }
    }

    func viewChanged() {
        uncommitted = uncommitted.filter { !$0.value.isEmpty }
        copySoon()
    }

    // MARK: History

    private func count(_ fact: PastFact) {
        row.change(fact.subject) { $0.count(fact.kind) }
        guard case .attemptEnded(let end, let run, let failure) = fact.kind else { return }
        types.add(end, run: run, of: fact.subject.taskType)
        guard let failure else { return }
        let cause = ErrorCause(of: failure)
        row.errors.add(
            PastError(
                group: cause.group(of: fact.subject.taskType).rawValue, subject: fact.subject, cause: cause.sentence,
                at: node.timestamp))
    }

    private func setMinuteTimer() {
        let rest = PastStep.minute.milliseconds - max(0, node.timestamp.milliseconds) % PastStep.minute.milliseconds
        minuteTimer = node.scheduler.schedule(after: .milliseconds(rest)) { [self] in
            // The timer may come a little early.
            if PastStep.minute.begin(of: node.timestamp) != row.at {
                writeRow(runningRow())
                versions.withLock { $0 = [] }
                copySoon()
            }
            setMinuteTimer()
        }
    }

    /// The minute so far, with what waits now.
    func runningRow() -> PastRow { node.colleagues.queue.onLoop { [row] in $0.sampled(row) } }

    /// - Parameter whole: nil: the minute is not over, and what waits is counted by who ends it.
    func writeRow(_ whole: PastRow? = nil) {
        let written = whole ?? row
        row = PastRow(at: PastStep.minute.begin(of: node.timestamp))
        guard whole != nil || !written.figures.isEmpty else { return }
        change(in: .history, "one minute of metrics is missing from the history") { [self] in
            try history.withLock { try $0.write(written) }
        }
    }

    func mark(_ marks: [PastMark]) {
        change(in: .history, "a deploy or failover is missing from the history") { [self] in
            try history.withLock { try $0.mark(marks) }
        }
    }

    /// All ledgers of one node that come here by one view are one takeover.
    func tookOver(from former: NodeName, in view: UInt64) {
        // The text is part of the stored key, by which the marks of different nodes and releases are merged.
        let text = "\(node.name) took over tasks of \(former)"
        mark([PastMark(.takeover, key: "\(view) \(text)", text: text, at: node.timestamp)])
    }

    /// A worker asks for tasks. From any thread.
    func saw(version: String, serving types: [String]) {
        let key = [version] + types.prefix(1)
        guard versions.withLock({ $0.count < Limits.pastMarks && $0.insert(key).inserted }) else { return }
        let deploy = PastMark(.deploy, key: version, text: version, at: node.timestamp, taskTypes: types)
        node.scheduler.execute { [self] in mark([deploy]) }
    }

    // MARK: Register

    func add(_ more: RegisterBatch) {
        guard node.configuration.registerBytes > 0 else { return }
        lines.add(more)
        if lines.cost >= Limits.registerBatchBytes {
            writeLines()
        } else if linesTimer == nil {
            linesTimer = node.scheduler.schedule(after: Limits.registerDelay) { [self] in writeLines() }
        }
    }

    func writeLines() {
        linesTimer?.cancel()
        linesTimer = nil
        if !lines.isEmpty { write(exchange(&lines, with: RegisterBatch())) }
    }

    private func write(_ batch: RegisterBatch) {
        change(in: .writing, "some tasks are missing from the task archive") { [self] in
            try writer.withLock { try $0.write(batch) }
        }
    }

    // MARK: Lanes

    /// What room is left on a full disk belongs to the outcomes of running tasks.
    private func change(in lane: PastPlatform.Lane, _ effect: String, _ job: @escaping @Sendable () throws -> Void) {
        guard !node.ledgers.isFull else {
            return node.ignore("the disk is full", at: .past, effect, isComplaint: false)
        }
        work(in: lane, upTo: Limits.pastWrites, effect, job) { _ in }  // Dropped: `work` has told the error.
    }

    /// `done` is called on the loop, with nil if the job has failed or too many wait.
    func work<Value: Sendable>(
        in lane: PastPlatform.Lane, upTo limit: Int = Limits.pastReads, _ effect: String,
        _ job: @escaping @Sendable () throws -> Value, done: @escaping @Sendable (Value?) -> Void
    ) {
        guard !isStopped else { return done(nil) }
        guard waiting[lane.rawValue] < limit else {
            node.ignore("too many history and archive operations are queued on \(node.name)", at: .past, effect)
            return done(nil)
        }
        waiting[lane.rawValue] += 1
        platform.run(lane) { [self] in
            let result = Result(catching: job)
            node.scheduler.execute { [self] in
                waiting[lane.rawValue] -= 1
                done(node.value(of: result, at: .past, effect))
            }
        }
    }
}

extension OwnedQueue {
    /// The row with what waits in each queue now.
    fileprivate func sampled(_ counted: PastRow) -> PastRow {
        var row = counted
        row.markSampled()
        for ledger in owner.ownedLedgers {
            for (queue, counts) in (owner.copy(of: ledger)?.state.depth ?? [:]).prefix(Limits.meteredQueues) {
                let waiting = [TaskStatus.scheduled, .blocked, .pending].reduce(0) { $0 + counts[Int($1.rawValue)] }
                guard waiting > 0 else { continue }
                row.change(PastRow.Subject(taskType: "", queue: queue)) { figures in
                    figures.waitingMinutes += UInt64(waiting)
                    figures.longestWait = max(figures.longestWait, owner.oldestAge(of: queue, at: node.now) ?? .zero)
                }
            }
        }
        for queue in view?.settings.queues ?? [] where queue.isPaused {
            row.change(PastRow.Subject(taskType: "", queue: queue.name)) { $0.isPaused = true }
        }
        return row
    }

    /// Dead letters that are forgotten between two calls, the first one with true, are hidden in the register.
    func setPurging(_ isPurging: Bool) {
        guard node.past.isPurging != isPurging else { return }
        writeDown()
        node.past.isPurging = isPurging
    }
}

extension Limits {
    /// Lines are written once they take so many bytes, or have waited for so long.
    fileprivate static let registerBatchBytes = 64 << 10
    fileprivate static let registerDelay = Duration.seconds(1)
    /// Jobs that may wait in a lane before a question, or a write, is given up.
    static let pastReads = 64
    fileprivate static let pastWrites = 256
}
