public import ApusPrimitives

/// A request for credits, each of which permits a task owner to start one task of a queue with a rate or concurrency
/// limit. The owner sends the request to the node that enforces the limit. The request also reports how many of the
/// queue's tasks the owner has leased out.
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
    /// The number of the cluster view that the sender has installed. The request is valid only in that view.
    public var view: UInt64
    /// A sequence number that increases with each request from the owner's process. A request with a higher number
    /// supersedes earlier requests, whatever their arrival order, and invalidates the credits granted for them.
    public var number: UInt64
    /// The number of tasks that the owner could start now. Zero if the request only reports leases.
    public var wanted: UInt32
    /// The number of credits (permissions to start a task) from an earlier grant that the sender did not use and now
    /// returns.
    public var unused: UInt32
    /// The number of the queue's leased tasks in each of the owner's ledgers. Empty unless the queue has a concurrency
    /// limit.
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

/// The reason why a limited queue gets no credit (permission to start a task).
public enum CreditShortage: UInt8, Hashable, Sendable, CaseIterable {
    /// The queue has reached its rate limit.
    case rate = 1
    /// The queue has reached its concurrency limit.
    case concurrency = 2
    /// The node that enforces the queue's limits has not yet received the lease counts of all task owners.
    case learning = 3
    /// The node that enforces the queue's limits is unavailable. Either no node currently has that role, or the node
    /// does not respond, or the node has a different cluster view.
    case noHome = 4
}

/// The response to a `CreditRequest`, which states how many tasks the requester may start.
public struct CreditGrant: Hashable, Sendable {
    /// The `number` of the `CreditRequest` that this grant responds to.
    public var number: UInt64
    /// The number of tasks that the owner may start or hand to other executors. The credits expire
    /// `Limits.creditLifetime` after the request was sent.
    public var credits: UInt32
    /// The reason why no credits were granted. Nil if credits were granted, or none were requested.
    public var shortage: CreditShortage?

    public init(number: UInt64, credits: UInt32, shortage: CreditShortage? = nil) {
        self.number = number
        self.credits = credits
        self.shortage = shortage
    }
}

extension Limits {
    /// How long a credit (permission to start one task of a limited queue) stays valid after its request was sent.
    public static let creditLifetime = Duration.seconds(1)
    /// How long a credit request may wait at the node that enforces the queue's limits before that node responds that
    /// no credit is available.
    public static let creditWaitTimeout = Duration.seconds(1)
    /// The maximum number of credits in one grant.
    public static let creditsPerGrant: UInt32 = 10_000
}
