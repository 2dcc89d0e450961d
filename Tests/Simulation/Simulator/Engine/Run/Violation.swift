package import ApusPrimitives

/// The invariants that the simulator checks. The raw values are the names in failure reports.
///
/// | Rule of the protocol specification | Invariants |
/// | --- | --- |
/// | R1 (view) | `conflictingViews` |
/// | R2 (ledger) | `replicaIncomplete`, `twoPrimaries`, `conflictingCommits` |
/// | R3 (fence), R4 (pause) | `startedWhileCutOff`, `startedTooSoon`, `lateStart` |
/// | R5 (commit before effect) | `lost`, `denied`, `registryDiffers` |
/// | R6 (fencing token) | `tokenTwice`, `twoOutcomes`, `staleFailure`, `causelessDuplicate`, `checkpointLost` |
/// | Crash attribution | `startUnreported`, `endlessPoison`, `falsePrefetch` |
/// | Keys and limits | `keyTwice`, `outOfOrder`, `overtaken`, `rateExceeded`, `concurrencyExceeded` |
/// | Deduplication and waits | `uniqueTwice`, `payloadLost`, `falseSignal`, `tooEarly`, `retryUsed`, `startedBlocked`, `falseWorkflow` |
/// | SQS queues | `visibleTooEarly`, `messageTwice`, and `lost`, `changeLost`, `outOfOrder` and the two limits per key |
/// | Payloads and memory | `falsePayload`, `payloadInMemory`, `overMemoryBudget`, `stuckWhenFull` |
/// | Stalls and placement | `notRoutedAround`, `notBackInService`, `zoneLossFatal`, `unbalanced`, `needlessMove` |
/// | Restarts and replacements | `lostWithoutFault`, `replicasDiffer` |
/// | Backups, authentication, formats | `notExported`, `forgeryAccepted`, `unreadable` |
package enum Invariant: String, CaseIterable, Sendable {
    // Responses to clients
    case lost
    case denied
    case rejectedButAccepted = "rejected-but-accepted"
    case falseReceipt = "false-receipt"
    case twoOutcomes = "two-outcomes"
    case changeLost = "change-lost"
    case falseList = "false-list"
    case notExported = "not-exported"
    case impossibleOutcome = "impossible-outcome"
    case resurrected
    case keyTwice = "key-twice"
    case falseKey = "false-key"
    case uniqueTwice = "unique-twice"
    case payloadLost = "payload-lost"
    case falseSignal = "false-signal"
    case rejectedDespiteCapacity = "rejected-despite-capacity"
    case firedTwice = "fired-twice"
    case notFired = "not-fired"
    case noResponse = "no-response"
    // Handler runs and reported state
    case tokenTwice = "token-twice"
    case onceTwice = "once-twice"
    case lateStart = "late-start"
    case startedWhileCutOff = "started-while-cut-off"
    case startedTooSoon = "started-too-soon"
    case causelessDuplicate = "causeless-duplicate"
    case tooEarly = "too-early"
    case tooLate = "too-late"
    case startedBlocked = "started-blocked"
    case falseParent = "false-parent"
    case falseWorkflow = "false-workflow"
    case falseCallback = "false-callback"
    case falseMessage = "false-message"
    case falseEarlierState = "false-earlier-state"
    case falseLiveStats = "false-live-stats"
    case falseArchive = "false-archive"
    case cancelIgnored = "cancel-ignored"
    case checkpointLost = "checkpoint-lost"
    case retryUsed = "retry-used"
    case startedWhilePaused = "started-while-paused"
    case rateExceeded = "rate-exceeded"
    case concurrencyExceeded = "concurrency-exceeded"
    case inversion
    case overtaken
    case falsePrefetch = "false-prefetch"
    case outOfOrder = "out-of-order"
    case endlessPoison = "endless-poison"
    case startUnreported = "start-unreported"
    case visibleTooEarly = "visible-too-early"
    case messageTwice = "message-twice"
    // Views and ledgers
    case conflictingViews = "conflicting-views"
    case revokedToken = "revoked-token"
    case settingsTwice = "settings-twice"
    case twoPrimaries = "two-primaries"
    case conflictingCommits = "conflicting-commits"
    case replicaIncomplete = "replica-incomplete"
    case staleFailure = "stale-failure"
    case impossibleChange = "impossible-change"
    case unreadable
    case registryDiffers = "registry-differs"
    case notArchived = "not-archived"
    case resultLost = "result-lost"
    // Nodes
    case stoppedItself = "stopped-itself"
    case refusedToStart = "refused-to-start"
    case unbounded
    case falseDerivedState = "false-derived-state"
    case longSlice = "long-step"
    case memberResurrected = "member-resurrected"
    case falseForeignNode = "false-foreign-node"
    case forgeryAccepted = "forgery-accepted"
    // Payloads and memory
    case falsePayload = "false-payload"
    case payloadInMemory = "payload-in-memory"
    case overMemoryBudget = "over-memory-budget"
    case stuckWhenFull = "stuck-when-full"
    // Stalls and placement
    case notRoutedAround = "not-routed-around"
    case notBackInService = "not-back-in-service"
    case zoneLossFatal = "zone-loss-fatal"
    case unbalanced
    case needlessMove = "needless-move"
    // Restarts and replacements
    case lostWithoutFault = "lost-without-fault"
    case replicasDiffer = "replicas-differ"
    // Liveness
    case notFormed = "not-formed"
    case disagreement
    case notDrained = "not-drained"
    // Failures of the simulation process
    case assertionFailed = "assertion-failed"
    case trapped
    case hung
    case notReproducible = "not-reproducible"

    /// Whether the cluster may still restore this invariant by itself. If true, a violation is reported only if it
    /// persists long after all faults were healed.
    var mayResolveWithTime: Bool {
        switch self {
        case .disagreement, .notDrained, .notArchived, .resultLost, .payloadInMemory, .zoneLossFatal, .needlessMove:
            true
        default: false
        }
    }

    package var meaning: String {
        switch self {
        case .lost: "an acknowledged task no longer exists"
        case .denied: "a node reported an acknowledged task as unknown"
        case .rejectedButAccepted: "a task exists although its submission was rejected"
        case .falseReceipt: "a node that the receipt lists as a holder does not have the task"
        case .twoOutcomes: "one run of a task has two outcomes"
        case .changeLost: "an acknowledged retry or change is missing, or was never requested"
        case .falseList: "a complete listing omits an unfinished task, or contains a task twice"
        case .notExported: "a backup omits an existing task that was acknowledged before the backup started"
        case .impossibleOutcome: "a task has an outcome that no handler or request produced"
        case .resurrected: "a task was accepted twice, or exists without having been submitted"
        case .falseKey: "a request returned the task of a different idempotency key"
        case .rejectedDespiteCapacity: "a node rejected tasks as full although it has capacity"
        case .keyTwice: "two tasks share one idempotency key"
        case .uniqueTwice: "a task was accepted while another task holds its unique key"
        case .payloadLost: "a request with a unique key is in no task or in two, or its task started without it"
        case .falseSignal: "a task that awaits external completion started, or has the wrong outcome"
        case .retryUsed: "a task failed with retries left, because a suspension was counted as an attempt"
        case .unreadable: "a task was committed before a view raised the cluster to the base feature level"
        case .firedTwice: "one firing of a schedule has two tasks"
        case .notFired: "a schedule did not fire in a healthy cluster"
        case .noResponse: "a client request never received a response"
        case .tokenTwice: "a fencing token was granted or started twice"
        case .onceTwice: "an at-most-once task started twice"
        case .lateStart: "an attempt started after a later attempt"
        case .startedWhileCutOff: "a node started a task after losing contact with a majority for longer than the fence"
        case .startedTooSoon: "a task started while an earlier primary of its ledger could still start it"
        case .causelessDuplicate: "a task ran again although no fault affected the node that had it"
        case .tooEarly: "a task started before it was due"
        case .tooLate: "a task started after it expired"
        case .startedBlocked: "a task started before its dependencies finished"
        case .falseWorkflow: "a workflow's status or compensations do not match its tasks"
        case .falseCallback: "a callback is duplicated or missing, or reports the wrong outcome"
        case .falseEarlierState: "a node reported an impossible state for an earlier time"
        case .falseLiveStats: "the live statistics are inconsistent"
        case .falseArchive: "the metrics history overcounts, or the archive has the wrong outcome"
        case .falseMessage:
            "a message's tasks do not match its topic's subscriptions, or are not independent"
        case .falseParent: "a task received the wrong outcome of a dependency"
        case .cancelIgnored: "a task was leased again despite a pending cancellation"
        case .checkpointLost: "an attempt did not receive the checkpoint of an earlier attempt"
        case .startedWhilePaused: "a task started although its queue's pause was known to the node or acknowledged"
        case .rateExceeded: "a queue or key exceeded its rate limit"
        case .concurrencyExceeded: "a queue, key or task type exceeded its concurrency limit"
        case .inversion: "a task started before a more urgent task that was ready on the same node"
        case .overtaken: "a worker received a task although an older task had long been ready on some node"
        case .falsePrefetch:
            "a task was prefetched although it must not be, or was charged for a lease that never started"
        case .outOfOrder: "tasks with the same ordering key ran concurrently or out of order"
        case .startUnreported:
            "an owner did not learn that a task started, so it could not attribute a crash to the task"
        case .endlessPoison: "a poison task crashed more nodes than the limit allows"
        case .visibleTooEarly: "an SQS message was received again before its visibility timeout ended"
        case .messageTwice: "an SQS message was stored twice despite deduplication, or in a dead-letter queue"
        case .conflictingViews: "two different views have the same number"
        case .revokedToken: "a node accepts an API token whose revocation was acknowledged"
        case .settingsTwice: "a settings change was applied twice"
        case .twoPrimaries: "two nodes committed in the same term of a ledger"
        case .conflictingCommits: "two different entries were committed at the same log position"
        case .replicaIncomplete: "a replica that the view lists lacks committed entries"
        case .staleFailure: "a stale attempt changed the state of a task"
        case .impossibleChange: "a task was changed or retried in a state that forbids it"
        case .registryDiffers: "the registry and the ledger have different outcomes"
        case .notArchived: "an outcome is not in the registry long after all faults were healed"
        case .resultLost: "a large result is missing from its listed holders, or has too few replicas"
        case .stoppedItself: "a node exited without cause"
        case .refusedToStart: "a node failed to start although its disk is intact"
        case .memberResurrected: "a member is alive again on a node that had marked its generation dead or departed"
        case .falseForeignNode: "a node of this cluster was treated as a node of another cluster"
        case .forgeryAccepted: "a node with a cluster key accepted an unauthenticated message"
        case .longSlice: "a node processed so many tasks in one step that, at scale, it would be declared dead"
        case .falseDerivedState: "an owner's queues, timers or counts do not match its tasks"
        case .unbounded: "a collection grew beyond its limit"
        case .falsePayload: "a payload differs from the one that was submitted"
        case .payloadInMemory: "an idle node keeps more large payloads in memory than its cache holds"
        case .overMemoryBudget: "a node's tasks and keys exceed its memory budget"
        case .stuckWhenFull: "a full cluster did not reject, finish its tasks and then accept tasks again"
        case .notRoutedAround: "a stalled or slow disk or link still affects tasks after 20 s"
        case .notBackInService: "a node did not return to service by itself"
        case .zoneLossFatal: "the loss of one zone or machine makes tasks unavailable"
        case .lostWithoutFault:
            "a node stopped gracefully with the last replica of a ledger, although a peer could take it"
        case .replicasDiffer: "a replica with the whole log stores other tasks or keys than its primary"
        case .unbalanced: "a node has too much of the backlog a minute after a rolling restart"
        case .needlessMove: "a ledger moved without a cause, or several moved at once"
        case .notFormed: "the cluster did not form"
        case .disagreement: "the nodes do not share one complete view long after all faults were healed"
        case .notDrained: "tasks are still unfinished long after all faults were healed"
        case .assertionFailed: "an invariant() in the node's code does not hold"
        case .trapped: "the simulation process crashed"
        case .hung: "the simulation made no progress"
        case .notReproducible: "the same seed produced a different run"
        }
    }
}

package struct Violation: Error, Hashable {
    package var invariant: Invariant
    package var detail: String
    package var at: Instant

    package init(_ invariant: Invariant, _ detail: String, at: Instant) {
        self.invariant = invariant
        self.detail = detail
        self.at = at
    }
}
