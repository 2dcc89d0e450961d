import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Synchronization

// Task types that a client has declared in its code. The cluster accepts tasks of these types before any worker has
// served them.

/// Rate-limits the lookups of unknown task types on other nodes, so that a client that repeatedly submits a misspelled
/// type cannot overload the cluster.
final class TypeLookupLimiter: Sendable {
    private let recent = Mutex<(since: Instant, count: Int)>((Instant(nanoseconds: .min), 0))

    /// Counts a lookup, and returns false if this second's limit is exceeded.
    func tryAcquire(at now: Instant) -> Bool {
        recent.withLock { recent in
            if now - recent.since > .seconds(1) { recent = (now, 0) }
            recent.count += 1
            return recent.count <= Limits.typeLookupsPerSecond
        }
    }
}

extension Limits {
    /// How long a declared type with waiting tasks may lack a worker before a warning is raised.
    static let firstWorkerGracePeriod = Duration.seconds(300)
    static let typesPerWarning = 10
    fileprivate static let typeLookupsPerSecond = 20
    /// The time after which all nodes are assumed to know a new task type.
    static let newTypeAge = Duration.seconds(10)
}
