import ApusPrimitives
import Synchronization

/// A thread-safe copy of the permit's validity. A thread checks it right before calling a handler, in case the process
/// was paused (rule R4).
final class PermitWindow: Sendable {
    /// Identifies the node generation under which an attempt was handed to a thread.
    struct Pass: Equatable, Sendable {
        fileprivate var number: UInt64 = 0
    }

    private let state = Mutex<(openUntil: Instant?, pass: Pass)>((nil, Pass()))

    var pass: Pass { state.withLock { $0.pass } }

    /// Opens the window until `end`, or closes it if `end` is nil.
    func open(until end: Instant?) { state.withLock { $0.openUntil = end } }

    /// Prevents attempts that were already handed to threads from starting. Called when the process continues under a
    /// new generation, because its tasks then have other owners.
    func invalidatePasses() { state.withLock { $0.pass.number += 1 } }

    /// Returns whether an attempt with this pass may start.
    ///
    /// - Parameter now: The current time on the clock that was used to open the window.
    func isOpen(for pass: Pass, at now: Instant) -> Bool {
        state.withLock { $0.pass == pass && $0.openUntil.map { now < $0 } ?? false }
    }
}
