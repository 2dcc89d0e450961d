import ApusPrimitives
import Synchronization

/// Rate-limits the lookups of unknown task types on other nodes, so that a client that repeatedly submits a misspelled
/// type cannot overload the cluster.
final class TypeLookupLimiter: Sendable {
    private let recent = Mutex<(since: Instant, count: Int)>((Instant(nanoseconds: .min), 0))

    /// Counts a lookup, and returns false if this second's limit is exceeded.
    func tryAdmitLookup(at now: Instant) -> Bool {
        recent.withLock { recent in
            if now - recent.since > .seconds(1) { recent = (now, 0) }
            recent.count += 1
            return recent.count <= Limits.typeLookupsPerSecond
        }
    }
}

extension Limits {
    fileprivate static let typeLookupsPerSecond = 20
    /// The time after which all nodes are assumed to know a new task type.
    static let newTypeAge = Duration.seconds(10)
}
