import ApusPrimitives
import DequeModule

/// One ledger's open claims, and the messages that it owes to the keys' homes. A new primary rebuilds this state from the
/// task records. See `TaskOwner+KeyClaims.swift`.
struct ClaimTracker: Sendable {
    /// The messages for one key shard. Only one request per shard is in flight, which keeps each key's claims in order.
    struct Outbox {
        var releases: Deque<KeyRelease> = []
        /// Claims that have their place. They precede `unplaced`, which may wait for the capacity that they free.
        var polls = SortedChunks<TaskID>()  // Bound: one entry per open claim.
        var unplaced: Deque<TaskID> = []
        /// The earliest time for the next request.
        var blockedUntil = Instant.zero

        var isEmpty: Bool { releases.isEmpty && polls.isEmpty && unplaced.isEmpty }
    }

    /// The open claims, each with whether the home has confirmed its place, and the workflow of its task.
    private var open: [TaskID: (isPlaced: Bool, workflow: TaskID?)] = [:]  // Bound: one entry per blocked task.
    private var unplacedCounts: [TaskID: Int] = [:]  // Bound: one entry per unfinished workflow.
    var outboxes: [KeyShard: Outbox] = [:]  // Bound: one entry per key shard.
    /// When each placed claim is polled, in case its reservation was lost.
    private var polls = Deadlines<TaskID>()
    /// The submissions whose responses wait until their workflow's claims are placed.
    var heldRequests: [(id: UInt64, workflow: TaskID, deadline: Instant)] = []
    /// The duplicates that need a copy of a large result.
    var resultsToCopy = SortedChunks<TaskID>()  // Bound: one entry per blocked task.
    /// The tasks whose payloads were merged into a task that has been cancelled.
    var successorsToFind = SortedChunks<TaskID>()  // Bound: one entry per blocked task.

    /// The newest task of a recent restore, and until when the restored tasks must not claim their keys.
    private var restore: (newest: TaskID, until: Instant)?

    var isIdle: Bool {
        restore == nil && outboxes.isEmpty && open.isEmpty && heldRequests.isEmpty && resultsToCopy.isEmpty
            && successorsToFind.isEmpty
    }

    func isOpen(_ id: TaskID) -> Bool { open[id] != nil }
    func hasUnplacedClaims(inWorkflow id: TaskID) -> Bool { unplacedCounts[id] != nil }

    mutating func openClaim(of record: TaskRecord) {
        let workflow = record.spec.workflow?.workflow
        open[record.id] = (false, workflow)
        if let workflow { unplacedCounts[workflow, default: 0] += 1 }
    }

    /// Queues a new claim. That of a restored task is delayed, so that it cannot pass records that are still being restored.
    mutating func queueClaim(of id: TaskID, in shard: KeyShard) {
        if let restore, id <= restore.newest { return markPlaced(id, pollingAt: restore.until) }
        outboxes[shard, default: Outbox()].unplaced.append(id)
    }

    mutating func recordRestore(of id: TaskID, at now: Instant) {
        restore = (max(id, restore?.newest ?? id), now + Limits.restoredClaimDelay)
    }

    mutating func takeDuePolls(at now: Instant, upTo limit: Int) -> [TaskID] {
        if restore?.until ?? now <= now { restore = nil }
        return polls.takeDueNames(at: now, upTo: limit)
    }

    mutating func markPlaced(_ id: TaskID, pollingAt time: Instant?) {
        guard let claim = open[id] else { return }
        polls[id] = time
        open[id]?.isPlaced = true
        guard !claim.isPlaced, let workflow = claim.workflow, let count = unplacedCounts[workflow] else { return }
        unplacedCounts[workflow] = count > 1 ? count - 1 : nil
    }

    mutating func closeClaim(of id: TaskID) {
        markPlaced(id, pollingAt: nil)
        open[id] = nil
    }

    mutating func poll(_ record: TaskRecord) {
        guard isOpen(record.id), let shard = record.spec.keyClaim?.shard else { return }
        outboxes[shard, default: Outbox()].polls.insertIfAbsent(record.id)
    }

    /// Queues a release, unless the home is far behind. It then finds out by itself.
    mutating func add(_ release: KeyRelease) {
        let shard = release.claim.shard
        guard outboxes[shard]?.releases.count ?? 0 < Limits.groupedSteps else { return }
        outboxes[shard, default: Outbox()].releases.append(release)
    }
}
