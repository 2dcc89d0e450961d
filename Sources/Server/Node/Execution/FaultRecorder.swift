import Glibc

/// Records which thread caused a fatal signal such as `SIGSEGV`. The next process can then distinguish a crash caused
/// by a peer's message from an external kill that happened while the message was being handled.
enum FaultRecorder {
    static let wordCount = 3
    /// The buffer and the file descriptor that the signal handlers write to. Set before any handler is installed,
    /// because a handler may only read this value and make async-signal-safe calls.
    private nonisolated(unsafe) static var record: (words: UnsafeMutablePointer<UInt64>, file: Int32)?

    /// Installs handlers for fatal signals. A handler stores the ID of the faulting thread in the first word of the
    /// buffer, and writes the buffer to the start of the file. Both arguments must stay valid for the life of the
    /// process.
    static func installSignalHandlers(faultRecord words: UnsafeMutablePointer<UInt64>, fileDescriptor: Int32) {
        record = (words, fileDescriptor)
        for number in [SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV] {
            var present = sigaction()
            // Keep any existing handler, such as one that prints a backtrace.
            guard sigaction(number, nil, &present) == 0, present.__sigaction_handler.sa_handler == nil else { continue }
            var action = sigaction()
            action.__sigaction_handler.sa_handler = { number in
                if let (words, file) = FaultRecorder.record {
                    words.pointee = UInt64(pthread_self())
                    pwrite(file, words, FaultRecorder.wordCount * MemoryLayout<UInt64>.size, 0)
                }
                // Raise the signal again. It is delivered when this handler returns, and then terminates the process as
                // usual.
                raise(number)
            }
            action.sa_flags = Int32(bitPattern: UInt32(SA_RESETHAND))
            sigaction(number, &action, nil)
        }
    }
}
