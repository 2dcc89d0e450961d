import ApusPrimitives

/// The completion handler of a pending request.
enum RequestCaller {
    case peer(PeerCompletion)
    case address((Result<IdentifiedResponse, PeerError>) -> Void)
}

/// The outbound requests of one connection that have no response yet.
///
/// A request leaves the table exactly once: when its response arrives (`takeRequest`), at its deadline
/// (`takeExpiredRequests`), or when the connection ends (`takeAllRequests`). The code that removes a request must call
/// the request's completion handler.
struct RequestTable {
    struct Entry {
        let number: UInt32
        let caller: RequestCaller
        let deadline: Instant
        /// The time at which the frame was sent, or nil while it waits for the link to open.
        var sentAt: Instant?
    }

    private var entries: [UInt32: Entry] = [:]  // Bound: at most `Limits.requestsInFlight` entries.
    private var lastNumber: UInt32 = 0
    /// A time that is no later than any pending request's deadline. The value may be the deadline of a request that has
    /// already completed. Nil means that no request is pending.
    private(set) var earliestDeadline: Instant?

    /// Adds a request and returns its number, or nil if too many requests are in flight.
    mutating func addRequest(from caller: RequestCaller, deadline: Instant, sentAt: Instant?) -> UInt32? {
        guard entries.count < Limits.requestsInFlight else { return nil }
        repeat { lastNumber &+= 1 } while lastNumber == 0 || entries[lastNumber] != nil
        entries[lastNumber] = Entry(number: lastNumber, caller: caller, deadline: deadline, sentAt: sentAt)
        earliestDeadline = min(earliestDeadline ?? deadline, deadline)
        return lastNumber
    }

    /// Records when a request was sent. Returns false if the request is no longer pending.
    mutating func markSentIfPending(requestNumber number: UInt32, at now: Instant) -> Bool {
        guard entries[number] != nil else { return false }
        entries[number]?.sentAt = now
        return true
    }

    mutating func takeRequest(number: UInt32) -> Entry? { entries.removeValue(forKey: number) }

    /// Removes and returns the expired requests in deadline order, and recomputes `earliestDeadline`.
    mutating func takeExpiredRequests(at now: Instant) -> [Entry] {
        var due: [Entry] = []
        var earliest: Instant?
        for entry in entries.values {
            if entry.deadline <= now {
                due.append(entry)
            } else {
                earliest = min(earliest ?? entry.deadline, entry.deadline)
            }
        }
        earliestDeadline = earliest
        for entry in due { entries[entry.number] = nil }
        return due.indexSorted { ($0.deadline, $0.number) < ($1.deadline, $1.number) }
    }

    mutating func takeAllRequests() -> [Entry] {
        defer {
            entries = [:]
            earliestDeadline = nil
        }
        return entries.values.indexSorted { $0.number < $1.number }
    }
}
