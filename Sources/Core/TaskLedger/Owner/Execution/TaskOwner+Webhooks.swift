public import ApusPrimitives

/// Webhooks: notifies a task's `callback_url` when the task has finished.
///
/// A delivery is itself a task, of the reserved type `TaskSpec.deliveryType`, so it has the retries, dead letters,
/// failover and history of any task. One `callbackCreated` entry in the finished task's ledger both creates the
/// delivery and flags the finished task:
///
/// 1. A task's outcome is committed (rule R5). If the task has a callback URL and no delivery, it is added to
///    `pendingCallbacks`.
/// 2. The next turn records `callbackCreated`, and the delivery is pending immediately. The delivery starts only when
///    its lease is committed, and with it the entry that created the delivery.
///
/// - Each run of a task gets one delivery, because only the primary writes the entry and the flag is part of the
///   record. If the primary dies between the two steps, its successor finds the outcome without the flag and performs
///   step 2. An uncommitted entry of a deposed primary is not adopted.
/// - A new run clears the flag, so its outcome is delivered too.
/// - The delivery's ID derives from the task's ID, run and finish time (`TaskID.init(after:run:endedAt:)`). Any node
///   that has the task's document, even from the registry, can therefore locate the delivery. The ID is also the
///   webhook's message ID.
/// - The delivery's payload contains the whole message, because the task may be evicted before the receiver is
///   reachable. For a result larger than `Limits.webhookResultBytes`, the message has only the size.
/// - A finished task is neither evicted nor retried until its delivery exists, which takes one turn.
/// - A finished workflow is reported like a task. Deliveries have no callback themselves.
/// - Deliveries use the queue `TaskSpec.deliveryQueue`, which can be paused or limited like any other queue.
extension TaskOwner {
    /// Whether any finished task is waiting for `createPendingWebhookTasks` to create its webhook delivery task.
    public var hasPendingCallbacks: Bool { !pendingCallbacks.isEmpty }

    /// Queues a webhook delivery for a task whose outcome was committed, if the task needs one.
    mutating func queueWebhookIfNeeded(for record: TaskRecord) {
        if record.hasPendingCallback { pendingCallbacks.insert(record.id) }
    }

    /// Creates a webhook delivery task for each finished task that is queued for one. Call this once per turn of the
    /// event loop.
    public mutating func createPendingWebhookTasks(at now: Instant) {
        for id in pendingCallbacks.indexSorted() {
            guard let index = ledgerIndex(of: id), let record = ledgers[index].primary.state[id],
                record.hasPendingCallback,
                let delivery = record.makeWebhookTask(at: now)
            else { continue }
            recordWebhookTask(delivery, forFinishedTask: id, inLedgerAt: index)
        }
        pendingCallbacks.removeAll()
    }

    /// Appends one ledger entry that both creates a webhook delivery task and marks the finished task as having that
    /// delivery.
    mutating func recordWebhookTask(_ delivery: Acceptance, forFinishedTask id: TaskID, inLedgerAt index: Int) {
        recoverTaskIfNotYetScanned(delivery.id, inLedgerAt: index)
        let before = ledgers[index].primary.state.status(of: delivery.id)
        appendEvent(.callbackCreated(id, delivery), inLedgerAt: index)
        guard let created = ledgers[index].primary.state[delivery.id] else { return }
        updateDerivedState(for: created, previousStatus: before, inLedgerAt: index)
    }
}

extension TaskSpec {
    /// The task type of webhook deliveries, which clients cannot submit.
    public static let deliveryType = reservedTypePrefix + "callback"
    /// The prefix of task types that are reserved for the cluster.
    public static let reservedTypePrefix = "apus."
    /// The queue of webhook deliveries.
    public static let deliveryQueue = "callbacks"
    /// The metadata key in which a webhook delivery task stores the ID of the finished task.
    public static let deliveryLabel = "callback_of"

    /// Whether the task is a webhook delivery.
    public var isDelivery: Bool { type == Self.deliveryType }

    /// The retry policy of deliveries: after 5 s, 10 s, 20 s and so on up to 2 h, for about 21 hours. The delivery then
    /// becomes a dead letter.
    public static let deliveryRetry = RetryPolicy(
        maxRetries: 20, backoff: .exponential, base: 5000, maximum: 7_200_000, jitter: 200)
    /// Milliseconds that a webhook receiver has to respond.
    public static let deliveryTimeout: UInt32 = 30_000
}

extension TaskRecord {
    /// Whether the task has finished and has a callback URL, but no delivery task exists yet.
    var hasPendingCallback: Bool { status.isFinal && spec.callbackURL != nil && !hasCallbackDelivery }

    /// Returns the task that sends this task's outcome to its callback URL. Returns nil if this task is unfinished or
    /// has no callback URL.
    fileprivate func makeWebhookTask(at now: Instant) -> Acceptance? {
        guard let url = spec.callbackURL, let id = deliveryID else { return nil }
        var delivery = TaskSpec(
            type: TaskSpec.deliveryType, payload: CallbackMessage(of: self, to: url).bytes, priority: spec.priority,
            queue: TaskSpec.deliveryQueue, retry: TaskSpec.deliveryRetry, timeout: TaskSpec.deliveryTimeout,
            resultTTL: spec.resultTTL,
            metadata: [TaskSpec.Label(key: TaskSpec.deliveryLabel, value: self.id.description)])
        delivery.fairnessKey = spec.fairnessKey
        return Acceptance(id: id, spec: delivery, at: now)
    }

    /// The ID of the webhook delivery task that reports this task's current outcome. Nil if the task is unfinished or
    /// has no callback URL.
    public var deliveryID: TaskID? {
        guard status.isFinal, spec.callbackURL != nil, let finishedAt else { return nil }
        return TaskID(after: id, run: run, endedAt: finishedAt)
    }
}

extension Limits {
    /// The largest result that a webhook message includes, in bytes. For a larger result, the message has only the
    /// size.
    public static let webhookResultBytes = 64 << 10
}
