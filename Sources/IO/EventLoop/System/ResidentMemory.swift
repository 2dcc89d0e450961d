import ApusCLibuv
public import Dispatch
import Synchronization

/// Measures the resident memory of a process that has a memory limit, and keeps the allocator from retaining freed
/// memory near that limit.
public final class ResidentMemory: Sendable {
    private let queue: DispatchQueue
    /// The earliest time for the next trim, in nanoseconds of uptime.
    private let nextTrim = Atomic<UInt64>(0)

    /// - Parameter queue: The queue on which memory is trimmed. Must not run latency-sensitive work.
    public init(trimmingOn queue: DispatchQueue) {
        self.queue = queue
        // By default, glibc raises both thresholds after large requests, and then retains up to 64 MiB per thread.
        mallopt(M_MMAP_THRESHOLD, 2 << 20)
        mallopt(M_TRIM_THRESHOLD, 8 << 20)
    }

    /// The resident memory in bytes, or nil if it cannot be read.
    public static var bytes: Int? {
        // Dropped: the error, because the estimated size of the ledgers still limits the node.
        guard let file = try? DurableFile.openDescriptor(at: "/proc/self/statm", flags: O_RDONLY | O_CLOEXEC) else {
            return nil
        }
        defer { close(file) }
        let text = [UInt8](unsafeUninitializedCapacity: 128) { $1 = max(0, read(file, $0.baseAddress, 128)) }
        let pages = text.split(separator: UInt8(ascii: " ")).dropFirst().first
        return pages.flatMap { Int(String(decoding: $0, as: UTF8.self)) }.map { $0 * sysconf(Int32(_SC_PAGESIZE)) }
    }

    /// Returns `bytes`. Above `threshold`, also starts to return freed memory to the operating system.
    public func measure(trimmingAbove threshold: Int) -> Int? {
        let (bytes, start) = (Self.bytes, DispatchTime.now().uptimeNanoseconds)
        guard bytes ?? 0 > threshold, start >= nextTrim.load(ordering: .relaxed) else { return bytes }
        nextTrim.store(.max, ordering: .relaxed)
        queue.async { [self] in
            malloc_trim(0)
            // Trimming blocks allocations, so it may take at most a tenth of the time.
            let elapsed = DispatchTime.now().uptimeNanoseconds - start
            nextTrim.store(start + max(10 * elapsed, 100_000_000), ordering: .relaxed)
        }
        return bytes
    }
}
