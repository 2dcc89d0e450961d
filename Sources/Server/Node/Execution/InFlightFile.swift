import ApusEventLoop
import ApusPrimitives
import Dispatch
import Glibc
import Synchronization

/// Digests of the work in progress, in the file `begun` of the data directory. The page cache keeps them however the process ends,
/// so the file is never synced. The next process reads it.
///
/// | 64-bit words | content | written by |
/// | --- | --- | --- |
/// | 0 | the thread on which a fault ended the process; 0 if there was no fault | `FaultWitness` |
/// | 1, 2 | the loop's thread, and the message it was handling | `FaultWitness` |
/// | 8 to 71 | messages that crashed earlier processes | `init` |
/// | the rest | running tasks, in any order | `begin` and `end` |
///
/// Even a write to the page cache can block while the disk stalls, and so can a store to a shared mapping of the file. So tasks
/// are written from a dedicated queue, and the current message stays in memory until a fault occurs.
///
/// `@unchecked`: `freeWords` is only touched on `writer`, and `header` points to atomic numbers that are never freed.
final class InFlightFile: @unchecked Sendable {
    static let file = "begun"
    private static let crashingMessageWords = 8..<72
    /// Twice the slots that a node may have.
    private static let taskWords = 72..<72 + 2 * Limits.slots.upperBound
    private static let bytes = taskWords.upperBound * MemoryLayout<UInt64>.size

    /// Tasks that had begun when the last process ended, and had not ended themselves.
    let interruptedTasks: [UInt64]
    /// Messages that have ended a process of this node by a fault.
    let crashingMessages: Set<UInt64>
    /// Never closed, because the fault handler may use it at any time.
    private let descriptor: Int32
    /// Words 0 to 2.
    private let header: UnsafeMutablePointer<Atomic<UInt64>>
    private let writer = DispatchQueue(label: "apus.begun")
    private var freeWords = Array(taskWords)

    init(in directory: String) throws(SystemError) {
        let descriptor = try DurableFile.open(directory + "/" + Self.file, O_RDWR | O_CREAT | O_CLOEXEC)
        var old = [UInt64](repeating: 0, count: Self.taskWords.upperBound)
        _ = old.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, $0.count, 0) }
        interruptedTasks = Array(Set(old[Self.taskWords]).subtracting([0]))
        let culprit = old[0] != 0 && old[0] == old[1] ? [old[2]] : []
        let crashingMessages = Set(
            (culprit + old[Self.crashingMessageWords]).filter { $0 != 0 }.prefix(Self.crashingMessageWords.count))
        self.crashingMessages = crashingMessages
        var new = [UInt64](repeating: 0, count: old.count)
        new.replaceSubrange(Self.crashingMessageWords.prefix(crashingMessages.count), with: crashingMessages)
        // Written, and not only made long: the pages have their place on the disk from now on.
        guard new.withUnsafeBytes({ pwrite(descriptor, $0.baseAddress, $0.count, 0) }) == Self.bytes else {
            let code = errno == 0 ? ENOSPC : errno
            close(descriptor)
            throw SystemError(operation: "write \(directory)/\(Self.file)", code: code)
        }
        self.descriptor = descriptor
        header = .allocate(capacity: FaultRecorder.wordCount)
        for index in 0..<FaultRecorder.wordCount { (header + index).initialize(to: Atomic(0)) }
        FaultRecorder.installSignalHandlers(
            UnsafeMutableRawPointer(header).assumingMemoryBound(to: UInt64.self), file: descriptor)
    }

    /// Returns once the digest is in the file.
    ///
    /// - Returns: the place to `end`; nil: all are taken.
    func recordTaskStart(_ digest: UInt64) async -> Int? {
        await withCheckedContinuation { continuation in
            writer.async { [self] in
                let index = freeWords.popLast()
                if let index { write(digest, at: index) }
                continuation.resume(returning: index)
            }
        }
    }

    func recordTaskEnd(_ index: Int) {
        writer.async { [self] in
            write(0, at: index)
            freeWords.append(index)
        }
    }

    /// On the loop; 0: it is done.
    func setCurrentMessage(_ digest: UInt64) {
        if header[1].load(ordering: .relaxed) == 0 { header[1].store(UInt64(pthread_self()), ordering: .relaxed) }
        header[2].store(digest, ordering: .relaxed)
    }

    private func write(_ digest: UInt64, at index: Int) {
        // Dropped: the journal reports a failing disk, and the task's owner still counts its interruptions.
        _ = withUnsafeBytes(of: digest) { pwrite(descriptor, $0.baseAddress, $0.count, index * $0.count) }
    }
}
