import ApusPrimitives
import Synchronization

/// A thread-safe copy of the period during which this node may start tasks. A thread checks it right before calling a
/// handler, because the permission may have expired while the process was paused (rule R4).
final class PermitWindow: Sendable {
    /// A value that an attempt receives when it is handed to a thread, and must present before it starts. All existing
    /// passes become invalid when the node rejoins the cluster under a new generation number.
    struct Pass: Equatable, Sendable {
        fileprivate var number: UInt64 = 0
    }

    private let state = Mutex<(openUntil: Instant?, pass: Pass)>((nil, Pass()))

    var pass: Pass { state.withLock { $0.pass } }

    /// Allows task starts until `expiry`, or forbids them if `expiry` is nil.
    func open(until expiry: Instant?) { state.withLock { $0.openUntil = expiry } }

    /// Prevents attempts that were already handed to threads from starting. Called when the node rejoins the cluster
    /// under a new generation, because other nodes then own its tasks.
    func invalidatePasses() { state.withLock { $0.pass.number += 1 } }

    /// Returns whether an attempt with this pass may start.
    ///
    /// - Parameter now: The current time on the clock that was used to open the window.
    func isOpen(for pass: Pass, at now: Instant) -> Bool {
        state.withLock { $0.pass == pass && $0.openUntil.map { now < $0 } ?? false }
    }
}
