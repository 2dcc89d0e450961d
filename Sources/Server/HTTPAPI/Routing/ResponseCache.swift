import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Synchronization

/// Caches responses for clients that pass `max_age`, so that twenty identical dashboard pages cost as much as one.
///
/// A response's age counts from the time its handler started, so a response that is still being built is shared like a
/// finished response. Only 200 responses are shared. After any other result, each waiting request runs the handler
/// itself. Each listening address of a node has its own cache.
final class ResponseCache: Sendable {
    struct Key: Hashable, Sendable {
        /// The digest of the caller's token. Nil if the caller has no token.
        let token: [UInt8]?
        /// The request's path and query, without `max_age`.
        let target: String
    }

    struct CachedResponse: Sendable {
        var response: Response
        /// The time that the handler took to build the response.
        var buildTime: Duration
        /// The age of the response: the time from when the handler began building it until the current request arrived.
        var age = Duration.zero
    }

    private typealias Waiter = CheckedContinuation<CachedResponse?, Never>

    private struct Entry {
        let key: Key
        let number: UInt64
        let startedAt: ContinuousClock.Instant
        /// The finished response. Nil while the response is being built.
        var cached: CachedResponse?

        var bytes: Int { key.target.utf8.count + (cached?.response.body.count ?? 0) }
    }

    private struct State {
        /// The cache entries, oldest first.
        var entries: [Entry] = []
        /// The requests that are waiting for a response that is still being built, by cache entry number. Waiters stay
        /// here even if their entry is evicted.
        var waiters: [UInt64: [Waiter]] = [:]  // Bound: at most one waiter per connection.
        var lastNumber: UInt64 = 0

        mutating func evictEntries(at now: ContinuousClock.Instant) {
            entries.removeAll { now - $0.startedAt > .seconds(APILimits.maxAgeSeconds) }
            while entries.count > APILimits.cachedResponses
                || entries.reduce(0, { $0 + $1.bytes }) > APILimits.responseCacheBytes
            {
                entries.removeFirst()
            }
        }
    }

    private enum Lookup {
        case hit(Entry)
        case miss(number: UInt64)
    }

    private let state = Mutex(State())

    /// Returns a cached response that is younger than `maxAge`, or calls `build` and caches its response.
    ///
    /// - Parameter now: The time at which the request arrived.
    func cachedResponse(
        for key: Key, maxAge: Duration, at now: ContinuousClock.Instant = .now,
        _ build: () async throws -> CachedResponse
    ) async throws -> CachedResponse {
        switch findOrReserveEntry(for: key, maxAge: maxAge, at: now) {
        case .hit(let entry):
            guard var cached = await waitForResponse(of: entry) else { return try await build() }
            cached.age = max(.zero, now - entry.startedAt)
            return cached
        case .miss(let number):
            var shared: CachedResponse?
            defer { storeResponseAndResumeWaiters(entryNumber: number, response: shared, at: now) }
            let cached = try await build()
            if cached.response.status == .ok, cached.response.body.count <= APILimits.cachedResponseBytes {
                shared = cached
            }
            return cached
        }
    }

    /// The number of requests that are waiting for another request's response.
    var waiterCount: Int { state.withLock { $0.waiters.values.reduce(0) { $0 + $1.count } } }

    private func findOrReserveEntry(for key: Key, maxAge: Duration, at now: ContinuousClock.Instant) -> Lookup {
        state.withLock { state in
            if let index = state.entries.firstIndex(where: { $0.key == key }) {
                if now - state.entries[index].startedAt < maxAge { return .hit(state.entries[index]) }
                state.entries.remove(at: index)
            }
            state.lastNumber += 1
            state.entries.append(Entry(key: key, number: state.lastNumber, startedAt: now))
            state.waiters[state.lastNumber] = []
            state.evictEntries(at: now)
            return .miss(number: state.lastNumber)
        }
    }

    /// Returns the entry's response, and waits for it if it is still being built. Returns nil if the response turned
    /// out not to be cacheable, such as an error.
    private func waitForResponse(of entry: Entry) async -> CachedResponse? {
        if let cached = entry.cached { return cached }
        return await withCheckedContinuation { (waiter: Waiter) in
            state.withLock { state in
                // If the entry has no waiter list any more, its response was finished after `entry` was read, so resume
                // at once.
                if state.waiters[entry.number]?.append(waiter) == nil {
                    waiter.resume(returning: state.entries.first { $0.number == entry.number }?.cached)
                }
            }
        }
    }

    private func storeResponseAndResumeWaiters(
        entryNumber number: UInt64, response cached: CachedResponse?, at now: ContinuousClock.Instant
    ) {
        let waiters = state.withLock { state in
            if let index = state.entries.firstIndex(where: { $0.number == number }) {
                if cached == nil { state.entries.remove(at: index) } else { state.entries[index].cached = cached }
                state.evictEntries(at: now)
            }
            return state.waiters.removeValue(forKey: number) ?? []
        }
        for waiter in waiters { waiter.resume(returning: cached) }
    }
}

extension APILimits {
    static let maxAgeSeconds = 60
    /// The maximum number of cached responses per listening address. `responseCacheBytes` limits their total size.
    static let cachedResponses = 64
    static let responseCacheBytes = 8 << 20
    /// The maximum size of one cached response, in bytes. A larger response is built separately for each client. Each
    /// such client may have to wait until the server has memory for its response (see `ClientPresence`).
    static let cachedResponseBytes = 1 << 20
}
