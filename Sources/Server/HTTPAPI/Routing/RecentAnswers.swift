import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Synchronization

/// Answers that may be given again to those who allow it by `max_age`, so that twenty equal pages cost as much as one.
///
/// An answer is as old as the moment at which its making began. So one that is under way is shared like one that is there.
/// Only a 200 is shared: after anything else, each who waited for it asks for himself. Each address of a node has its own.
final class RecentAnswers: Sendable {
    struct Key: Hashable, Sendable {
        /// The digest of the caller's token; nil: he has none.
        let token: [UInt8]?
        /// Path and query, without `max_age`.
        let target: String
    }

    struct Answer: Sendable {
        var response: Response
        /// How long its making took.
        var work: Duration
        /// How long before the request that began.
        var age = Duration.zero
    }

    private typealias Waiter = CheckedContinuation<Answer?, Never>

    private struct Entry {
        let key: Key
        let number: UInt64
        let began: ContinuousClock.Instant
        /// Nil: it is under way.
        var answer: Answer?

        var bytes: Int { key.target.utf8.count + (answer?.response.body.count ?? 0) }
    }

    private struct State {
        /// The oldest first.
        var entries: [Entry] = []
        /// By the numbers of answers that are under way, also of those that have lost their entry.
        var waiters: [UInt64: [Waiter]] = [:]  // Bound: connections.
        var lastNumber: UInt64 = 0

        mutating func trim(at now: ContinuousClock.Instant) {
            entries.removeAll { now - $0.began > .seconds(APILimits.maxAgeSeconds) }
            while entries.count > APILimits.recentAnswers
                || entries.reduce(0, { $0 + $1.bytes }) > APILimits.recentBytes
            {
                entries.removeFirst()
            }
        }
    }

    private enum Source {
        case known(Entry)
        case own(number: UInt64)
    }

    private let state = Mutex(State())

    /// - Parameter now: when the request came.
    func answer(
        for key: Key, maxAge: Duration, at now: ContinuousClock.Instant = .now, _ make: () async throws -> Answer
    ) async throws -> Answer {
        switch source(of: key, maxAge: maxAge, at: now) {
        case .known(let entry):
            guard var answer = await outcome(of: entry) else { return try await make() }
            answer.age = max(.zero, now - entry.began)
            return answer
        case .own(let number):
            var shared: Answer?
            defer { finish(number, with: shared, at: now) }
            let answer = try await make()
            if answer.response.status == .ok, answer.response.body.count <= APILimits.recentAnswerBytes {
                shared = answer
            }
            return answer
        }
    }

    /// Requests that wait for the answer of another one.
    var waiting: Int { state.withLock { $0.waiters.values.reduce(0) { $0 + $1.count } } }

    private func source(of key: Key, maxAge: Duration, at now: ContinuousClock.Instant) -> Source {
        state.withLock { state in
            if let index = state.entries.firstIndex(where: { $0.key == key }) {
                if now - state.entries[index].began < maxAge { return .known(state.entries[index]) }
                state.entries.remove(at: index)
            }
            state.lastNumber += 1
            state.entries.append(Entry(key: key, number: state.lastNumber, began: now))
            state.waiters[state.lastNumber] = []
            state.trim(at: now)
            return .own(number: state.lastNumber)
        }
    }

    /// Nil: there is none to share.
    private func outcome(of entry: Entry) async -> Answer? {
        if let answer = entry.answer { return answer }
        return await withCheckedContinuation { (waiter: Waiter) in
            state.withLock { state in
                // It may have been finished since the entry was read.
                if state.waiters[entry.number]?.append(waiter) == nil {
                    waiter.resume(returning: state.entries.first { $0.number == entry.number }?.answer)
                }
            }
        }
    }

    private func finish(_ number: UInt64, with answer: Answer?, at now: ContinuousClock.Instant) {
        let waiters = state.withLock { state in
            if let index = state.entries.firstIndex(where: { $0.number == number }) {
                if answer == nil { state.entries.remove(at: index) } else { state.entries[index].answer = answer }
                state.trim(at: now)
            }
            return state.waiters.removeValue(forKey: number) ?? []
        }
        for waiter in waiters { waiter.resume(returning: answer) }
    }
}

extension APILimits {
    static let maxAgeSeconds = 60
    /// Answers that one address keeps, and their bytes together.
    static let recentAnswers = 64
    static let recentBytes = 8 << 20
    /// A larger answer is made for each client, who may have to wait for room then (`ClientPresence.hasRoom`).
    static let recentAnswerBytes = 1 << 20
}
