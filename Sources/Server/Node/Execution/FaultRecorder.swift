import Glibc

/// Records the thread on which a fault kills this process, so that a message is not blamed if the node was killed
/// externally while handling it.
enum FaultRecorder {
    static let wordCount = 3
    /// Set before any handler is installed. A signal handler may only read this and make async-signal-safe calls.
    private nonisolated(unsafe) static var record: (words: UnsafeMutablePointer<UInt64>, file: Int32)?

    /// Installs handlers for fault signals. After a fault, the first word receives the faulting thread, and all words
    /// are written to the start of the file. Both arguments must stay valid for the life of the process.
    static func installSignalHandlers(_ words: UnsafeMutablePointer<UInt64>, file: Int32) {
        record = (words, file)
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
                // The signal is delivered when this handler returns, and then terminates the process as usual.
                raise(number)
            }
            action.sa_flags = Int32(bitPattern: UInt32(SA_RESETHAND))
            sigaction(number, &action, nil)
        }
    }
}
