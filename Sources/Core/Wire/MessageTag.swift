/// The type of a TCP message between nodes. The numbers are part of the protocol, so they are never changed or reused.
///
/// The `Call` of the same name declares the payload and the handler of each message.
public enum MessageTag: UInt16, Sendable, CaseIterable {
    // Requests. The response is one frame with the same tag.

    /// Primary to replica: appends entries. An empty request queries the replica's position.
    case appendEntries = 1
    /// Primary to replica: one part of a full copy of the ledger.
    case copyLedger = 2
    /// Replica to replica: requests a payload whose local copy is damaged.
    case fetchPayload = 100
    /// From a stale replica to the primary: entries that the other replicas may lack, for the primary to merge into its
    /// ledger.
    case offerEntries = 3
    /// From a task owner to a node that is stealing work: tasks to run.
    case grant = 4
    /// From a task owner to an executor: checks which of the tasks granted to the executor have arrived. The executor
    /// rejects any checked task that arrives later.
    case confirmGrants = 5
    /// Any node to the owner: reads a task, or waits for its outcome.
    case lookup = 6
    /// Any node to all nodes: reads one page of a task listing.
    case list = 7
    /// Any node to the owner: cancels a task.
    case cancel = 8
    /// Any node to all: reads a node's status report.
    case status = 9
    /// From any node to a node with spare capacity: forwards submitted tasks for that node to accept.
    case forward = 10
    /// From a voter to a ledger's replicas: reads their log positions, so that a failover can choose a complete replica.
    /// Also from an unlisted replica to the primary: checks whether the replica may be deleted.
    case replicaReport = 11
    /// Member to member: exchanges the full gossip state.
    case pushPull = 12
    /// Member to voters: requests the permit that a node needs to start tasks (rule R3).
    case permit = 13
    /// Any node to the owner: reads a task's history and the reason why it is waiting.
    case inspect = 14
    /// Any node to the owner: changes, retries or purges a task.
    case changeTask = 15
    /// Any node to all: retries or purges the dead letters that match a filter.
    case changeDeadLetters = 16
    /// From any node to the node responsible for a key: submits tasks that have idempotency or ordering keys.
    case submitKeyed = 17
    /// From a key shard's old ledger to its new ledger: the idempotency keys of the shards that are moving.
    case transferKeys = 18
    /// From any node to each primary: exports the next part of a backup file, starting at a cursor.
    case export = 81
    /// From any node to each primary: checks which tasks of a backup file the primary's ledger already knows.
    case recognize = 82
    /// Any node to a primary: restores entries of a backup file.
    case restore = 83
    /// Any node to all: reads groups of similar dead letters.
    case deadLetterGroups = 19
    /// Any node to any node: drains or removes the node, or changes its log level.
    case adminRequest = 20
    /// Any node to all: cancels all unfinished tasks that match a filter.
    case cancelAll = 21
    /// From any node to a task owner: checks whether parent tasks, on which the sender's tasks depend, have finished.
    case parentStates = 24
    /// Any node to the owner: reads a workflow and its tasks.
    case workflow = 25
    /// Any node to the owner: adds tasks to a workflow.
    case extendWorkflow = 26
    /// Any node to the owner: reads the progress of up to 100 workflows, as step counts and the tasks that block each
    /// workflow.
    case workflowProgress = 77
    /// From any node to a workflow's owner: checks which of the given step names already exist in the workflow's step
    /// groups.
    case groupedSteps = 85
    /// From any node to a workflow's owner: reads one page of the outcomes of the steps in a step group.
    case pagedParents = 86
    /// From a task owner to the node that enforces a queue's rate or concurrency limit: requests credits to start
    /// tasks.
    case requestCredits = 30
    /// Any node to all: reads the status of schedules.
    case schedules = 31
    /// Executor or owner to any node: stores one part of a large result.
    case storeResult = 48
    /// From any node to a node that stores a large task result as a file: reads one part of that file.
    case readResult = 49
    /// From a node that stores large results to the tasks' owner: checks which of those results may be deleted.
    case resultNeeds = 50
    /// From a task owner to a node that stores a large result: verifies that node's copy of the result.
    case scrubResult = 51
    /// From any node to all nodes: waits until each node has installed a given view, and so has applied its settings
    /// changes.
    case awaitView = 53
    /// From a worker's node to a task owner: renews the worker's task leases, acquires new leases, and previews the
    /// next ready tasks.
    case acquireLeases = 54
    /// A worker's node to an owner: reports the outcomes of the worker's attempts.
    case workerOutcomes = 55
    /// From an executor to a task owner: reports a running attempt's progress and checkpoint. The response may instruct
    /// the executor to stop the attempt.
    case reportProgress = 59
    /// Any node to all: reads live statistics, several times a second while a client is watching.
    case liveStats = 62
    /// Any node to all nodes: reads a node's most recent statistics samples, one per second.
    case samples = 63
    /// Any node to a third node: relays a message to a peer that the sender cannot connect to.
    case relay = 65
    /// Any node to all: lists the hosts that sent requests without an API token in the last hour.
    case unauthenticatedHosts = 70
    /// Any node to all: lists the IDs of a node's cluster keys.
    case keys = 71
    /// Restarted node to all others: counts the large results that have too few replicas.
    case repairStatus = 72
    /// Any node to all nodes: lists a node's metrics history files and annotations.
    case historySegments = 73
    /// Any node to all nodes: aggregates the rows of the named metrics history files.
    case historySums = 74
    /// Any node to all: reads a page of the task archive.
    case archivedTasks = 75
    /// From any node to all nodes: exchanges the list of purged or retried tasks, which searches of the task archive
    /// must hide.
    case hiddenRuns = 76
    /// From any node to another node: reads the bytes that are missing from the sender's partial copy of a metrics
    /// history file.
    case historySegmentPart = 69
    /// Any node to all: reads errors, grouped by cause.
    case errors = 79
    /// Any node to all nodes: counts, by current status, the tasks that one bulk retry has restarted.
    case retryCounts = 80
    /// Any node to an owner: lists the ordering keys whose first task has blocked the others for a long time.
    case stalledKeys = 87
    /// Any node to all: keeps the results that the sender's tasks still have to fetch.
    case keepResults = 88
    /// Any node to the owner: creates a file that belongs to a running task.
    case createTaskFile = 89
    /// Any node to all: counts the messages of an SQS queue.
    case countMessages = 90
    /// The first voter to all, or a stalled node to the voters: reads a node's disk condition, backlogs and move.
    case placementReport = 95
    /// The first voter to an owner: moves a ledger, or one of its replicas, to another node.
    case moveLedger = 96
    /// Node to node: returns the request's bytes, which shows whether the link carries large packets.
    case echo = 97
    /// An owner to a key's home: reserves, polls and releases ordering and deduplication keys.
    case claimKeys = 102
    /// A key's home to owners: reads the status of the tasks that have reservations.
    case claimantStatuses = 103
    /// An owner to a home of limited keys: reports their usage, and fetches credits.
    case keyReport = 104
    /// Any node to a limited key's home: reads which limit the key has reached.
    case keyShortage = 105

    // Messages without a response.

    /// Between voters and members: Paxos messages and decided views. When relayed through a third node, the message is
    /// sent as a request with an empty response.
    case view = 32
    /// Any node to voters: proposes changes of ledgers or settings for the next view.
    case evidence = 33
    /// From a node that is stealing work to a task owner: requests tasks.
    case steal = 34
    /// Executor to owner: these attempts have started.
    case attemptsStarted = 35
    /// Executor to owner: the outcomes of attempts.
    case reportOutcomes = 36
    /// Owner to executor: these outcomes are committed, so the executor may drop them.
    case outcomesCommitted = 37
    /// Owner to executor: stops these attempts.
    case stopAttempts = 38
    /// Owner to executor: these outcomes have arrived but are not committed, so the executor must keep them.
    case outcomesReceived = 39
    /// Node to node: announces the sender's feature level and zone, and the task types and queues that it runs without workers.
    case capabilities = 40
    /// From a task owner to a node that sent a `parentStates` request: reports that the listed tasks, on which the
    /// receiver's tasks depend, have finished.
    case parentsFinished = 44
    /// Any node to the owner: a replica of a large result is damaged or missing.
    case reportBadReplica = 52
    /// From any node to task owners: announces which kinds of tasks the sender's workers are waiting for.
    case workerDemand = 56
    /// From a task owner to a node with workers: reports that tasks are ready for those workers, or that a worker's
    /// lease has ended.
    case wakeWorkers = 57
    /// Node to node: the task types that workers have served in the last 30 days.
    case workerTypes = 58
    /// Any node to all others: the tasks that were running on a node that has just crashed.
    case suspects = 64
    /// Any node to the primaries of its replicas: what it can still store.
    case storageAllowance = 101
    /// A home of limited keys to an owner: the reply to its next `keyReport` would change its credits.
    case keyGrantsReady = 106
}
