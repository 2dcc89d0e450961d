public import ApusPrimitives
import DequeModule

/// What a primary wants done for its replication.
public enum ReplicationEffect: Sendable {
    /// The reply goes to `handle(_:from:epoch:)`; a request that fails, to `requestFailed`.
    case append(AppendRequest, to: StoreHolder, epoch: UInt32)
    case copy(CopyRequest, to: StoreHolder, epoch: UInt32)
    /// Rule R2: void in any view but `view`.
    case requestPromotion(LedgerID, Term, learner: StoreHolder, view: UInt64)
    /// The learner that was asked for has failed: a view is needed even if nothing else changes.
    case promotionFailed(LedgerID, Term, learner: StoreHolder, view: UInt64)
    /// The backup is no good: its link is down, or it lags.
    case unreachable(LedgerID, Term, backup: StoreHolder, view: UInt64)
}

/// The primary's side of one ledger's replication (rules R2 and R5): which entries are committed.
///
/// An entry is committed when it is durable here (`madeDurable`), and has been acknowledged by every backup that the view
/// lists, by a learner that lacks little (`awaited`), and by every learner that the voters have been asked to list (`joint`):
/// by that until a later view is installed, whatever that says. Then what hangs on it happens: `Action`s come back from
/// `takeCommitted` in the order of their entries.
///
/// A learner is asked for only once it holds all entries of earlier terms (some may be committed, and this primary cannot
/// tell which) and all that is committed. One at a time; the request names the view, and is void in any other.
///
/// A backup whose link has been down or silent for `Limits.backupPatience` is reported, so that a view releases it. A lag by
/// bytes shows as silence too, since the window to it is bounded. One that answers, but slowly, is changed for another if
/// there is one: see `SlowBackups`.
///
/// Commits wait for a learner that has nearly caught up, because it would otherwise never finish under constant load.
/// If a learner fails after the voters were asked to list it, a new view is created even if nothing else changes,
/// because only a new view lets commits stop waiting for that learner.
public struct LedgerPrimary<Action: Sendable>: Sendable {
    public private(set) var copy: LedgerCopy
    public let term: Term
    public private(set) var viewNumber: UInt64
    public private(set) var committed: UInt64
    private(set) var followers: [Follower] = []
    /// The learner that the voters were asked to list, in this view.
    private var promotionCandidate: StoreHolder?
    private var hasPromotionFailed = false
    /// A learner that lacks little. Under load without pauses it would always lack what has just been committed, so commits
    /// wait for it. Nobody was asked to list it: it is let go as soon as it is out of reach.
    private var nearlyCaughtUpLearner: StoreHolder?
    /// Up to here the entries are of earlier terms.
    private let lastInheritedSequence: UInt64
    /// Up to here this node's own journal holds the entries.
    private var durable: UInt64 = 0
    /// Up to here the entries were handed to the journal.
    private var written: UInt64
    private var actions: Deque<(sequence: UInt64, action: Action)> = []
    private var uncommittedCost = 0
    /// Whole copies that it has begun to send.
    private var copiesStarted: UInt64 = 0
    private var uncommittedSizes: Deque<Int> = []
    /// More of a whole copy could be sent at once: that is for another turn.
    public private(set) var hasMoreToCopy = false
    /// Tasks of one part of a whole copy.
    private let tasksPerPart: Int

    /// Serves `copy` in `term`, which the view of `viewNumber` gave it.
    public init(_ copy: LedgerCopy, term: Term, viewNumber: UInt64, tasksPerPart: Int = Limits.tasksPerStep) {
        precondition(term > copy.last.term, "a term is served once")
        self.copy = copy
        self.copy.observeTerm(term)
        self.term = term
        self.viewNumber = viewNumber
        self.tasksPerPart = tasksPerPart
        lastInheritedSequence = copy.last.sequence
        // They came with a copy that is in the journal; how much of it is durable by now, the caller will tell.
        written = copy.last.sequence
        // What the copy knows to be committed stays so; the rest is when today's backups hold it.
        committed = copy.committed
    }

    /// What stays here when it steps down.
    var copyAfterStepDown: LedgerCopy {
        var copyAfterStepDown = copy
        copyAfterStepDown.recordPrimaryTerm(in: term)
        return copyAfterStepDown
    }

    public var id: LedgerID { copy.id }
    /// Looked at in place: a copy that is kept while the ledger changes costs a copy of what changes.
    public var state: LedgerState { _read { yield copy.state } }

    /// Backups that hold everything that is committed.
    public var backups: [StoreHolder] { followers.lazy.filter(\.isBackup).map(\.holder) }

    /// The backups and the learner in transit: without their acknowledgement nothing is committed.
    private func isRequired(_ follower: Follower) -> Bool {
        follower.isBackup || follower.holder == promotionCandidate || follower.holder == nearlyCaughtUpLearner
    }

    /// Too much is on its way to the backups: take no more.
    public var isCongested: Bool {
        copy.last.sequence - committed > UInt64(Limits.uncommittedEntries) || uncommittedCost > Limits.uncommittedBytes
    }

    // MARK: Writing

    /// Appends an event; `action` comes back once it is committed.
    public mutating func append(_ event: LedgerEvent, then action: Action? = nil) {
        let position = copy.append(event, in: term)
        uncommittedCost += event.cost
        uncommittedSizes.append(event.cost)
        if let action { actions.append((position.sequence, action)) }
    }

    /// What was appended and not handed to the journal yet; it is regarded as handed over.
    public mutating func takeUnwritten() -> [LedgerEntry] {
        guard written < copy.last.sequence else { return [] }
        defer { written = copy.last.sequence }
        // Nothing that is not durable is committed, and nothing that is not committed is dropped.
        return copy.entries(after: written) ?? []
    }

    /// Whether the journal has still to say that it holds everything.
    public var awaitsDurability: Bool { durable < copy.last.sequence }

    /// The journal holds everything up to here.
    public mutating func markDurable(upTo sequence: UInt64) { durable = max(durable, min(sequence, written)) }

    /// `action` comes back once all that was appended up to now is committed.
    public mutating func whenCommitted(_ action: Action) { actions.append((copy.last.sequence, action)) }

    public mutating func markDue(_ id: TaskID) { copy.markDue(id) }

    mutating func pruneKeys(at now: Instant, upTo limit: Int) { copy.pruneKeys(at: now, upTo: limit) }

    /// As new primary.
    mutating func repairLaneOrder(of id: TaskID) { copy.repairLaneOrder(of: id) }

    /// What is committed by now and was not taken before, in order.
    public mutating func takeCommitted() -> [Action] {
        advanceCommitIndex()
        var ready: [Action] = []
        while let first = actions.first, first.sequence <= committed {
            ready.append(first.action)
            actions.removeFirst()
        }
        return ready
    }

    /// What hangs on entries that this primary can no longer commit.
    public mutating func takeUncommitted() -> [Action] {
        defer { actions.removeAll() }
        return actions.map(\.action)
    }

    /// Whether there is something to write, to send, or to commit. Most answers of disks and backups change nothing of that.
    var hasPendingWork: Bool {
        written < copy.last.sequence || replicatedUpTo > committed
            || actions.first.map { $0.sequence <= committed } == true
            || followers.contains { if case .streaming(copy.last) = $0.progress { false } else { true } }
    }

    /// Up to where all have the entries that have to.
    private var replicatedUpTo: UInt64 {
        var replicatedUpTo = min(copy.last.sequence, durable)
        for follower in followers where isRequired(follower) {
            replicatedUpTo = min(replicatedUpTo, follower.acknowledged)
        }
        return replicatedUpTo
    }

    private mutating func advanceCommitIndex() {
        let replicatedUpTo = replicatedUpTo
        guard replicatedUpTo > committed else { return }
        let firstOwn = max(committed, lastInheritedSequence)
        if replicatedUpTo > firstOwn {
            for _ in firstOwn..<replicatedUpTo { uncommittedCost -= uncommittedSizes.popFirst() ?? 0 }
        }
        committed = replicatedUpTo
        copy.commit(upTo: replicatedUpTo)
    }

    // MARK: Replicas

    /// Installs a view that still gives this ledger to this primary in this term: any request for an older one is void.
    public mutating func install(viewNumber: UInt64, backups: [StoreHolder]) {
        self.viewNumber = viewNumber
        // Who was released, or asked for and not listed (it may drain), has to be chosen anew: else it would be asked for in
        // every view again.
        let previousCandidate = promotionCandidate
        let removed = followers.filter { $0.isBackup && !backups.contains($0.holder) }.map(\.holder)
        removedBackups = (removedBackups + removed).filter { !backups.contains($0) }.suffix(Limits.replicas)
        followers.removeAll { ($0.isBackup || $0.holder == previousCandidate) && !backups.contains($0.holder) }
        promotionCandidate = nil
        hasPromotionFailed = false
        nearlyCaughtUpLearner = nil
        for index in followers.indices { followers[index].isBackup = backups.contains(followers[index].holder) }
        for backup in backups where !followers.contains(where: { $0.holder == backup }) {
            followers.append(Follower(holder: backup, isBackup: true))
        }
        failedLearners.removeAll { name in backups.contains { $0.name == name } }
    }

    public func isFollower(_ name: NodeName) -> Bool { followers.contains { $0.holder.name == name } }

    /// Starts to send everything to `learner`, unless there is one already.
    public mutating func addLearner(_ learner: StoreHolder) {
        guard !followers.contains(where: { $0.holder.name == learner.name }) else { return }
        followers.append(Follower(holder: learner, isBackup: false))
    }

    public var learner: StoreHolder? { followers.first { !$0.isBackup }?.holder }

    /// Learners that failed, the last one at the end: their disks may be full, so others are tried first.
    private(set) var failedLearners: [NodeName] = []
    var slowBackups = SlowBackups()
    /// Backups that views have released in this term, and not listed again since.
    private(set) var removedBackups: [StoreHolder] = []

    /// Backups and learners whose links are up get what is new: at most a window of requests each.
    ///
    /// - Parameter parts: of whole copies that may be sent, to all of them together; what is left of it afterwards.
    public mutating func flush(
        isLinked: (NodeName) -> Bool, parts: inout Int, into effects: inout [ReplicationEffect]
    ) {
        hasMoreToCopy = false
        for index in followers.indices where isLinked(followers[index].holder.name) {
            fillWindow(index, &parts, &effects)
        }
    }

    private mutating func fillWindow(_ index: Int, _ parts: inout Int, _ effects: inout [ReplicationEffect]) {
        while followers[index].requestsInFlight < Limits.replicationWindow {
            let holder = followers[index].holder
            let epoch = followers[index].epoch
            switch followers[index].progress {
            case .probing(isProbeInFlight: true):
                return
            case .probing(isProbeInFlight: false):
                followers[index].progress = .probing(isProbeInFlight: true)
                effects.append(.append(appendRequest(after: copy.last, []), to: holder, epoch: epoch))
            case .streaming(let sent):
                guard sent != copy.last else { return }
                guard let entries = copy.entries(after: sent.sequence, within: .append) else {
                    return startCopy(index, &parts, &effects)
                }
                effects.append(.append(appendRequest(after: sent, entries), to: holder, epoch: epoch))
                followers[index].progress = .streaming(sent: entries.last?.position ?? sent)
            case .copying(let scan, let sent):
                if sent != copy.last, let scan {
                    guard let entries = copy.entries(after: sent.sequence, within: .append) else {
                        return startCopy(index, &parts, &effects)
                    }
                    effects.append(.append(appendRequest(after: sent, entries), to: holder, epoch: epoch))
                    followers[index].progress = .copying(scan, sent: entries.last?.position ?? sent)
                } else if parts == 0 {
                    hasMoreToCopy = true
                    return
                } else {
                    effects.append(.copy(nextCopyChunk(index, scan), to: holder, epoch: epoch))
                    parts -= 1
                }
            }
            followers[index].requestsInFlight += 1
        }
    }

    private mutating func startCopy(_ index: Int, _ parts: inout Int, _ effects: inout [ReplicationEffect]) {
        followers[index].epoch &+= 1
        followers[index].requestsInFlight = 0
        followers[index].progress = .copying(nil, sent: copy.last)
        fillWindow(index, &parts, &effects)
    }

    /// - Parameter begun: how far the copy has come; nil: this is its first part.
    private mutating func nextCopyChunk(_ index: Int, _ scanInProgress: LedgerScan?) -> CopyRequest {
        // Tasks that came since the copy was decided on are in its first chunk's place, so they belong to it too.
        var scan = scanInProgress ?? LedgerScan(copy.state)
        let part = scan.nextPart(of: copy.state, within: Bound.copy.limited(to: tasksPerPart))
        let position = copy.last
        if scanInProgress == nil {
            copiesStarted += 1
            followers[index].copyNumber = copiesStarted
        }
        followers[index].progress = scan.isDone ? .streaming(sent: position) : .copying(scan, sent: position)
        return CopyRequest(
            ledger: id, term: term, number: followers[index].copyNumber, isFirst: scanInProgress == nil,
            isLast: scan.isDone,
            position: position, records: part.records, keys: part.keys, committed: committed,
            evictedUpTo: scan.isDone ? copy.state.evictedUpTo : nil,
            evictedCounts: scan.isDone ? copy.state.evictedCounts : TaskCounts())
    }

    private func appendRequest(after position: LogPosition, _ entries: [LedgerEntry], offerAfter: UInt64 = 0)
        -> AppendRequest
    {
        AppendRequest(
            ledger: id, term: term, previous: position, entries: entries, committed: committed, offerAfter: offerAfter)
    }

    // MARK: Answers

    /// What a reply calls for beside what is committed by it.
    public enum ReplyAction: Sendable {
        case none
        /// A replica offers entries that this primary may not know: adopt them.
        case adopt([LedgerEntry])
        /// A higher term exists: this primary is deposed, whatever its view says.
        case sealed(Term)
    }

    public mutating func handle(
        _ reply: ReplicaReply, from name: NodeName, epoch: UInt32, at now: Instant,
        into effects: inout [ReplicationEffect]
    ) -> ReplyAction {
        guard let index = followers.firstIndex(where: { $0.holder.name == name }), followers[index].epoch == epoch
        else {
            return .none
        }
        followers[index].requestsInFlight -= 1
        followers[index].failingSince = nil
        if let silence = followers[index].pendingResponse, followers[index].isBackup {
            slowBackups.recordResponse(
                name, after: now - silence.since, roundTripAllowance: followers[index].roundTripAllowance, at: now)
        }
        followers[index].pendingResponse = nil
        switch reply {
        case .held(let position):
            // A place that this log does not have would be a replica's error: it counts for nothing.
            guard position.sequence <= copy.last.sequence else { return .none }
            if case .probing = followers[index].progress {
                startStreaming(index, at: position, &effects)
            } else {
                followers[index].acknowledged = max(followers[index].acknowledged, position.sequence)
            }
            requestPromotionIfReady(index, &effects)
            return .none
        case .copying:
            return .none
        case .sealed(let term):
            guard term > self.term else {
                // It is still in an earlier view, in which it has the ledger itself.
                followers[index].resetProgress()
                followers[index].failingSince = now
                return .none
            }
            return .sealed(term)
        case .mismatch(let last, let tail, let isComplete):
            followers[index].epoch &+= 1
            followers[index].requestsInFlight = 0
            if copy.contains(last) == true, copy.hasEntries(after: last.sequence) {
                startStreaming(index, at: last, &effects)
                return .none
            }
            checkForLostEntries(index, upTo: last.sequence, &effects)
            if isComplete {
                followers[index].progress = .copying(nil, sent: copy.last)
            } else if let end = tail.last?.position {
                followers[index].progress = .probing(isProbeInFlight: true)
                let request = appendRequest(after: copy.last, [], offerAfter: end.sequence)
                effects.append(.append(request, to: followers[index].holder, epoch: followers[index].epoch))
                followers[index].requestsInFlight = 1
            }
            return tail.isEmpty ? .none : .adopt(tail)
        }
    }

    /// Its history is a beginning of this one, up to `place`.
    private mutating func startStreaming(_ index: Int, at position: LogPosition, _ effects: inout [ReplicationEffect]) {
        checkForLostEntries(index, upTo: position.sequence, &effects)
        followers[index].acknowledged = max(followers[index].acknowledged, position.sequence)
        followers[index].progress = .streaming(sent: position)
    }

    /// A backup that lacks what it had acknowledged is no full copy: its disk was set back, or has lost what was not synced.
    /// The next view releases it, so that nobody takes over with it before it holds everything again.
    private mutating func checkForLostEntries(
        _ index: Int, upTo replicatedUpTo: UInt64, _ effects: inout [ReplicationEffect]
    ) {
        let follower = followers[index]
        guard replicatedUpTo < follower.acknowledged || follower.isBackup && replicatedUpTo < committed else { return }
        followers[index].acknowledged = replicatedUpTo
        guard follower.isBackup else { return }
        followers[index].hasLostEntries = true
        reportUnreachable(index, &effects)
    }

    /// The learner holds enough: the voters may list it.
    private mutating func requestPromotionIfReady(_ index: Int, _ effects: inout [ReplicationEffect]) {
        let follower = followers[index]
        guard !follower.isBackup, promotionCandidate == nil, case .streaming = follower.progress else { return }
        guard follower.acknowledged >= max(lastInheritedSequence, committed) else {
            if copy.last.sequence - follower.acknowledged <= Limits.learnerCatchUpEntries {
                nearlyCaughtUpLearner = follower.holder
            }
            return
        }
        nearlyCaughtUpLearner = nil
        promotionCandidate = follower.holder
        effects.append(.requestPromotion(id, term, learner: follower.holder, view: viewNumber))
    }

    /// The link broke, or the deadline passed: nobody knows what of it arrived.
    public mutating func handleRequestFailure(to name: NodeName, epoch: UInt32, at now: Instant) {
        guard let index = followers.firstIndex(where: { $0.holder.name == name }), followers[index].epoch == epoch
        else {
            return
        }
        markFailing(index, at: now)
    }

    public mutating func handleLinkDown(_ name: NodeName, at now: Instant) {
        if let index = followers.firstIndex(where: { $0.holder.name == name }) { markFailing(index, at: now) }
    }

    private mutating func markFailing(_ index: Int, at now: Instant) {
        followers[index].resetProgress()
        if followers[index].failingSince == nil { followers[index].failingSince = now }
        if followers[index].holder == nearlyCaughtUpLearner { nearlyCaughtUpLearner = nil }
    }

    /// Follower of a member that the view has replaced by another store, or that gossip calls gone.
    public mutating func removeFollower(_ name: NodeName, at now: Instant, into effects: inout [ReplicationEffect]) {
        guard let index = followers.firstIndex(where: { $0.holder.name == name }) else { return }
        if followers[index].isBackup {
            reportUnreachable(index, &effects)
        } else {
            failLearner(index, &effects)
        }
    }

    /// Replicas that have been no good for too long are given up. Also repeats what was asked: a voter may have missed it.
    ///
    /// - Parameter distance: how much longer an answer may take, by the way to that node and back.
    public mutating func checkFollowers(
        at now: Instant, isLinked: (NodeName) -> Bool, roundTripAllowance: (NodeName) -> Duration = { _ in .zero },
        into effects: inout [ReplicationEffect]
    ) {
        slowBackups.checkLocalDisk(durable: durable, isWaiting: awaitsDurability, at: now)
        slowBackups.removeCounts(exceptFor: followers.map(\.holder.name))
        for index in followers.indices.reversed() {
            followers[index].roundTripAllowance = roundTripAllowance(followers[index].holder.name)
            let timeout = Limits.replicaTimeout + followers[index].roundTripAllowance
            let follower = followers[index]
            if !isLinked(follower.holder.name), follower.failingSince == nil { followers[index].failingSince = now }
            let isFailing = followers[index].failingSince.map { now - $0 > timeout } ?? false
            // A learner may take longer: nobody waits for it.
            let isUnresponsive = followers[index].checkUnresponsive(at: now, longerThan: timeout)
            // A complaint is void in a later view, which may have been decided before it came.
            let hasLostEntries = follower.hasLostEntries && follower.acknowledged < committed
            if isFailing || isUnresponsive && isRequired(follower) || hasLostEntries {
                if follower.isBackup { reportUnreachable(index, &effects) } else { failLearner(index, &effects) }
            }
        }
        guard let promotionCandidate else { return }
        effects.append(
            hasPromotionFailed
                ? .promotionFailed(id, term, learner: promotionCandidate, view: viewNumber)
                : .requestPromotion(id, term, learner: promotionCandidate, view: viewNumber))
    }

    /// Whether `sweep` has nothing to look for until something else happens: everybody is linked and has everything.
    public func isIdle(isLinked: (NodeName) -> Bool) -> Bool {
        let last = copy.last.sequence
        return committed == last && written == last && actions.isEmpty && promotionCandidate == nil
            && followers.allSatisfy { follower in
                guard case .streaming = follower.progress else { return false }
                return follower.isBackup && follower.acknowledged == last && follower.requestsInFlight == 0
                    && follower.failingSince == nil && isLinked(follower.holder.name)
            }
    }

    /// There are enough copies without this one, which keeps the others waiting.
    mutating func requestRemoval(_ backup: StoreHolder, into effects: inout [ReplicationEffect]) {
        guard let index = followers.firstIndex(where: { $0.holder == backup && $0.isBackup }) else { return }
        reportUnreachable(index, &effects)
    }

    private mutating func reportUnreachable(_ index: Int, _ effects: inout [ReplicationEffect]) {
        effects.append(.unreachable(id, term, backup: followers[index].holder, view: viewNumber))
    }

    /// A learner that is asked for stays required until a later view, whatever that says.
    private mutating func failLearner(_ index: Int, _ effects: inout [ReplicationEffect]) {
        let name = followers[index].holder.name
        failedLearners.removeAll { $0 == name }
        failedLearners.append(name)
        if followers[index].holder == promotionCandidate {
            hasPromotionFailed = true
            effects.append(.promotionFailed(id, term, learner: followers[index].holder, view: viewNumber))
        } else {
            if followers[index].holder == nearlyCaughtUpLearner { nearlyCaughtUpLearner = nil }
            followers.remove(at: index)
        }
    }

    /// A learner whose request became void with a view, or that acknowledged before: ask now if it may be asked.
    public mutating func retryPromotions(into effects: inout [ReplicationEffect]) {
        for index in followers.indices { requestPromotionIfReady(index, &effects) }
    }
}

extension Limits {
    /// A backup whose link is down, or that acknowledges nothing for so long, is replaced.
    public static let replicaTimeout = Duration.seconds(1)
    /// What a learner may lack for commits to wait for it: they do so for some milliseconds.
    static let learnerCatchUpEntries: UInt64 = 4096
}
