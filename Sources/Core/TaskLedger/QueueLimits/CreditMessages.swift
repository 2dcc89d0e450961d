public import ApusPrimitives

/// An owner's request to a queue's home, which reports the owner's leases and requests credits to start more tasks.
public struct CreditRequest: Hashable, Sendable {
    /// The number of the queue's leased tasks in one of the owner's ledgers.
    public struct LeaseCount: Hashable, Sendable {
        public var ledger: LedgerID
        public var count: UInt32

        public init(ledger: LedgerID, count: UInt32) {
            self.ledger = ledger
            self.count = count
        }
    }

    public var queue: String
    /// The view in which the request is valid.
    public var view: UInt64
    /// A number that increases with each request from the owner's process. The later request wins regardless of arrival
    /// order, and invalidates the credits granted for earlier requests.
    public var number: UInt64
    /// The number of tasks that the owner could start now. Zero if the request only reports leases.
    public var wanted: UInt32
    /// The number of credits from an earlier grant that the owner returns unused.
    public var unused: UInt32
    /// The lease counts of all the owner's ledgers. Empty unless the queue has a concurrency limit.
    public var leaseCounts: [LeaseCount]

    public init(queue: String, view: UInt64, number: UInt64, wanted: UInt32, unused: UInt32, leaseCounts: [LeaseCount])
    {
        self.queue = queue
        self.view = view
        self.number = number
        self.wanted = wanted
        self.unused = unused
        self.leaseCounts = leaseCounts
    }
}

/// The reason why no credit is available.
public enum CreditShortage: UInt8, Hashable, Sendable, CaseIterable {
    /// The queue has reached its rate limit.
    case rate = 1
    /// The queue has reached its concurrency limit.
    case concurrency = 2
    /// The home has not received the lease counts of all owners yet.
    case learning = 3
    /// The home is unavailable: its ledger has no primary, it does not respond, or it has a different view.
    case noHome = 4
}

/// The home's response to a `CreditRequest`.
public struct CreditGrant: Hashable, Sendable {
    /// The `number` of the request.
    public var number: UInt64
    /// The number of tasks that the owner may start or grant, within `Limits.creditLifetime` of sending the request.
    public var credits: UInt32
    /// The reason why no credits were granted, if some were requested.
    public var shortage: CreditShortage?

    public init(number: UInt64, credits: UInt32, shortage: CreditShortage? = nil) {
        self.number = number
        self.credits = credits
        self.shortage = shortage
    }
}

extension Limits {
    /// How long a credit is valid after its request was sent.
    public static let creditLifetime = Duration.seconds(1)
    /// How long a home holds a request before responding that no credit is available.
    public static let creditWaitTimeout = Duration.seconds(1)
    /// The maximum number of credits in one grant.
    public static let creditsPerGrant: UInt32 = 10_000
}
