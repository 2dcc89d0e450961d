import ApusPeers
import ApusPrimitives
import Logging
import Synchronization

/// Errors after which a node goes on as if nothing had happened. Each is counted, the first one of a place is logged, and then one line
/// a minute. No code of a node drops an error by another way: `scripts/format --check` looks for it.
final class IgnoredErrors: Sendable {
    /// What was tried: the label of `apus_ignored_errors_total`.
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
        /// Since that line.
        var unlogged = 0
        /// What a person should know of the last one; when it came, and the first one of those that came since without a pause.
        var last: (text: String, at: Instant, since: Instant)?
    }

    private let logger: Logger
    private let entries = Mutex<[Source: Entry]>([:])  // Bound: places.

    init(logger: Logger) { self.logger = logger }

    /// - Parameters:
    ///   - reason: the error.
    ///   - effect: what is missing now, and until when.
    ///   - isComplaint: `status` tells of it if it goes on. Not if it does so by other words.
    func record(_ reason: String, at source: Source, _ effect: String, raisesWarning: Bool, now: Instant) {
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

    /// As the metrics tell them.
    var counts: [(String, Double)] {
        entries.withLock { entries in Source.allCases.map { ($0.rawValue, Double(entries[$0]?.count ?? 0)) } }
    }

    /// Of what has not ended by itself: nodes that come and go meet errors for a moment.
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
    /// Goes on after an error: see `IgnoredErrors`.
    func ignore(_ reason: String, at source: IgnoredErrors.Source, _ effect: String, raisesWarning: Bool = true) {
        ignored.record(reason, at: source, effect, raisesWarning: raisesWarning, now: now)
    }

    /// The value; nil: there is none, and it was told why.
    ///
    /// That another node does not answer is no complaint: membership and links tell of it.
    func valueOrLog<Value, Failure>(
        _ result: Result<Value, Failure>, at source: IgnoredErrors.Source, _ effect: String
    ) -> Value? {
        switch result {
        case .success(let value): return value
        case .failure(let error):
            switch error as? PeerError {
            case nil: ignore("\(error)", at: source, effect)
            case .refused(let remoteError)?: ignore(remoteError.reason, at: source, effect)
            // This node is stopping.
            case .shutDown?: break
            case let error?: ignore(error.explanation, at: source, effect, raisesWarning: false)
            }
            return nil
        }
    }
}

extension Limits {
    /// Between two lines of the log about errors of one place; and how long `status` tells of one.
    fileprivate static let ignoredErrorLogInterval = Duration.seconds(60)
    /// An error that goes on for so long is told of by `status`.
    fileprivate static let ignoredErrorWarningDelay = Duration.seconds(10)
}
