import ApusPrimitives

/// The requests that have arrived on a connection and have no response yet.
///
/// Request numbers wrap around after 2^32 requests, so each request also gets a sequence number that never repeats. Some
/// requests never get a response, so entries expire once no caller can still be waiting.
struct InboundRequests {
    /// Maps the wire number of each pending request to its unique sequence number.
    private var pending = BoundedTable<UInt32, UInt64>(
        "link_requests", limit: Limits.requestsInFlight, age: Limits.requestTimeout, whenFull: .reject)
    /// The sequence number of the most recent request.
    private(set) var lastSequence: UInt64 = 0

    /// Records a request. Returns false if its number is in use, or if too many requests are pending.
    mutating func tryAddRequest(number: UInt32, at now: Instant) -> Bool {
        lastSequence += 1
        return pending.value(of: number, at: now) == nil && pending.set(number, to: lastSequence, at: now)
    }

    /// Removes a request. Returns false if the request has expired or already has a response.
    mutating func tryRemoveRequest(number: UInt32, arrivalSequence: UInt64, at now: Instant) -> Bool {
        guard pending.value(of: number, at: now) == arrivalSequence else { return false }
        pending.remove(number)
        return true
    }
}
