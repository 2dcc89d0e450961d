import ApusCLibuv
import Glibc

/// Durable writes through io_uring, one at a time.
///
/// A kernel worker performs each write, so a stalled disk never blocks the loop. A write and its sync take one system call.
///
/// `@unchecked`: only touched on the loop.
package final class WriteRing: @unchecked Sendable {
    /// `O_DIRECT`, which files for this are opened with.
    package static let directFlag = apus_direct

    private let loop: EventLoop
    private var ring = apus_ring()
    /// Nil: the ring is closed.
    private var watcher: SocketWatcher?
    private var completion: ((Int) -> Void)?

    /// Nil: the system refuses one, as many containers do. It stays open until the loop shuts down.
    package init?(on loop: EventLoop) {
        self.loop = loop
        guard apus_ring_open(&ring) else { return nil }
        // Dropped: who gets no ring writes without one.
        watcher = try? SocketWatcher(on: loop, descriptor: ring.descriptor) { [self] _ in handleCompletion() }
        guard let watcher else {
            apus_ring_close(&ring)
            return nil
        }
        watcher.watch(.readable)
        loop.addShutdownHook { [self] in closeIfShuttingDown() }
    }

    /// - Parameters:
    ///   - bytes: have to stay as they are until the completion.
    ///   - completion: gets how many were written, or an errno below zero.
    /// - Returns: false if the write has not begun: no completion comes then.
    package func write(
        _ bytes: UnsafeRawBufferPointer, to descriptor: Int32, at offset: Int, completion: @escaping (Int) -> Void
    ) -> Bool {
        guard !loop.isShuttingDown, self.completion == nil,
            apus_ring_write(&ring, descriptor, bytes.baseAddress, UInt32(bytes.count), UInt64(offset))
        else { return false }
        self.completion = completion
        return true
    }

    private func handleCompletion() {
        var result: Int32 = 0
        guard apus_ring_take(&ring, &result), let completion = completion.take() else { return }
        completion(Int(result))
        closeIfShuttingDown()
    }

    /// A write that is under way keeps the loop alive: the kernel still reads its bytes.
    private func closeIfShuttingDown() {
        guard loop.isShuttingDown, completion == nil, let watcher = watcher.take() else { return }
        watcher.close()
        apus_ring_close(&ring)
    }
}
