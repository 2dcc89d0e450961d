import ApusPeers
import ApusPrimitives
import Logging
import Synchronization

/// Counts and logs non-fatal errors. The first error from each source is logged, followed by at most one line per
/// minute. Node code must not drop errors in any other way, which `scripts/format --check` enforces.
final class IgnoredErrors: Sendable {
    /// The component that failed. The raw value is the label of `apus_ignored_errors_total`.
    enum Source: String, CaseIterable {
        case clusterKey = "cluster_key"
        case datagram
        case disk
        case journalDates = "journal_dates"
        case keys
        case link
        case history = "past"
        case request = "question"
        case registry
        case replica
        case resultFile = "result_file"
    }

    private struct Entry {
        var count: UInt64 = 0
        var loggedAt: Instant?
        /// The number of errors since the last log line.
        var unlogged = 0
        /// The latest error that can raise a warning, or nil if there has been none. `text` is its message, `at` is its
        /// time, and `since` is the time at which the current series of such errors began.
        var last: (text: String, at: Instant, since: Instant)?
    }

    private let logger: Logger
    private let entries = Mutex<[Source: Entry]>([:])  // Bound: at most one entry per `Source`.

    init(logger: Logger) { self.logger = logger }

    /// Counts an error and logs it, subject to the rate limit.
    ///
    /// - Parameters:
    ///   - reason: The error text.
    ///   - effect: The consequence of the error, and how long it lasts.
    ///   - raisesWarning: Whether `apus status` shows the error if it persists. False if another warning covers the
    ///     problem.
    func recordError(_ reason: String, at source: Source, effect: String, raisesWarning: Bool, now: Instant) {
        let text = "\(reason); \(effect)"
        let unlogged = entries.withLock { entries -> Int? in
            var entry = entries[source] ?? Entry()
            defer { entries[source] = entry }
            entry.count += 1
            if raisesWarning {
                let streakStart = entry.last.flatMap { now - $0.at < Limits.ignoredErrorLogInterval ? $0.since : nil }
                entry.last = (text, now, streakStart ?? now)
            }
            if let loggedAt = entry.loggedAt, now - loggedAt < Limits.ignoredErrorLogInterval {
                entry.unlogged += 1
                return nil
            }
            defer { entry.unlogged = 0 }
            entry.loggedAt = now
            return entry.unlogged
        }
        guard let unlogged else { return }
        logger.warning(
            "non-fatal error",
            metadata: [
                "place": "\(source.rawValue)", "reason": "\(reason)", "effect": "\(effect)", "unlogged": "\(unlogged)",
            ])
    }

    /// The error count of each source, by metric label.
    var counts: [(String, Double)] {
        entries.withLock { entries in Source.allCases.map { ($0.rawValue, Double(entries[$0]?.count ?? 0)) } }
    }

    /// Returns warnings for persistent errors. Short bursts are omitted, because they are normal while nodes join and
    /// leave.
    func warnings(at now: Instant) -> [String] {
        entries.withLock { entries in
            Source.allCases.compactMap { source in
                guard let last = entries[source]?.last, now - last.at < Limits.ignoredErrorLogInterval,
                    last.at - last.since >= Limits.ignoredErrorWarningDelay
                else { return nil }
                return last.text
            }
        }
    }
}

extension NodeContext {
    /// Counts and logs a non-fatal error, subject to a rate limit. `effect` describes the error's consequence for the
    /// operator.
    func ignore(_ reason: String, at source: IgnoredErrors.Source, effect: String, raisesWarning: Bool = true) {
        ignored.recordError(reason, at: source, effect: effect, raisesWarning: raisesWarning, now: now)
    }

    /// Returns the value of `result`, or records the error as non-fatal and returns nil.
    ///
    /// An unresponsive peer raises no warning here, because the membership and link warnings already cover it.
    func valueOrLogError<Value, Failure>(
        _ result: Result<Value, Failure>, at source: IgnoredErrors.Source, effect: String
    ) -> Value? {
        switch result {
        case .success(let value): return value
        case .failure(let error):
            switch error as? PeerError {
            case nil: ignore("\(error)", at: source, effect: effect)
            case .refused(let remoteError)?:
                ignore(remoteError.reason, at: source, effect: effect, raisesWarning: remoteError != .unconfirmed)
            // Record nothing, because requests are expected to fail while this node is stopping.
            case .shutDown?: break
            case let error?: ignore(error.explanation, at: source, effect: effect, raisesWarning: false)
            }
            return nil
        }
    }
}

extension Limits {
    /// The minimum time between log lines for one error source. `apus status` also shows an error for this long after
    /// it last occurred.
    fileprivate static let ignoredErrorLogInterval = Duration.seconds(60)
    /// How long errors must persist before `apus status` shows them.
    fileprivate static let ignoredErrorWarningDelay = Duration.seconds(10)
}
