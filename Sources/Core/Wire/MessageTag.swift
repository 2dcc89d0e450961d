/// The type of a TCP message between nodes. The numbers are part of the protocol, so they are never changed or reused.
///
/// `Node/Calls` declares the payload and the handler of each message.
public enum MessageTag: UInt16, Sendable, CaseIterable {
    // Requests. The response is one frame with the same tag.

    /// Primary to replica: appends entries. An empty request queries the replica's position.
    case append = 1
    /// Primary to replica: one part of a full copy of the ledger.
    case copy = 2
    /// From a stale replica to the primary: entries to adopt, which the other replicas may lack.
    case offer = 3
    /// From a task owner to a node that is stealing work: tasks to run.
    case grant = 4
    /// From a task owner to an executor: checks which granted tasks the executor has received. The executor rejects the
    /// others if they arrive later.
    case holds = 5
    /// Any node to the owner: reads a task, or waits for its outcome.
    case lookup = 6
    /// Any node to all: reads a page of tasks.
    case list = 7
    /// Any node to the owner: cancels a task.
    case cancel = 8
    /// Any node to all: reads a node's status report.
    case status = 9
    /// From any node to a node with spare capacity: forwards submitted tasks for that node to accept.
    case forward = 10
    /// Voter to replicas: finds the longest replica before a failover.
    case positions = 11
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
    /// From any node to the node that holds the keys: tasks with idempotency or ordering keys to accept.
    case keyed = 17
    /// From a key shard's old ledger to its new ledger: the idempotency keys of the shards that are moving.
    case ship = 18
    /// From any node to each primary: exports the next part of a backup file, starting at a cursor.
    case export = 81
    /// Any node to each primary: checks which tasks of a backup file the ledger knows.
    case recognize = 82
    /// Any node to a primary: restores entries of a backup file.
    case restore = 83
    /// Any node to all: reads groups of similar dead letters.
    case groups = 19
    /// Any node to any node: drains or removes the node, or changes its log level.
    case order = 20
    /// Any node to all: cancels all unfinished tasks that match a filter.
    case cancelAll = 21
    /// From any node to a task owner: checks whether parent tasks, on which the sender's tasks depend, have finished.
    case parents = 24
    /// Any node to the owner: reads a workflow and its tasks.
    case workflow = 25
    /// Any node to the owner: adds tasks to a workflow.
    case extend = 26
    /// Any node to the owner: reads the step counts and blocking tasks of up to 100 workflows.
    case workflowProgress = 77
    /// Any node to the owner: checks which steps a workflow's groups already contain.
    case groupedSteps = 85
    /// Any node to the owner: reads a page of the outcomes of a group.
    case pagedParents = 86
    /// From a task owner to the node that enforces a queue's rate or concurrency limit: requests credits to start
    /// tasks.
    case claim = 30
    /// Any node to all: reads the status of schedules.
    case schedules = 31
    /// Executor or owner to any node: stores one part of a large result.
    case keep = 48
    /// Any node to a node that stores a large result: reads one part.
    case read = 49
    /// From a node that stores large results to the tasks' owner: checks which of those results may be deleted.
    case needed = 50
    /// From a task owner to a node that stores a large result: verifies that node's copy of the result.
    case scrub = 51
    /// From any node to all nodes: waits until each node has installed a given view, and so has applied its settings
    /// changes.
    case installed = 53
    /// A worker's node to an owner: renews the worker's leases, acquires new ones, and previews the next tasks.
    case acquireLeases = 54
    /// A worker's node to an owner: reports the outcomes of the worker's attempts.
    case finish = 55
    /// Executor to owner: reports progress and a checkpoint. The response may stop the attempt.
    case note = 59
    /// Any node to all: reads live statistics, several times a second while a client is watching.
    case liveStats = 62
    /// Any node to all: reads the per-second samples of the last seconds.
    case statsSamples = 63
    /// Any node to a third node: relays a message to a peer that the sender cannot connect to.
    case relay = 65
    /// Any node to all: lists the hosts that sent requests without an API token in the last hour.
    case tokenless = 70
    /// Any node to all: lists the IDs of a node's cluster keys.
    case keys = 71
    /// Restarted node to all others: counts the large results that have too few replicas.
    case underReplicatedResults = 72
    /// Any node to all: lists a node's history files and annotations.
    case historyInventory = 73
    /// Any node to all: aggregates rows of the named history files.
    case historyAggregate = 74
    /// Any node to all: reads a page of the task archive.
    case searchArchive = 75
    /// From any node to all nodes: exchanges the list of archived tasks that searches must hide because they were
    /// purged or retried.
    case hidden = 76
    /// From a node that holds part of a metrics history file to any node: reads the missing bytes of that file.
    case historyChunk = 69
    /// Any node to all: reads errors, grouped by cause.
    case errors = 79
    /// Any node to all: counts the tasks of a bulk retry by status.
    case retried = 80
    /// Any node to an owner: lists the ordering keys whose first task has blocked the others for a long time.
    case stalledKeys = 87

    // Messages without a response.

    /// Between voters and members: Paxos messages and decided views. When relayed through a third node, the message is
    /// sent as a request with an empty response.
    case view = 32
    /// Any node to voters: proposes changes of ledgers or settings for the next view.
    case evidence = 33
    /// From a node that is stealing work to a task owner: requests tasks.
    case steal = 34
    /// Executor to owner: these attempts have started.
    case began = 35
    /// Executor to owner: the outcomes of attempts.
    case report = 36
    /// Owner to executor: these outcomes are committed, so the executor may drop them.
    case settled = 37
    /// Owner to executor: stops these attempts.
    case stop = 38
    /// Owner to executor: these outcomes have arrived but are not committed, so the executor must keep them.
    case noted = 39
    /// Node to node: the task types and queues that the sender runs in its own slots.
    case serves = 40
    /// From a task owner to a node that sent a `parents` request: these parent tasks have finished.
    case parentsEnded = 44
    /// Any node to the owner: a replica of a large result is damaged or missing.
    case doubt = 52
    /// From any node to task owners: workers on the sending node are waiting for these kinds of tasks.
    case expect = 56
    /// Owner to a node with workers: tasks are ready, or a lease has ended.
    case ready = 57
    /// Node to node: the task types that workers have served in the last 30 days.
    case types = 58
    /// Any node to all others: the tasks that were running on a node that has just crashed.
    case suspects = 64
}
