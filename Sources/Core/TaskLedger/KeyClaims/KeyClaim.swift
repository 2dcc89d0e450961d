public import ApusPrimitives

/// The ordering or deduplication key of a task that is not stored at that key's home, because it belongs to a workflow, a
/// message or a schedule, or must not be merged before its dependencies have finished. See `TaskOwner+KeyClaims.swift`.
public struct KeyClaim: Hashable, Sendable {
    /// The progress of the claim in one run of the task.
    public enum State: Hashable, Sendable {
        case waiting
        /// The task holds the key until its run ends.
        case granted
        /// The task is a duplicate. It does not run, and takes the outcome of this other task.
        case merged(into: TaskID)
    }

    /// The ordering key. If `unique` is set, it is derived from the deduplication key.
    public var orderingKey: String
    public var unique: Uniqueness?

    public init(orderingKey: String, unique: Uniqueness? = nil) {
        self.orderingKey = orderingKey
        self.unique = unique
    }

    public var shard: KeyShard { KeyShard(of: orderingKey, in: .ordering) }

    /// Whether duplicates change the payload of the task that runs.
    public var mergesPayloads: Bool { unique.map { $0.onRepeat != .keep } ?? false }

    /// Returns the ID of a task's reservation. No task has such an ID, because it lacks the variant bit of a UUID.
    ///
    /// It sorts next to the task's ID, so that a backup keeps the key's order. A reservation with merged payloads sorts a
    /// second earlier, so that it is restored before the task's workflow.
    public func reservationID(of task: TaskID) -> TaskID {
        TaskID(high: task.high &- (mergesPayloads ? 1000 << 16 : 0), low: task.low ^ 1 << 63)
    }
}

/// Marks a record as the placeholder of a task with a `KeyClaim`, in the ledger of the key's home. Such a record is always
/// `blocked`, is evicted without an outcome, and is hidden from users. See `TaskOwner+Reservations.swift`.
public struct Reservation: Hashable, Sendable {
    public var task: TaskID
    public var run: UInt32
    /// Whether the task may be merged into another one, and others into it. False once it has run or was retried.
    public var mayMerge: Bool
    /// Whether the task may pass one that still waits for its dependencies, which could include this task.
    public var mayOvertake: Bool

    public init(task: TaskID, run: UInt32, mayMerge: Bool, mayOvertake: Bool) {
        self.task = task
        self.run = run
        self.mayMerge = mayMerge
        self.mayOvertake = mayOvertake
    }
}

extension TaskSpec {
    public var keyClaim: KeyClaim? {
        get { extendedFields?.keyClaim }
        set { updateExtendedFields { $0.keyClaim = newValue } }
    }

    public var reservation: Reservation? {
        get { extendedFields?.reservation }
        set { updateExtendedFields { $0.reservation = newValue } }
    }

    /// The task's `ordering_key`, wherever it is stored. Nil for a key that Apus has derived, as from `unique`.
    public var userOrderingKey: String? {
        (keyClaim?.orderingKey ?? orderingKey).flatMap { Self.isReserved(key: $0) ? nil : $0 }
    }

    /// Turns the task's ordering or deduplication key, if any, into a claim, so that any ledger can store the task.
    public mutating func convertKeyToClaim() {
        guard let key = orderingKey else { return }
        keyClaim = KeyClaim(orderingKey: key, unique: unique)
        (orderingKey, unique) = (nil, nil)
    }

    /// The claim that a reservation with this spec stands for.
    var reservedClaim: KeyClaim { KeyClaim(orderingKey: orderingKey ?? "", unique: unique) }
}

extension TaskRecord {
    /// For a task, the progress of its `KeyClaim`. For a reservation, `granted` means that its payload is final.
    public package(set) var claimState: KeyClaim.State {
        get { rareFields?.claimState ?? .waiting }
        set { updateRareFields { $0.claimState = newValue } }
    }

    /// The task whose outcome this duplicate takes.
    public var mergedInto: TaskID? { if case .merged(let id) = claimState { id } else { nil } }

    /// The ID that users know: for a reservation, that of its task.
    public var visibleID: TaskID { spec.reservation?.task ?? id }

    /// Whether the task may not start, because it does not hold the key that it claims.
    var lacksClaimedKey: Bool { spec.keyClaim != nil && claimState != .granted }

    /// Whether the task is waiting for the key's home. A claim is made only when the task depends on no other task, so
    /// that it never holds up a task that it waits for.
    public var isClaimingKey: Bool {
        status == .blocked && spec.keyClaim != nil && claimState == .waiting && !isBlockedByOrderingKey && !awaitsGroup
            && dependencyState == .satisfied
    }

    /// Whether the task's payload, start time and expiry time are decided at its key's home.
    var isMergingPayload: Bool {
        spec.keyClaim?.mergesPayloads == true && wasNeverLeased && (isClaimingKey || mergedInto != nil)
    }

    /// For a reservation, the time until which it collects payloads. Any other delay is left to the task's owner.
    public var collectsUntil: Instant? {
        spec.reservedClaim.mergesPayloads && spec.reservation?.mayMerge == true ? due : nil
    }

    /// Returns the spec of the task's reservation, or nil if the task is not claiming a key.
    func reservationSpec(at now: Instant) -> TaskSpec? {
        guard isClaimingKey, let claim = spec.keyClaim else { return nil }
        var reserved = TaskSpec(type: spec.type, queue: spec.queue, orderingKey: claim.orderingKey)
        reserved.unique = claim.unique
        // A message has its place before its ID is known, so no earlier task of the key can depend on it.
        let isMessage = run == 1 && spec.dependencies.isEmpty && spec.isSubscriptionTask
        reserved.reservation = Reservation(task: id, run: run, mayMerge: wasNeverLeased, mayOvertake: !isMessage)
        let remaining = { (time: Instant) in
            min(UInt64(clamping: (time - now).milliseconds + 1), Limits.horizonMilliseconds)
        }
        reserved.delay = due.map(remaining) ?? 0
        if claim.unique != nil {
            reserved.copyOptions(of: spec)
            reserved.expiry = expires.map(remaining)
        }
        if isMergingPayload { reserved.payload = spec.payload }
        return reserved
    }

    /// Records the decision of the key's home, and unblocks the task if it now holds the key.
    mutating func applyClaimState(_ state: KeyClaim.State) {
        guard status == .blocked else { return }
        claimState = state
        if !isBlockedByOrderingKey { unblockFromOrderingKey() }
    }
}
