public import ApusPrimitives

/// How far a task with a `KeyClaim` has come, according to its owner.
public struct ClaimantStatus: Hashable, Sendable {
    public enum Phase: UInt8, Sendable {
        case unstarted = 1
        case started
        /// The task is being cancelled, or its expiry time has passed.
        case stopping
        case finished
        /// The task was cancelled, has expired, was merged into another one, or is not ready to claim the key.
        case abandoned
        /// The task was cancelled by its workflow. An earlier release reads this as `missing`, and so keeps the payloads too.
        case withdrawn
        /// No ledger has the task. Only the key's home concludes this, so it is never sent.
        case missing
    }

    public var task: TaskID
    public var run: UInt32
    public var phase: Phase

    public init(task: TaskID, run: UInt32, phase: Phase) {
        self.task = task
        self.run = run
        self.phase = phase
    }
}

/// The statuses that a key's home has fetched before it merges the tasks of one request.
public struct ClaimantStatuses: Sendable {
    /// When the request arrived. A later reservation needs no status, because its task cannot have started earlier.
    public var requestedAt: Instant
    public var phases: [TaskID: ClaimantStatus.Phase] = [:]  // Bound: one entry per task of the request.
    /// The tasks whose owners did not respond.
    public var unreachable: Set<TaskID> = []  // Bound: one entry per task of the request.

    public init(requestedAt: Instant = .distantFuture) { self.requestedAt = requestedAt }

    /// Returns the phase of a reservation's task, or `stopping` if it is unknown, so that nothing is merged into it.
    func phase(ofReservation record: TaskRecord) -> ClaimantStatus.Phase {
        let initial: ClaimantStatus.Phase = record.spec.reservation?.mayMerge == true ? .unstarted : .started
        return phases[record.visibleID] ?? (record.enqueuedAt >= requestedAt ? initial : .stopping)
    }
}

/// The notice that a task no longer needs its key.
public struct KeyRelease: Hashable, Sendable {
    public var claim: KeyClaim
    public var status: ClaimantStatus

    public init(claim: KeyClaim, status: ClaimantStatus) {
        self.claim = claim
        self.status = status
    }
}

/// An owner's request to the home of some keys. It is idempotent, and is repeated to poll the claims.
public struct ClaimRequest: Hashable, Sendable {
    public var home: LedgerID
    public var releases: [KeyRelease]
    /// The specs of the reservations, in the order in which they must be made.
    public var reservations: [TaskSpec]

    public init(home: LedgerID, releases: [KeyRelease] = [], reservations: [TaskSpec] = []) {
        self.home = home
        self.releases = releases
        self.reservations = reservations
    }
}

/// A home's response to one claim.
public enum ClaimDecision: Hashable, Sendable {
    /// The claim must be repeated soon, before any later claim of its key.
    case postponed
    /// The task has its place behind other tasks, or is still collecting payloads.
    case waiting
    case granted
    /// The key is granted, and the task must run with the outcome of merging `requests` submissions.
    case grantedWithPayload([UInt8], requests: UInt32, expires: Instant?)
    case merged(into: TaskID)
}

extension Bound {
    /// The limit for the releases and reservations of a `ClaimRequest`, and for its decisions.
    public static let claims = Bound(count: 500, bytes: 1 << 20)
}
