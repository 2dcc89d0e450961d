import ApusPrimitives
import Synchronization

/// Whether a handler may be called, for a thread that is about to call one (rule R4: right before the call).
final class PermitWindow: Sendable {
    /// Stands for the generation under which an attempt was handed to a thread.
    struct Pass: Equatable, Sendable {
        fileprivate var number: UInt64 = 0
    }

    private let state = Mutex<(openUntil: Instant?, pass: Pass)>((nil, Pass()))

    var pass: Pass { state.withLock { $0.pass } }

    /// Nil closes it.
    func open(until end: Instant?) { state.withLock { $0.openUntil = end } }

    /// What was handed over before never begins: the process goes on as another generation, and its tasks have other owners.
    func invalidatePasses() { state.withLock { $0.pass.number += 1 } }

    /// - Parameter now: of the clock by which it was opened.
    func isOpen(for pass: Pass, at now: Instant) -> Bool {
        state.withLock { $0.pass == pass && $0.openUntil.map { now < $0 } ?? false }
    }
}
