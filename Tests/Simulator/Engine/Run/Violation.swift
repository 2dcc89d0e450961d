package import ApusPrimitives

/// The invariants that the simulator checks. The raw values are stable, because shrinking compares them.
///
/// | Rule of the protocol specification | Invariants |
/// | --- | --- |
/// | R1 (view) | `conflictingViews` |
/// | R2 (ledger) | `replicaIncomplete`, `twoPrimaries`, `conflictingCommits` |
/// | R3 (fence), R4 (pause) | `startedWhileCutOff`, `startedTooSoon`, `lateStart` |
/// | R5 (commit before effect) | `lost`, `denied`, `registryDiffers` |
/// | R6 (fencing token) | `tokenTwice`, `twoOutcomes`, `staleFailure`, `causelessDuplicate`, `checkpointLost` |
/// | Crash attribution | `startUnreported`, `endlessPoison` |
/// | Keys and limits | `keyTwice`, `outOfOrder`, `overtaken`, `rateExceeded`, `concurrencyExceeded` |
/// | Deduplication and waits | `uniqueTwice`, `payloadLost`, `falseSignal`, `tooEarly`, `retryUsed`, `startedBlocked`, `falseWorkflow` |
/// | Backups, authentication, formats | `notExported`, `forgeryAccepted`, `unreadable` |
package enum Invariant: String, CaseIterable, Sendable {
    // Responses to clients
    case lost
    case denied
    case rejectedButAccepted = "refused-but-accepted"
    case falseReceipt = "false-receipt"
    case twoOutcomes = "two-outcomes"
    case changeLost = "wish-undone"
    case falseList = "false-list"
    case notExported = "not-exported"
    case impossibleOutcome = "impossible-outcome"
    case resurrected
    case keyTwice = "key-twice"
    case falseKey = "false-key"
    case uniqueTwice = "unique-twice"
    case payloadLost = "payload-lost"
    case falseSignal = "false-signal"
    case rejectedDespiteCapacity = "refused-with-room"
    case firedTwice = "fired-twice"
    case notFired = "not-fired"
    case noResponse = "never-answered"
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
    case falseEarlierState = "false-past"
    case falseLiveStats = "false-pulse"
    case falseArchive = "false-register"
    case cancelIgnored = "cancel-ignored"
    case checkpointLost = "checkpoint-lost"
    case retryUsed = "retry-used"
    case startedWhilePaused = "started-while-paused"
    case rateExceeded = "rate-exceeded"
    case concurrencyExceeded = "concurrency-exceeded"
    case inversion
    case overtaken
    case outOfOrder = "out-of-order"
    case endlessPoison = "endless-poison"
    case startUnreported = "beginning-unknown"
    // Views and ledgers
    case conflictingViews = "two-contents"
    case revokedToken = "revoked-token"
    case settingsTwice = "settings-twice"
    case twoPrimaries = "two-primaries"
    case conflictingCommits = "conflicting-commits"
    case replicaIncomplete = "lemma"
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
    case falseDerivedState = "false-books"
    case longStep = "long-step"
    case memberResurrected = "lives-again"
    case falseForeignNode = "false-stranger"
    case forgeryAccepted = "forgery-heard"
    // Liveness
    case notFormed = "not-formed"
    case disagreement
    case notDrained = "not-drained"
    // Failures of the simulation process
    case assertionFailed = "assertion-failed"
    case trapped
    case hung
    case notReproducible = "not-reproducible"

    /// Whether the condition counts as a violation only if it persists long after all faults were healed.
    var mayResolveWithTime: Bool {
        switch self {
        case .disagreement, .notDrained, .notArchived, .resultLost: true
        default: false
        }
    }

    package var meaning: String {
        switch self {
        case .lost: "a task that was acknowledged is nowhere"
        case .denied: "a node answers that a task does not exist that was acknowledged"
        case .rejectedButAccepted: "a task was refused to its client, and is there"
        case .falseReceipt: "a node that the receipt names as a holder does not have the task"
        case .twoOutcomes: "a run of a task has two outcomes"
        case .changeLost: "a new run, or a change, that was acknowledged is not there, or nobody has asked for it"
        case .falseList: "a list leaves out an open task, though it names nobody as missing, or has one twice"
        case .notExported: "a backup lacks a task that was acknowledged before it began, and is still there"
        case .impossibleOutcome: "an outcome that nothing has brought about"
        case .resurrected: "a task is accepted again, or one is there that nobody submitted"
        case .falseKey: "a request is answered with the task of another idempotency key"
        case .rejectedDespiteCapacity: "a node refuses tasks for lack of room, and has it"
        case .keyTwice: "two tasks under one idempotency key"
        case .uniqueTwice: "a task is accepted while another one counts for its unique key"
        case .payloadLost: "a request with a unique key is in no task, or in two, or its task starts without it"
        case .falseSignal: "a task that waits for a client starts, or has another end than was given or told"
        case .retryUsed: "a task fails for good though it has retries left: a pause was counted"
        case .unreadable: "an entry that Apus 1.1 cannot read is committed before a view has raised the vocabulary"
        case .firedTwice: "a time of a schedule has two tasks"
        case .notFired: "a schedule has not fired though all is well"
        case .noResponse: "a client still waits for its answer"
        case .tokenTwice: "a token was granted, or started, twice"
        case .onceTwice: "a task that may start once has started twice"
        case .lateStart: "an attempt starts after a later one"
        case .startedWhileCutOff: "a node starts a task though it has not heard of a majority for longer than the fence"
        case .startedTooSoon: "a task starts while an earlier primary of its ledger may still start it"
        case .causelessDuplicate: "a task runs again, and nothing has happened to the node that had it"
        case .tooEarly: "a task starts before its time"
        case .tooLate: "a task starts after its time"
        case .startedBlocked: "a task starts before those have ended that it waits for"
        case .falseWorkflow: "a workflow is not what its tasks say, or what it was to undo"
        case .falseCallback: "the end of a task is told twice, or never, or another one is told"
        case .falseEarlierState: "a node tells of an earlier time what cannot have been so then"
        case .falseLiveStats: "who watches the cluster is told what cannot be"
        case .falseArchive: "the history counts more than has happened, or the register tells another outcome"
        case .falseMessage:
            "a message has other tasks than its topic has subscriptions, or one that shares another one's fate"
        case .falseParent: "a task was told another end of one that it waited for"
        case .cancelIgnored: "a task is given out again though it was to be cancelled"
        case .checkpointLost: "an attempt does not get what an earlier one has saved"
        case .startedWhilePaused: "a task of a queue starts though it is paused, as the node knows, or as was answered"
        case .rateExceeded: "more tasks of a queue start than its rate allows"
        case .concurrencyExceeded: "more tasks of a queue run at the same time than may"
        case .inversion: "a task starts before a better one that was ready at the same node"
        case .overtaken: "a worker is given a task though an older one has long been ready, at any node"
        case .outOfOrder: "tasks with one ordering key run at the same time, or not in their order"
        case .startUnreported: "an owner does not hear that a task has begun, so it could not blame it for a crash"
        case .endlessPoison: "a task takes more nodes down than it may"
        case .conflictingViews: "a view has two contents"
        case .revokedToken: "a node would take a token whose revocation was answered"
        case .settingsTwice: "a change of settings was made twice"
        case .twoPrimaries: "two nodes commit in one term of a ledger"
        case .conflictingCommits: "two different entries are committed at one place"
        case .replicaIncomplete: "a listed replica lacks what is committed"
        case .staleFailure: "an attempt that is not the current one decides about a task"
        case .impossibleChange: "a task is changed, or run again, in a state in which it cannot be"
        case .registryDiffers: "the registry has another outcome than the ledger"
        case .notArchived: "long after all is healed an outcome is not in the registry"
        case .resultLost: "a large result is not kept by the nodes that its ledger names, or by too few"
        case .stoppedItself: "a node has ended though nothing was wrong"
        case .refusedToStart: "a node refuses to start though nothing was wrong with its disk"
        case .memberResurrected: "a generation lives again for a node that held it dead or gone"
        case .falseForeignNode: "a node of this cluster is taken for one of another"
        case .forgeryAccepted: "a node with a cluster key hears somebody who has none"
        case .longStep: "a node goes through many tasks at once: with a million it would be taken for dead"
        case .falseDerivedState: "the queues, alarms or sums of an owner are not what its tasks say"
        case .unbounded: "something has grown beyond its limit"
        case .notFormed: "the cluster does not form"
        case .disagreement: "long after all is healed the nodes are not in one complete view"
        case .notDrained: "long after all is healed tasks are still open"
        case .assertionFailed: "an invariant() in the node's code does not hold"
        case .trapped: "the process has trapped"
        case .hung: "the process does not get anywhere"
        case .notReproducible: "the same seed has given another run"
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
