public import ApusPrimitives

/// A change to a task that has no lease. A nil field leaves its value unchanged.
public struct Amendment: Hashable, Sendable {
    public enum Payload: Hashable, Sendable {
        case replaced([UInt8])
        /// JSON elements to append to a payload that is a non-empty array.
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
    /// For a finished task, the parents whose recorded outcomes are no longer valid.
    public var staleParents: [TaskID]
    /// The binding by which a repeat of the originating request is recognized.
    public var binding: KeyBinding?
    public var removesExpiry = false
    /// For a signal: the lifetime that its sender has chosen, in milliseconds.
    public var resultTTL: UInt64?
    /// The tasks that now represent signals among the dependencies.
    public var signalParents: [SignalParent] = []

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
    /// Returns the expiry for a task that expires `milliseconds` after `now`.
    func expiry(after milliseconds: UInt64, at now: Instant) -> Amendment.Expiry {
        // A later run is enqueued later, but clients see the expiry relative to the submission.
        let retriedAt = history.steps.last { $0.kind == .retried }?.at ?? id.createdAt
        let age = UInt64(clamping: (now - enqueuedAt).milliseconds + (retriedAt - id.createdAt).milliseconds)
        return Amendment.Expiry(
            at: now + .milliseconds(Int64(milliseconds)),
            afterSubmission: min(age + milliseconds, Limits.horizonMilliseconds))
    }

    mutating func amend(_ change: Amendment) {
        guard status != .processing else { return }
        switch change.payload {
        case .replaced(let bytes): spec.payload = bytes
        case .appended(let bytes):
            guard !spec.payload.isEmpty, spec.payload.count + bytes.count < Limits.payloadBytes else { return }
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
        guard let start = change.start else { return }
        if case .at(let time) = start { due = time } else { due = nil }
        changes = min(changes + 1, 1 << 30)
        if status != .blocked { status = due == nil ? .pending : .scheduled }
    }
}
