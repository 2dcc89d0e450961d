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
final class BegunPage: @unchecked Sendable {
    static let file = "begun"
    private static let refusedWords = 8..<72
    /// Twice the slots that a node may have.
    private static let taskWords = 72..<72 + 2 * Limits.slots.upperBound
    private static let bytes = taskWords.upperBound * MemoryLayout<UInt64>.size

    /// Tasks that had begun when the last process ended, and had not ended themselves.
    let left: [UInt64]
    /// Messages that have ended a process of this node by a fault.
    let refused: Set<UInt64>
    /// Never closed, because the fault handler may use it at any time.
    private let descriptor: Int32
    /// Words 0 to 2.
    private let header: UnsafeMutablePointer<Atomic<UInt64>>
    private let writer = DispatchQueue(label: "apus.begun")
    private var freeWords = Array(taskWords)

    init(in folder: String) throws(SystemError) {
        let descriptor = try DurableFile.open(folder + "/" + Self.file, O_RDWR | O_CREAT | O_CLOEXEC)
        var old = [UInt64](repeating: 0, count: Self.taskWords.upperBound)
        _ = old.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, $0.count, 0) }
        left = Array(Set(old[Self.taskWords]).subtracting([0]))
        let culprit = old[0] != 0 && old[0] == old[1] ? [old[2]] : []
        let refused = Set((culprit + old[Self.refusedWords]).filter { $0 != 0 }.prefix(Self.refusedWords.count))
        self.refused = refused
        var new = [UInt64](repeating: 0, count: old.count)
        new.replaceSubrange(Self.refusedWords.prefix(refused.count), with: refused)
        // Written, and not only made long: the pages have their place on the disk from now on.
        guard new.withUnsafeBytes({ pwrite(descriptor, $0.baseAddress, $0.count, 0) }) == Self.bytes else {
            let code = errno == 0 ? ENOSPC : errno
            close(descriptor)
            throw SystemError(operation: "write \(folder)/\(Self.file)", code: code)
        }
        self.descriptor = descriptor
        header = .allocate(capacity: FaultWitness.wordCount)
        for index in 0..<FaultWitness.wordCount { (header + index).initialize(to: Atomic(0)) }
        FaultWitness.watch(UnsafeMutableRawPointer(header).assumingMemoryBound(to: UInt64.self), file: descriptor)
    }

    /// Returns once the digest is in the file.
    ///
    /// - Returns: the place to `end`; nil: all are taken.
    func begin(_ digest: UInt64) async -> Int? {
        await withCheckedContinuation { continuation in
            writer.async { [self] in
                let place = freeWords.popLast()
                if let place { write(digest, at: place) }
                continuation.resume(returning: place)
            }
        }
    }

    func end(_ place: Int) {
        writer.async { [self] in
            write(0, at: place)
            freeWords.append(place)
        }
    }

    /// On the loop; 0: it is done.
    func take(message digest: UInt64) {
        if header[1].load(ordering: .relaxed) == 0 { header[1].store(UInt64(pthread_self()), ordering: .relaxed) }
        header[2].store(digest, ordering: .relaxed)
    }

    private func write(_ digest: UInt64, at place: Int) {
        // Dropped: the journal reports a failing disk, and the task's owner still counts its interruptions.
        _ = withUnsafeBytes(of: digest) { pwrite(descriptor, $0.baseAddress, $0.count, place * $0.count) }
    }
}
