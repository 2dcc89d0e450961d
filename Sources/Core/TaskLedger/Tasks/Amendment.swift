public import ApusPrimitives

/// A change to a task that has no lease. A nil field leaves its value unchanged.
public struct Amendment: Hashable, Sendable {
    public enum Payload: Hashable, Sendable {
        case replaced([UInt8])
        /// JSON elements to append to the task's payload, which must be a non-empty JSON array.
        case appended([UInt8])

        public var bytes: [UInt8] {
            switch self {
            case .replaced(let bytes), .appended(let bytes): bytes
            }
        }
    }

    public enum Start: Hashable, Sendable {
        case now
        case at(Instant)
    }

    public struct Expiry: Hashable, Sendable {
        public var at: Instant
        /// The expiry time in milliseconds after the task's submission, as stored in `TaskSpec.expiry`.
        public var afterSubmission: UInt64

        public init(at: Instant, afterSubmission: UInt64) {
            self.at = at
            self.afterSubmission = afterSubmission
        }
    }

    public var payload: Payload?
    public var start: Start?
    public var expiry: Expiry?
    /// The parent tasks whose outcomes, as copied into this task, are outdated and must be discarded. Applies only if
    /// this task has finished.
    public var staleParents: [TaskID]
    /// The idempotency key record that is stored with this change, so that a repeat of the same request is recognized.
    /// Nil if the change stores no key.
    public var binding: KeyBinding?
    public var removesExpiry = false
    /// The new lifetime of a signal's value in milliseconds, as chosen by its sender. Nil leaves the lifetime
    /// unchanged.
    public var resultTTL: UInt64?
    /// The signals that the task depends on, each with the task that now represents the signal.
    public var signalParents: [SignalParent] = []
    /// Whether all but the newest `Limits.shortHistoryEntries` entries of the history are dropped.
    public var shortensHistory = false
    /// The new state of the task's `KeyClaim`, and the number of submissions that were merged into its reservation.
    public var claimState: KeyClaim.State?
    public var mergedRequests: UInt32?
    /// When the task was granted its key, for its history.
    public var grantedAt: Timestamp?
    /// The position that moves a reservation or a blocked task ahead in its lane.
    public var ordinal: UInt64?

    public init(
        payload: Payload? = nil, start: Start? = nil, expiry: Expiry? = nil, staleParents: [TaskID] = [],
        binding: KeyBinding? = nil
    ) {
        self.payload = payload
        self.start = start
        self.expiry = expiry
        self.staleParents = staleParents
        self.binding = binding
    }

    var cost: Int {
        64 + (payload?.bytes.count ?? 0) + 16 * staleParents.count + (binding?.cost ?? 0)
            + signalParents.reduce(0) { $0 + 32 + $1.name.utf8.count }
    }
}

extension TaskRecord {
    /// Returns the value that makes this task expire `milliseconds` after `now`.
    func expiry(afterMilliseconds milliseconds: UInt64, from now: Instant) -> Amendment.Expiry {
        // Compute the task's age since its original submission, because clients see the expiry relative to that time. A
        // retry resets `enqueuedAt`, so add the time between the submission and the last retry.
        let retriedAt = history.entries.last { $0.kind == .retried }?.at ?? id.createdAt
        let age = UInt64(clamping: (now - enqueuedAt).milliseconds + (retriedAt - id.createdAt).milliseconds)
        return Amendment.Expiry(
            at: now + .milliseconds(Int64(milliseconds)),
            afterSubmission: min(age + milliseconds, Limits.horizonMilliseconds))
    }

    mutating func applyAmendment(_ change: Amendment) {
        guard status != .processing else { return }
        if change.shortensHistory { history.shorten() }
        switch change.payload {
        case .replaced(let bytes): spec.payload = bytes
        case .appended(let bytes):
            guard spec.payloadReference == nil, !spec.payload.isEmpty,
                spec.payload.count + bytes.count < Limits.payloadBytes
            else { return }
            spec.payload[spec.payload.count - 1] = UInt8(ascii: ",")
            spec.payload += bytes
            spec.payload.append(UInt8(ascii: "]"))
        case nil: break
        }
        guard !status.isFinal else {
            for (position, parent) in spec.dependencies.parents.enumerated() where change.staleParents.contains(parent)
            {
                parents[position] = nil
            }
            return
        }
        if change.payload != nil, let count = spec.unique?.count { spec.unique?.count = min(count + 1, 1 << 30) }
        if let expiry = change.expiry {
            if needsExpiryTime { responseWindow = spec.expiry }
            expires = expiry.at
            spec.expiry = expiry.afterSubmission
        } else if change.removesExpiry {
            (expires, spec.expiry) = (nil, nil)
        }
        if let lifetime = change.resultTTL { spec.resultTTL = lifetime }
        if !change.signalParents.isEmpty { replaceSignalParents(with: change.signalParents) }
        if let count = change.mergedRequests { spec.keyClaim?.unique?.count = count }
        if let state = change.claimState { applyClaimState(state) }
        if let at = change.grantedAt, status != .blocked {
            history.append(TaskHistory.Entry(kind: .released, at: at, run: run, due: change.start == nil ? due : nil))
        }
        guard let start = change.start else { return }
        if case .at(let time) = start { due = time } else { due = nil }
        changes = min(changes + 1, 1 << 30)
        if status != .blocked { status = due == nil ? .pending : .scheduled }
    }
}
