import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Synchronization

/// Answers that may be given again to those who allow it by `max_age`, so that twenty equal pages cost as much as one.
///
/// An answer is as old as the moment at which its making began. So one that is under way is shared like one that is there.
/// Only a 200 is shared: after anything else, each who waited for it asks for himself. Each address of a node has its own.
final class ResponseCache: Sendable {
    struct Key: Hashable, Sendable {
        /// The digest of the caller's token; nil: he has none.
        let token: [UInt8]?
        /// Path and query, without `max_age`.
        let target: String
    }

    struct CachedResponse: Sendable {
        var response: Response
        /// How long its making took.
        var buildTime: Duration
        /// How long before the request that began.
        var age = Duration.zero
    }

    private typealias Waiter = CheckedContinuation<CachedResponse?, Never>

    private struct Entry {
        let key: Key
        let number: UInt64
        let startedAt: ContinuousClock.Instant
        /// Nil: it is under way.
        var cached: CachedResponse?

        var bytes: Int { key.target.utf8.count + (cached?.response.body.count ?? 0) }
    }

    private struct State {
        /// The oldest first.
        var entries: [Entry] = []
        /// By the numbers of answers that are under way, also of those that have lost their entry.
        var waiters: [UInt64: [Waiter]] = [:]  // Bound: connections.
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

    /// - Parameter now: when the request came.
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
            defer { completeEntry(number, with: shared, at: now) }
            let cached = try await build()
            if cached.response.status == .ok, cached.response.body.count <= APILimits.cachedResponseBytes {
                shared = cached
            }
            return cached
        }
    }

    /// Requests that wait for the answer of another one.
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

    /// Nil: there is none to share.
    private func waitForResponse(of entry: Entry) async -> CachedResponse? {
        if let cached = entry.cached { return cached }
        return await withCheckedContinuation { (waiter: Waiter) in
            state.withLock { state in
                // It may have been finished since the entry was read.
                if state.waiters[entry.number]?.append(waiter) == nil {
                    waiter.resume(returning: state.entries.first { $0.number == entry.number }?.cached)
                }
            }
        }
    }

    private func completeEntry(_ number: UInt64, with cached: CachedResponse?, at now: ContinuousClock.Instant) {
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
    /// Answers that one address keeps, and their bytes together.
    static let cachedResponses = 64
    static let responseCacheBytes = 8 << 20
    /// A larger answer is made for each client, who may have to wait for room then (`ClientPresence.hasRoom`).
    static let cachedResponseBytes = 1 << 20
}
