import Glibc
import Synchronization

/// Records which thread caused a fatal signal such as `SIGSEGV`. The next process can then distinguish a crash caused
/// by a peer's message from an external kill that happened while the message was being handled.
final class FaultRecorder: Sendable {
    /// The recorder that the signal handlers use. It is never released, because a handler may run at any time.
    private static let installed = Atomic<Unmanaged<FaultRecorder>?>(nil)

    private let descriptor: Int32
    private let loopThread = Atomic<UInt64>(0)
    private let currentMessage = Atomic<UInt64>(0)

    /// - Parameter descriptor: The descriptor of the `InFlightFile`. It must stay open for the life of the process.
    init(writingTo descriptor: Int32) { self.descriptor = descriptor }

    /// Records the digest of the message that the event loop is handling. Pass 0 when handling has finished. Must be
    /// called on the event loop.
    func setCurrentMessage(digest: UInt64) {
        if loopThread.load(ordering: .relaxed) == 0 { loopThread.store(UInt64(pthread_self()), ordering: .relaxed) }
        currentMessage.store(digest, ordering: .relaxed)
    }

    /// Writes the first three words of the file. Runs in a signal handler, so it must be async-signal-safe.
    private func recordFault() {
        var words = (
            UInt64(pthread_self()), loopThread.load(ordering: .relaxed), currentMessage.load(ordering: .relaxed)
        )
        pwrite(descriptor, &words, 3 * MemoryLayout<UInt64>.size, 0)
    }

    func installSignalHandlers() {
        Self.installed.store(.passRetained(self), ordering: .releasing)
        for number in [SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV] {
            var present = sigaction()
            // Keep any existing handler, such as one that prints a backtrace.
            guard sigaction(number, nil, &present) == 0, present.__sigaction_handler.sa_handler == nil else { continue }
            var action = sigaction()
            action.__sigaction_handler.sa_handler = { number in
                FaultRecorder.installed.load(ordering: .acquiring)?.takeUnretainedValue().recordFault()
                // Raise the signal again. It is delivered when this handler returns, and then terminates the process as
                // usual.
                raise(number)
            }
            action.sa_flags = Int32(bitPattern: UInt32(SA_RESETHAND))
            sigaction(number, &action, nil)
        }
    }
}
