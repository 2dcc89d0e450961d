public import ApusPrimitives

/// The cluster-wide size limits of a queue. Nil means unlimited.
public struct QueueBounds: Sendable, Hashable {
    /// The maximum number of unfinished tasks. Nil means unlimited.
    public var length: UInt32?
    public var bytes: UInt64?

    public init(length: UInt32? = nil, bytes: UInt64? = nil) {
        self.length = length
        self.bytes = bytes
    }
}

public enum SubmissionRejection: Sendable, Hashable {
    /// The cluster has reached its task capacity (HTTP 503, with `Retry-After` in seconds).
    case full(retryAfter: Int)
    /// The node that owns the task's idempotency key has no capacity for more keys (HTTP 503, with `Retry-After` in
    /// seconds).
    case keysFull(NodeName, retryAfter: Int)
    /// The task's queue has reached its limit on unfinished tasks or bytes (HTTP 503, with `Retry-After` in seconds).
    case queueFull(String, limit: QueueBounds, retryAfter: Int)
    /// Every node that could accept the task has a full disk (HTTP 507). The disks are sorted by node name.
    case diskFull([FullDisk])
    /// No node can accept tasks now, for the given reason (HTTP 503).
    case unavailable(String)
    /// No node has a handler for the task's type (HTTP 422). `nearest` is the most similar known type, if any.
    case unknownTaskType(nearest: String?)
    /// The nested workflow in the payload of an `apus.workflow` task uses this task type, which no node serves.
    /// `nearest` is the most similar known type, if any.
    case unknownNestedType(String, nearest: String?)
    /// The dependencies at these positions do not exist, or their results have expired (HTTP 422).
    case unknownParents([Int])
    /// The node that received the task did not respond in time (HTTP 504). The task may have been accepted, so the
    /// client should look up this ID.
    case unconfirmed(TaskID)
    /// The idempotency key was already used for a different request, which created the task with this ID (HTTP 422).
    case keyConflict(TaskID)
    /// The task's start deadline has passed, and the task was not accepted earlier (HTTP 422).
    case late
    /// A step has the ordering or deduplication key of an `apus.workflow` task that waits for it.
    case keyDeadlock
    /// The task has a callback URL, but this node has no secret with which to sign webhooks (HTTP 422).
    case callbackUnsigned
    /// An earlier request with the same idempotency key may have been accepted, but this cannot be confirmed yet (HTTP
    /// 409). The request is safe to repeat.
    case keyPending
}

extension SubmissionRejection {
    /// Returns the rejection to report when two nodes have both rejected a submission.
    ///
    /// The condition that is likely to clear first is preferred: a full node frees capacity by itself, whereas a full
    /// disk needs an operator. Two full-disk rejections are merged into one list. An `unavailable` rejection is always
    /// replaced by `other`, because it describes only one node.
    package func combined(with other: SubmissionRejection) -> SubmissionRejection {
        switch (self, other) {
        case (.diskFull(let disks), .diskFull(let more)):
            .diskFull((disks + more).indexSorted { $0.node < $1.node })
        // The client can retry as soon as either node has capacity.
        case (.full(let mine), .full(let other)): .full(retryAfter: min(mine, other))
        case (.full, .diskFull), (.unknownTaskType, _), (.unknownNestedType, _), (.unknownParents, _),
            (.unconfirmed, _), (.keyConflict, _),
            (.keyPending, _), (.queueFull, _), (.keysFull, _), (.callbackUnsigned, _), (.late, _), (.keyDeadlock, _):
            self
        case (.diskFull, _), (.full, _), (.unavailable, _): other
        }
    }
}

/// A node that has no disk space for its journal.
public struct FullDisk: Sendable, Hashable {
    public var node: NodeName
    /// The node's data directory, in which an operator must free space.
    public var directory: String

    public init(node: NodeName, directory: String) {
        self.node = node
        self.directory = directory
    }
}
