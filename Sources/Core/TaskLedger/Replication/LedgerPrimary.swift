public import ApusPrimitives
import DequeModule

/// The primary's side of one ledger's replication, which decides when entries are committed (rules R2 and R5).
///
/// An entry is committed when it is durable on this node (`markDurable`) and is acknowledged by:
/// - every secondary that the view lists;
/// - a learner that has nearly caught up (`nearlyCaughtUpLearner`);
/// - a learner whose promotion was requested (`promotionCandidate`), until any later view is installed.
///
/// An entry passes through this file in order. `append` adds it to the log. `takeUnwrittenEntries` passes it to the
/// journal, while `replicateNewEntries` sends it to the followers. `markDurable` and `handleReply` record their
/// acknowledgements. `takeCommitted` then commits the entry, and returns the `Action`s that waited for it.
///
/// ## Invariants
///
/// 1. `committed` never decreases, and advances only by the rule above. It starts at the inherited commit index, so it
///    may exceed `durable` at the start of a term.
/// 2. `max(committed, durable) <= written <= copy.last.sequence`, and no follower has acknowledged more than the log
///    holds.
/// 3. `takeCommitted` returns an action at most once, in log order, and never before its entry is committed.
/// 4. A learner's promotion is requested only when the learner has all committed entries and all entries of earlier
///    terms, because the primary cannot know which of the latter are committed.
/// 5. One promotion is pending at a time, and the request is valid only in the view that it names. Its learner stays a
///    follower until the next view, so that a new secondary has every committed entry.
/// 6. A `leased` entry is for a pending task, and has the task's next fencing token (rule R6).
///
/// ## Failed and slow followers
///
/// A secondary that is disconnected or unresponsive for `Limits.replicaTimeout` is reported, so that a view
/// removes it. A replica that lags far behind also appears unresponsive, because the send window is bounded. A replica
/// that responds slowly is replaced if another node is available (see `SlowSecondaries`).
///
/// Commits wait for a learner that has nearly caught up, because it would otherwise never finish under constant load.
/// If a learner fails while its promotion is pending, a new view is created even if nothing else changes, because only
/// a new view lets commits stop waiting for that learner.
public struct LedgerPrimary<Action: Sendable>: Sendable {
    public internal(set) var copy: LedgerCopy
    public let term: Term
    public private(set) var viewNumber: UInt64

    /// The sequence number of the last entry from an earlier term.
    private let lastInheritedSequence: UInt64
    /// The sequence number up to which entries were passed to the journal.
    private var written: UInt64
    /// The sequence number up to which entries are durable in this node's journal.
    private var durable: UInt64 = 0
    /// The sequence number up to which entries are committed.
    public private(set) var committed: UInt64
    /// The actions that wait for a commit, in log order.
    private var actions: Deque<(sequence: UInt64, action: Action)> = []
    /// The approximate bytes of each uncommitted entry of this term. `uncommittedCost` is their sum.
    private var uncommittedSizes: Deque<Int> = []
    private var uncommittedCost = 0

    private(set) var followers: [Follower] = []
    private var followersAdded: UInt64 = 0
    /// A new replica (learner) that has nearly caught up with the log, or nil if there is none. Commits wait for this
    /// learner, because under constant load it would otherwise never catch up. Commits stop waiting as soon as the
    /// learner is unreachable, which is safe because its promotion has not been requested yet.
    private var nearlyCaughtUpLearner: StoreHolder?
    /// The learner whose promotion was requested from the voters in this view. Nil if no promotion is pending.
    private var promotionCandidate: StoreHolder?
    private var hasPromotionFailed = false
    /// The nodes that failed while catching up as new replicas (learners), most recent last. Their disks may be full,
    /// so other nodes are preferred for the next new replica.
    private(set) var failedLearners: [NodeName] = []
    var slowSecondaries = SlowSecondaries()
    /// The former secondaries: a view removed them during this term, and no later view has added them back.
    var removedSecondaries: [StoreHolder] = []

    /// The number of full copies that this primary has started to send.
    private var copiesStarted: UInt64 = 0
    /// Whether more chunks of a full copy are ready to be sent in the next turn.
    public private(set) var hasMoreToCopy = false
    /// The maximum number of tasks in one chunk of a full copy.
    private let tasksPerPart: Int

    /// Creates the primary for the ledger `copy`. The view with number `viewNumber` made this node the primary for
    /// `term`.
    public init(_ copy: LedgerCopy, term: Term, viewNumber: UInt64, tasksPerPart: Int = Limits.tasksPerSlice) {
        precondition(term > copy.last.term, "a term is served once")
        self.copy = copy
        self.copy.raiseHighestTerm(to: term)
        self.term = term
        self.viewNumber = viewNumber
        self.tasksPerPart = tasksPerPart
        lastInheritedSequence = copy.last.sequence
        // The entries from earlier terms are already in the journal, so they count as written. They count as durable
        // only once the caller calls `markDurable`.
        written = copy.last.sequence
        // Keep the existing commit index. Later entries from earlier terms commit once the current secondaries have
        // them.
        committed = copy.committed
    }

    public var id: LedgerID { copy.id }
    /// The ledger's state, borrowed without copying. Do not store the value, because the next change to the ledger
    /// would then trigger copy-on-write.
    public var state: LedgerState { _read { yield copy.state } }

    /// The secondaries that the view lists, which hold every committed entry.
    public var secondaries: [StoreHolder] { followers.lazy.filter(\.isSecondary).map(\.holder) }

    // MARK: Appending and writing

    /// Appends an event. `takeCommitted` returns `action` once the entry is committed.
    public mutating func append(_ event: LedgerEvent, then action: Action? = nil) {
        invariant(
            isValidLeaseOrOtherEvent(event),
            "the primary of ledger \(id) in term \(term) grants an invalid lease: \(event)")
        let position = copy.append(event, in: term)
        let cost = event.cost
        uncommittedCost += cost
        uncommittedSizes.append(cost)
        if let action { actions.append((position.sequence, action)) }
    }

    /// Queues `action` until all entries appended so far are committed.
    public mutating func whenCommitted(_ action: Action) { actions.append((copy.last.sequence, action)) }

    /// Whether new work must be rejected, because the uncommitted entries exceed their count or size limit, or because a
    /// learner has fallen too far behind (see `retainUnsentEntries`).
    public var isCongested: Bool {
        copy.last.sequence - committed > UInt64(Limits.uncommittedEntries) || uncommittedCost > Limits.uncommittedBytes
            || copy.backlogBytes > Limits.uncommittedBytes
    }

    /// Returns the entries that were not passed to the journal yet, and marks them as written.
    public mutating func takeUnwrittenEntries() -> [LedgerEntry] {
        guard written < copy.last.sequence else { return [] }
        defer { written = copy.last.sequence }
        // Unwritten entries must still be in memory: an entry is trimmed only after its commit, and commits only after
        // it has been written and synced.
        invariant(copy.hasEntries(afterSequence: written), "ledger \(id) dropped unwritten entries after \(written)")
        return copy.entries(afterSequence: written) ?? []
    }

    var unwrittenCount: Int { Int(copy.last.sequence - written) }

    /// Whether some entries are not yet known to be durable in this node's journal.
    public var awaitsDurability: Bool { durable < copy.last.sequence }

    /// Records that the local journal holds all entries up to `sequence`.
    public mutating func markDurable(upTo sequence: UInt64) { durable = max(durable, min(sequence, written)) }

    // MARK: Sending

    /// Sends new entries to every connected follower, up to the limit on requests in flight.
    ///
    /// - Parameter copyChunkBudget: The number of full-copy chunks that may be sent to all followers together.
    ///   Decremented for each chunk.
    public mutating func replicateNewEntries(
        isConnected: (NodeName) -> Bool, copyChunkBudget: inout Int, into effects: inout [ReplicationEffect]
    ) {
        hasMoreToCopy = false
        for index in followers.indices where isConnected(followers[index].holder.name) {
            sendUntilWindowIsFull(toFollowerAt: index, copyChunkBudget: &copyChunkBudget, into: &effects)
        }
    }

    private mutating func sendUntilWindowIsFull(
        toFollowerAt index: Int, copyChunkBudget: inout Int, into effects: inout [ReplicationEffect]
    ) {
        while followers[index].requestsInFlight < Limits.replicationWindow {
            let holder = followers[index].holder
            let epoch = followers[index].epoch
            switch followers[index].progress {
            case .probing(isProbeInFlight: true):
                return
            case .probing(isProbeInFlight: false):
                followers[index].progress = .probing(isProbeInFlight: true)
                effects.append(.append(makeAppendRequest(after: copy.last, entries: []), to: holder, epoch: epoch))
            case .streaming(let sent):
                guard sent != copy.last else { return }
                guard let entries = copy.entries(afterSequence: sent.sequence, within: .append) else {
                    return startFullCopy(toFollowerAt: index, copyChunkBudget: &copyChunkBudget, into: &effects)
                }
                effects.append(.append(makeAppendRequest(after: sent, entries: entries), to: holder, epoch: epoch))
                followers[index].progress = .streaming(sent: entries.last?.position ?? sent)
            case .copying(let scan, let sent):
                if sent != copy.last, let scan {
                    guard let entries = copy.entries(afterSequence: sent.sequence, within: .append) else {
                        return startFullCopy(toFollowerAt: index, copyChunkBudget: &copyChunkBudget, into: &effects)
                    }
                    effects.append(.append(makeAppendRequest(after: sent, entries: entries), to: holder, epoch: epoch))
                    followers[index].progress = .copying(scan, sent: entries.last?.position ?? sent)
                } else if copyChunkBudget == 0 {
                    hasMoreToCopy = true
                    return
                } else {
                    effects.append(
                        .copy(nextCopyChunk(forFollowerAt: index, continuing: scan), to: holder, epoch: epoch))
                    copyChunkBudget -= 1
                }
            }
            followers[index].requestsInFlight += 1
        }
    }

    private func makeAppendRequest(after position: LogPosition, entries: [LedgerEntry], tailAfterSequence: UInt64 = 0)
        -> AppendRequest
    {
        var request = AppendRequest(
            ledger: id, term: term, previous: position, entries: entries, committed: committed,
            offerAfter: tailAfterSequence)
        if entries.isEmpty { request.gaps = copy.gaps }
        return request
    }

    private mutating func startFullCopy(
        toFollowerAt index: Int, copyChunkBudget: inout Int, into effects: inout [ReplicationEffect]
    ) {
        followers[index].epoch &+= 1
        followers[index].requestsInFlight = 0
        followers[index].progress = .copying(nil, sent: copy.last)
        sendUntilWindowIsFull(toFollowerAt: index, copyChunkBudget: &copyChunkBudget, into: &effects)
    }

    /// Builds the next chunk of a full copy for a follower.
    ///
    /// - Parameter scanInProgress: The progress of the copy, or nil for its first chunk.
    private mutating func nextCopyChunk(forFollowerAt index: Int, continuing scanInProgress: LedgerScan?) -> CopyRequest
    {
        // Start scanning the ledger's tasks only now, with the first chunk, not when the full copy was scheduled. The
        // chunk carries the current log position, so the copy must include all tasks that were accepted up to now.
        var scan = scanInProgress ?? LedgerScan(copy.state)
        let part = scan.nextPart(of: copy.state, within: Bound.copy.limited(toCount: tasksPerPart))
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
            evictedUpTo: scan.isDone ? copy.state.evictions.highestID : nil,
            evictedCounts: scan.isDone ? copy.state.evictions.counts : TaskCounts())
    }

    // MARK: Replies

    /// The action that the task owner must take after a replica's reply, in addition to committing entries.
    public enum ReplyAction: Sendable {
        case none
        /// Merge these entries into this primary's ledger. They come from a replica whose log has diverged, so this
        /// primary may lack them.
        case adopt([LedgerEntry])
        /// Stop being the primary, because the replica has seen this higher term. This applies even if the installed
        /// view still lists this node as the primary.
        case sealed(Term)
    }

    public mutating func handleReply(
        _ reply: ReplicaReply, from name: NodeName, epoch: UInt32, at now: Instant,
        into effects: inout [ReplicationEffect]
    ) -> ReplyAction {
        guard let index = followers.firstIndex(where: { $0.holder.name == name }), followers[index].epoch == epoch
        else {
            return .none
        }
        followers[index].requestsInFlight -= 1
        let failingSince = followers[index].failingSince.take()
        followers[index].pendingResponse = nil
        switch reply {
        case .held(let position):
            // Ignore a position beyond this log, which only a faulty replica would report.
            guard position.sequence <= copy.last.sequence else { return .none }
            if case .probing = followers[index].progress {
                startStreaming(toFollowerAt: index, from: position, into: &effects)
            } else {
                followers[index].acknowledged = max(followers[index].acknowledged, position.sequence)
            }
            requestPromotionIfReady(ofLearnerAt: index, into: &effects)
            return .none
        case .copying:
            return .none
        case .sealed(let term):
            guard term > self.term else {
                // The replica rejected the request but has no higher term. It still has an earlier view, in which it is
                // the ledger's primary. Treat this as a failed request instead of stepping down.
                followers[index].resetProgress()
                followers[index].failingSince = failingSince ?? now
                return .none
            }
            return .sealed(term)
        case .mismatch(let last, let tail, let isComplete):
            followers[index].epoch &+= 1
            followers[index].requestsInFlight = 0
            if copy.contains(last) == true, copy.hasEntries(afterSequence: last.sequence) {
                startStreaming(toFollowerAt: index, from: last, into: &effects)
                return .none
            }
            detectLostEntries(ofFollowerAt: index, reportedSequence: last.sequence, into: &effects)
            if isComplete {
                followers[index].progress = .copying(nil, sent: copy.last)
            } else if let end = tail.last?.position {
                followers[index].progress = .probing(isProbeInFlight: true)
                let request = makeAppendRequest(after: copy.last, entries: [], tailAfterSequence: end.sequence)
                effects.append(.append(request, to: followers[index].holder, epoch: followers[index].epoch))
                followers[index].requestsInFlight = 1
            }
            return tail.isEmpty ? .none : .adopt(tail)
        }
    }

    /// Starts streaming to a follower whose log is a prefix of this log, ending at `position`.
    private mutating func startStreaming(
        toFollowerAt index: Int, from position: LogPosition, into effects: inout [ReplicationEffect]
    ) {
        detectLostEntries(ofFollowerAt: index, reportedSequence: position.sequence, into: &effects)
        followers[index].acknowledged = max(followers[index].acknowledged, position.sequence)
        followers[index].progress = .streaming(sent: position)
    }

    /// Detects whether a follower lacks entries that it had acknowledged, which happens if its disk was rolled back or
    /// lost unsynced writes.
    ///
    /// If the follower is a secondary, it is reported to the voters. The next view then removes it, so that it
    /// cannot become the primary before it has caught up.
    private mutating func detectLostEntries(
        ofFollowerAt index: Int, reportedSequence reported: UInt64, into effects: inout [ReplicationEffect]
    ) {
        let follower = followers[index]
        guard reported < follower.acknowledged || follower.isSecondary && reported < committed else { return }
        followers[index].acknowledged = reported
        guard follower.isSecondary else { return }
        followers[index].hasLostEntries = true
        reportUnreachableFollower(at: index, into: &effects)
    }

    // MARK: Committing

    /// Advances the commit index, then removes and returns the actions of committed entries, in order.
    public mutating func takeCommitted() -> [Action] {
        let committedBefore = committed
        advanceCommitIndex()
        if InvariantChecks.isEnabled { assertInvariants(previousCommitIndex: committedBefore) }
        var ready: [Action] = []
        while let first = actions.first, first.sequence <= committed {
            ready.append(first.action)
            actions.removeFirst()
        }
        return ready
    }

    private mutating func advanceCommitIndex() {
        retainUnsentEntries()
        let replicatedUpTo = replicatedUpTo
        guard replicatedUpTo > committed else { return }
        let firstOwn = max(committed, lastInheritedSequence)
        if replicatedUpTo > firstOwn {
            for _ in firstOwn..<replicatedUpTo { uncommittedCost -= uncommittedSizes.popFirst() ?? 0 }
        }
        committed = replicatedUpTo
        copy.commit(upTo: replicatedUpTo)
    }

    /// The sequence number up to which this node and all required followers hold the entries.
    private var replicatedUpTo: UInt64 {
        var replicatedUpTo = min(copy.last.sequence, durable)
        for follower in followers where isRequiredForCommit(follower) {
            replicatedUpTo = min(replicatedUpTo, follower.acknowledged)
        }
        return replicatedUpTo
    }

    /// Returns whether commits need the follower's acknowledgement.
    private func isRequiredForCommit(_ follower: Follower) -> Bool {
        follower.isSecondary || follower.holder == promotionCandidate || follower.holder == nearlyCaughtUpLearner
    }

    /// Keeps the entries that have not been sent to a learner yet.
    ///
    /// Commits do not wait for a learner, so one large batch could push those entries out of memory. The full copy would
    /// then start again, and a ledger of several gigabytes would never regain its replica under load. The primary instead
    /// keeps the entries, and counts as congested if the learner falls too far behind.
    private mutating func retainUnsentEntries() {
        copy.retainedAfter = followers.reduce(.max) { oldest, follower in
            switch follower.progress {
            case .streaming(let sent), .copying(_?, let sent): min(oldest, sent.sequence)
            case .probing, .copying(nil, _): oldest
            }
        }
    }

    /// Whether any entry remains to be written to the journal, sent to a replica or committed. Most acknowledgements
    /// from the disk or a replica leave no such work.
    var hasPendingWork: Bool {
        written < copy.last.sequence || replicatedUpTo > committed
            || actions.first.map { $0.sequence <= committed } == true
            || followers.contains { if case .streaming(copy.last) = $0.progress { false } else { true } }
    }

    /// Returns whether all entries are committed and every follower is a connected, up-to-date secondary, so that
    /// `enforceFollowerTimeouts` has nothing to do.
    public func isIdle(isConnected: (NodeName) -> Bool) -> Bool {
        let last = copy.last.sequence
        return committed == last && written == last && actions.isEmpty && promotionCandidate == nil
            && followers.allSatisfy { follower in
                guard case .streaming = follower.progress else { return false }
                return follower.isSecondary && follower.acknowledged == last && follower.requestsInFlight == 0
                    && follower.failingSince == nil && isConnected(follower.holder.name)
            }
    }

    // MARK: Changing the replicas

    /// Applies a new view in which this node remains the primary in the same term. Pending promotion and removal
    /// requests become invalid, because they name the previous view.
    public mutating func install(viewNumber: UInt64, secondaries: [StoreHolder]) {
        self.viewNumber = viewNumber
        // Stop replicating to secondaries that the view removed. Also stop for a learner whose requested promotion
        // the view did not grant, for example because its node is draining. Otherwise this primary would request their
        // promotion again in every view.
        let previousCandidate = promotionCandidate
        let removed = followers.filter { $0.isSecondary && !secondaries.contains($0.holder) }.map(\.holder)
        removedSecondaries = (removedSecondaries + removed).filter { !secondaries.contains($0) }.suffix(Limits.replicas)
        followers.removeAll { ($0.isSecondary || $0.holder == previousCandidate) && !secondaries.contains($0.holder) }
        promotionCandidate = nil
        hasPromotionFailed = false
        nearlyCaughtUpLearner = nil
        for index in followers.indices { followers[index].isSecondary = secondaries.contains(followers[index].holder) }
        for secondary in secondaries where !followers.contains(where: { $0.holder == secondary }) {
            addFollower(secondary, isSecondary: true)
        }
        failedLearners.removeAll { name in secondaries.contains { $0.name == name } }
    }

    /// Starts replicating to `learner`, unless that node is already a follower.
    public mutating func addLearner(_ learner: StoreHolder) {
        guard !followers.contains(where: { $0.holder.name == learner.name }) else { return }
        addFollower(learner, isSecondary: false)
    }

    /// Gives each follower its own range of epochs, so that it ignores late replies to earlier followers on its node.
    private mutating func addFollower(_ holder: StoreHolder, isSecondary: Bool) {
        let epoch = UInt32(truncatingIfNeeded: (term.rawValue &- 1) << 24 &+ followersAdded << 12)
        followers.append(Follower(holder: holder, isSecondary: isSecondary, epoch: epoch))
        followersAdded += 1
    }

    /// Requests that a learner (a new replica) be promoted to a secondary if it has caught up with the log. If the
    /// learner has only nearly caught up, makes commits wait for it so that it can close the gap.
    private mutating func requestPromotionIfReady(ofLearnerAt index: Int, into effects: inout [ReplicationEffect]) {
        let follower = followers[index]
        guard !follower.isSecondary, promotionCandidate == nil, case .streaming = follower.progress else { return }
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

    /// Requests again the promotion of a learner that has caught up. Called after a new view has invalidated the
    /// previous request.
    public mutating func retryLearnerPromotions(into effects: inout [ReplicationEffect]) {
        for index in followers.indices { requestPromotionIfReady(ofLearnerAt: index, into: &effects) }
    }

    mutating func removeLearner(_ name: NodeName) {
        if nearlyCaughtUpLearner?.name == name { nearlyCaughtUpLearner = nil }
        if promotionCandidate?.name != name { followers.removeAll { !$0.isSecondary && $0.holder.name == name } }
    }

    /// Requests that the voters remove a slow secondary. Call this only when the ledger has enough other replicas.
    mutating func requestRemoval(ofSecondary secondary: StoreHolder, into effects: inout [ReplicationEffect]) {
        guard let index = followers.firstIndex(where: { $0.holder == secondary && $0.isSecondary }) else { return }
        reportUnreachableFollower(at: index, into: &effects)
    }

    /// The approximate bytes that new replicas have yet to receive, as a full copy or from the recent entries.
    var bytesLeftToCopy: Int {
        followers.reduce(0) { total, follower in
            switch follower.progress {
            case .copying(let scan, _): total + max(0, scan?.remainingCost ?? state.liveCost)
            case .streaming(let sent) where !follower.isSecondary:
                total + copy.recentCost * Int(copy.last.sequence - sent.sequence) / max(1, copy.recentEntries.count)
            case .streaming, .probing: total
            }
        }
    }

    func hasFollower(on node: NodeName) -> Bool { followers.contains { $0.holder.name == node } }

    public var learner: StoreHolder? { followers.first { !$0.isSecondary }?.holder }

    // MARK: Failed and slow followers

    /// Handles a request that failed because the link broke or timed out. The replica may or may not have received it.
    public mutating func handleRequestFailure(to name: NodeName, epoch: UInt32, at now: Instant) {
        guard let index = followers.firstIndex(where: { $0.holder.name == name && $0.epoch == epoch }) else { return }
        markFollowerFailing(followerIndex: index, at: now)
    }

    public mutating func handleLinkDown(_ name: NodeName, at now: Instant) {
        if let index = followers.firstIndex(where: { $0.holder.name == name }) {
            markFollowerFailing(followerIndex: index, at: now)
        }
    }

    private mutating func markFollowerFailing(followerIndex: Int, at now: Instant) {
        followers[followerIndex].recordFailure(at: now)
        if followers[followerIndex].holder == nearlyCaughtUpLearner { nearlyCaughtUpLearner = nil }
    }

    /// Passes a response time to `SlowSecondaries`. Overlapping requests wait for the same sync, so only the first
    /// counts.
    mutating func recordResponseTime(of name: NodeName, sentAt: Instant, at now: Instant) {
        for index in followers.indices where followers[index].isSecondary && followers[index].holder.name == name {
            guard sentAt >= followers[index].lastSampledAt else { return }
            followers[index].lastSampledAt = now
            let allowance = followers[index].roundTripAllowance
            slowSecondaries.recordResponse(from: name, after: now - sentAt, roundTripAllowance: allowance, at: now)
        }
    }

    /// Reports or drops followers that have been failing for too long. Also repeats a pending promotion request, in
    /// case a voter missed it.
    ///
    /// - Parameter roundTripAllowance: Returns the extra time that a node's response may take because of the network
    ///   round trip.
    public mutating func enforceFollowerTimeouts(
        at now: Instant, isConnected: (NodeName) -> Bool, roundTripAllowance: (NodeName) -> Duration = { _ in .zero },
        into effects: inout [ReplicationEffect]
    ) {
        slowSecondaries.recordLocalProgress(
            durableSequence: durable, hasUnsyncedEntries: awaitsDurability, at: now)
        slowSecondaries.removeLateResponseCounts(exceptFor: followers.map(\.holder.name))
        for index in followers.indices.reversed() {
            followers[index].roundTripAllowance = roundTripAllowance(followers[index].holder.name)
            let timeout = Limits.replicaTimeout + followers[index].roundTripAllowance
            let follower = followers[index]
            if !isConnected(follower.holder.name), follower.failingSince == nil { followers[index].failingSince = now }
            let isFailing = followers[index].isFailing(at: now, longerThan: timeout)
            // Check whether the follower has stopped responding. Below, this counts as a failure only if commits need
            // the follower's acknowledgement.
            let isUnresponsive = followers[index].pollIsUnresponsive(at: now, longerThan: timeout)
            // Report a replica that lost acknowledged entries on every check, not just once. A report is valid only in
            // the view that it names, so an earlier report may have arrived too late.
            let hasLostEntries = follower.hasLostEntries && follower.acknowledged < committed
            if isFailing || isUnresponsive && isRequiredForCommit(follower) || hasLostEntries {
                if isConnected(follower.holder.name), !hasLostEntries {
                    guard !slowSecondaries.mayShareLocalStall(at: now) else { continue }
                    slowSecondaries.failed.recordFailure(of: follower.holder.name, at: now)
                }
                if follower.isSecondary {
                    reportUnreachableFollower(at: index, into: &effects)
                } else {
                    dropFailedLearner(at: index, into: &effects)
                }
            }
        }
        guard let promotionCandidate else { return }
        effects.append(
            hasPromotionFailed
                ? .promotionFailed(id, term, learner: promotionCandidate, view: viewNumber)
                : .requestPromotion(id, term, learner: promotionCandidate, view: viewNumber))
    }

    private mutating func reportUnreachableFollower(at index: Int, into effects: inout [ReplicationEffect]) {
        effects.append(.unreachable(id, term, secondary: followers[index].holder, view: viewNumber))
    }

    /// Stops replicating to a learner (a replica that is catching up) that has failed. If the learner's promotion was
    /// already requested, only reports the failure to the voters. Commits then keep waiting for the learner until the
    /// next view is installed.
    private mutating func dropFailedLearner(at index: Int, into effects: inout [ReplicationEffect]) {
        let name = followers[index].holder.name
        failedLearners.removeAll { $0 == name }
        failedLearners.append(name)
        if followers[index].holder == promotionCandidate {
            hasPromotionFailed = true
            effects.append(.promotionFailed(id, term, learner: followers[index].holder, view: viewNumber))
        } else {
            removeLearner(name)
        }
    }

    // MARK: Stepping down

    /// The copy of the ledger that this node keeps as a replica when it stops being the primary.
    var copyAfterStepDown: LedgerCopy {
        var copyAfterStepDown = copy
        copyAfterStepDown.recordStepDown(fromTerm: term)
        return copyAfterStepDown
    }

    /// Removes and returns all pending actions, whose entries this primary can no longer commit.
    public mutating func takeUncommittedActions() -> [Action] {
        defer { actions.removeAll() }
        return actions.map(\.action)
    }

    mutating func removeUncommittedActions(where shouldRemove: (Action) -> Bool) {
        actions = actions.filter { !shouldRemove($0.action) }
    }

    // MARK: Invariants

    /// Returns false if `event` leases a task that is not pending, or does not use the task's next fencing token.
    /// Returns true for a valid lease, and for every other kind of event.
    ///
    /// Runs, terms and attempts only increase, so a valid lease has a greater token than the task's earlier leases in
    /// this ledger.
    private func isValidLeaseOrOtherEvent(_ event: LedgerEvent) -> Bool {
        guard case .leased(let task, let lease) = event else { return true }
        return state.tasks.withRecord(task) {
            $0.status == .pending && lease.token == FencingToken(run: $0.run, term: term, attempt: $0.attempts &+ 1)
        } ?? false
    }

    /// Asserts that entries commit only once all listed replicas have them (rule R2), and that the log's counters are
    /// consistent.
    private func assertInvariants(previousCommitIndex: UInt64) {
        let last = copy.last.sequence
        invariant(
            committed >= previousCommitIndex && committed == copy.committed,
            "ledger \(id) moved its commit index from \(previousCommitIndex) to \(committed); its copy has \(copy.committed)"
        )
        invariant(
            max(committed, durable) <= written && written <= last,
            "ledger \(id) has committed \(committed), synced \(durable) and written \(written) of \(last) entries")
        invariant(
            committed == previousCommitIndex
                || committed <= durable && followers.allSatisfy { !$0.isSecondary || $0.acknowledged >= committed },
            "ledger \(id) committed entry \(committed) before all listed replicas had it")
        invariant(
            followers.allSatisfy { $0.acknowledged <= last }, "a follower of ledger \(id) is beyond entry \(last)")
        invariant(
            promotionCandidate == nil || followers.contains { $0.holder == promotionCandidate },
            "commits of ledger \(id) do not wait for the learner whose promotion is pending")
        invariant(
            UInt64(uncommittedSizes.count) == last - max(committed, lastInheritedSequence)
                && (!uncommittedSizes.isEmpty || uncommittedCost == 0),
            "ledger \(id) counts \(uncommittedSizes.count) entries and \(uncommittedCost) bytes after \(committed) of \(last)"
        )
    }
}
