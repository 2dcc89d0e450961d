import ApusCLibuv
import Glibc

/// Performs durable writes through io_uring, one at a time.
///
/// A kernel worker performs each write, so a stalled disk never blocks the loop. A write and its sync take one system
/// call.
package final class WriteRing {
    /// The `O_DIRECT` flag, with which files written through the ring are opened.
    package static let directFlag = apus_direct

    private let loop: EventLoop
    private var ring = apus_ring()
    /// Watches the ring for completions. Nil once the ring is closed.
    private var watcher: SocketWatcher?
    private var completion: ((Int) -> Void)?

    /// Opens a ring, which stays open until the loop shuts down. Returns nil if io_uring is unavailable, as in many
    /// containers.
    package init?(on loop: EventLoop) {
        self.loop = loop
        guard apus_ring_open(&ring) else { return nil }
        // Dropped: the error from creating the watcher, because the caller then falls back to ordinary writes.
        watcher = try? SocketWatcher(on: loop, descriptor: ring.descriptor) { [self] _ in deliverWriteCompletion() }
        guard let watcher else {
            apus_ring_close(&ring)
            return nil
        }
        watcher.watch(.readable)
        loop.addShutdownHook { [self] in closeIfShuttingDown() }
    }

    /// Starts a durable write.
    ///
    /// - Parameters:
    ///   - bytes: The data, which must stay valid and unchanged until `completion` is called.
    ///   - completion: Receives the number of bytes written, or a negated errno.
    /// - Returns: False if the write was not started, in which case `completion` is never called.
    package func tryStartWrite(
        _ bytes: UnsafeRawBufferPointer, to descriptor: Int32, at offset: Int, completion: @escaping (Int) -> Void
    ) -> Bool {
        guard !loop.isShuttingDown, self.completion == nil,
            apus_ring_write(&ring, descriptor, bytes.baseAddress, UInt32(bytes.count), UInt64(offset))
        else { return false }
        self.completion = completion
        return true
    }

    private func deliverWriteCompletion() {
        var result: Int32 = 0
        guard apus_ring_take(&ring, &result), let completion = completion.take() else { return }
        completion(Int(result))
        closeIfShuttingDown()
    }

    /// Closes the ring during shutdown, once no write is in flight. A pending write keeps the loop alive, because the
    /// kernel is still reading its buffer.
    private func closeIfShuttingDown() {
        guard loop.isShuttingDown, completion == nil, let watcher = watcher.take() else { return }
        watcher.close()
        apus_ring_close(&ring)
    }
}
