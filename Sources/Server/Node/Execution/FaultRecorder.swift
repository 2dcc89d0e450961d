import Glibc

/// Writes down on which thread a fault ends this process. So a message that was taken when somebody killed the node is not blamed.
enum FaultRecorder {
    static let wordCount = 3
    /// Set before any handler is installed. A signal handler may only read this and make async-signal-safe calls.
    private nonisolated(unsafe) static var record: (words: UnsafeMutablePointer<UInt64>, file: Int32)?

    /// After a fault, the first word receives the faulting thread, and all words are written to the start of the file.
    /// Both arguments must stay valid for the life of the process.
    static func installSignalHandlers(_ words: UnsafeMutablePointer<UInt64>, file: Int32) {
        record = (words, file)
        for number in [SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV] {
            var present = sigaction()
            // Who has a handler of its own, for traces of the stack, say, keeps it.
            guard sigaction(number, nil, &present) == 0, present.__sigaction_handler.sa_handler == nil else { continue }
            var action = sigaction()
            action.__sigaction_handler.sa_handler = { number in
                if let (words, file) = FaultRecorder.record {
                    words.pointee = UInt64(pthread_self())
                    pwrite(file, words, FaultRecorder.wordCount * MemoryLayout<UInt64>.size, 0)
                }
                // Waits until this returns, and ends the process then, as it would have done.
                raise(number)
            }
            action.sa_flags = Int32(bitPattern: UInt32(SA_RESETHAND))
            sigaction(number, &action, nil)
        }
    }
}
