import ApusEventLoop
import ApusPrimitives
import Dispatch
import Glibc
import Synchronization

/// Stores digests of the work in progress in the file `begun` of the data directory, for the next process to read. The
/// page cache preserves them however the process exits, so the file is never synced.
///
/// | 64-bit words | Contents | Written by |
/// | --- | --- | --- |
/// | 0 | the thread on which a fault occurred, or 0 if there was no fault | `FaultRecorder` |
/// | 1, 2 | the event loop's thread, and the message that it was handling | `FaultRecorder` |
/// | 8 to 71 | messages that crashed earlier processes | `init` |
/// | the rest | running tasks, in any order | `recordTaskStart` and `recordTaskEnd` |
///
/// Even a write to the page cache can block while the disk stalls, and so can a store to a shared mapping of the file.
/// Tasks are therefore written from a dedicated queue, and the current message stays in memory until a fault occurs.
final class InFlightFile: Sendable {
    static let file = "begun"
    private static let crashingMessageWords = 8..<72
    /// The indices of the file's 64-bit words that hold the digests of running tasks. There are twice as many words as
    /// the maximum number of slots.
    private static let taskWords = 72..<72 + 2 * Limits.slots.upperBound
    private static let bytes = taskWords.upperBound * MemoryLayout<UInt64>.size

    /// The digests of the tasks that were running when the previous process exited.
    let interruptedTasks: [UInt64]
    /// The digests of the messages that have crashed a process of this node.
    let crashingMessages: Set<UInt64>
    let faults: FaultRecorder
    /// The file's descriptor. It is never closed, because a fatal signal handler may use it at any time.
    private let descriptor: Int32
    private let writer = DispatchQueue(label: "apus.begun")
    private let freeWords = Mutex(Array(taskWords))

    init(in directory: String) throws(SystemError) {
        let descriptor = try DurableFile.openDescriptor(
            at: directory + "/" + Self.file, flags: O_RDWR | O_CREAT | O_CLOEXEC)
        var old = [UInt64](repeating: 0, count: Self.taskWords.upperBound)
        _ = old.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, $0.count, 0) }
        interruptedTasks = Array(Set(old[Self.taskWords]).subtracting([0]))
        let culprit = old[0] != 0 && old[0] == old[1] ? [old[2]] : []
        let crashingMessages = Set(
            (culprit + old[Self.crashingMessageWords]).filter { $0 != 0 }.prefix(Self.crashingMessageWords.count))
        self.crashingMessages = crashingMessages
        var new = [UInt64](repeating: 0, count: old.count)
        new.replaceSubrange(Self.crashingMessageWords.prefix(crashingMessages.count), with: crashingMessages)
        // Write the whole file instead of only extending it, so that its disk blocks are allocated now.
        guard new.withUnsafeBytes({ pwrite(descriptor, $0.baseAddress, $0.count, 0) }) == Self.bytes else {
            let code = errno == 0 ? ENOSPC : errno
            close(descriptor)
            throw SystemError(operation: "write \(directory)/\(Self.file)", code: code)
        }
        self.descriptor = descriptor
        faults = FaultRecorder(writingTo: descriptor)
        faults.installSignalHandlers()
    }

    /// Records a running task, and returns once its digest is in the file.
    ///
    /// - Returns: The index to pass to `recordTaskEnd`, or nil if the file is full.
    func recordTaskStart(digest: UInt64) async -> Int? {
        await withCheckedContinuation { continuation in
            writer.async { [self] in
                let index = freeWords.withLock { $0.popLast() }
                if let index { writeDigest(digest, atWordIndex: index) }
                continuation.resume(returning: index)
            }
        }
    }

    func recordTaskEnd(wordIndex index: Int) {
        writer.async { [self] in
            writeDigest(0, atWordIndex: index)
            freeWords.withLock { $0.append(index) }
        }
    }

    private func writeDigest(_ digest: UInt64, atWordIndex index: Int) {
        // Dropped: the write error. The journal reports disk failures, and task owners also track crashed attempts.
        _ = withUnsafeBytes(of: digest) { pwrite(descriptor, $0.baseAddress, $0.count, index * $0.count) }
    }
}
