package import ApusService
import Foundation
import Glibc
import Synchronization

/// A non-blocking writer for a node's standard error.
///
/// A stalled log driver leaves the pipe full, and a blocking write would stop the whole node. Bytes that cannot be
/// written immediately go into a queue, which a background thread drains. Lines that would exceed `capacity` are
/// dropped and counted.
package final class StandardError: Sendable {
    package static let shared = StandardError(descriptor: STDERR_FILENO)
    package static func write(_ line: String) { shared.write(line) }

    private struct State {
        var queue: [UInt8] = []  // Bound: at most `capacity` bytes.
        /// Lines dropped since the last warning about dropped lines.
        var dropped = 0
        var isDraining = false
    }

    private let descriptor: Int32
    private let capacity = 1 << 20
    private let state = Mutex(State())
    /// Lines dropped since the process started.
    private let totalDropped = Atomic<UInt64>(0)

    init(descriptor: Int32) {
        self.descriptor = descriptor
    }

    package var loss: DroppedLogLines {
        DroppedLogLines(lines: totalDropped.load(ordering: .relaxed), isOngoing: state.withLock { $0.dropped > 0 })
    }

    func write(_ line: String) {
        let needsDrainThread = state.withLock { state in
            var rest = Array(line.utf8)[...]
            if state.queue.isEmpty, !state.isDraining { rest = writeWithoutBlocking(rest) }
            guard !rest.isEmpty else { return false }
            guard state.queue.count + rest.count <= capacity else {
                state.dropped += 1
                totalDropped.add(1, ordering: .relaxed)
                return false
            }
            state.queue += rest
            defer { state.isDraining = true }
            return !state.isDraining
        }
        if needsDrainThread { startDrainThread() }
    }

    /// Writes as much as possible without blocking, and returns the remaining bytes.
    ///
    /// Each write is at most `PIPE_BUF` bytes, which a writable pipe accepts at once. The write can block briefly only
    /// if another process fills the pipe after the poll.
    private func writeWithoutBlocking(_ bytes: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        var rest = bytes
        while !rest.isEmpty, waitUntilWritable(timeoutMilliseconds: 0) {
            guard let count = writeOnce(rest.prefix(Int(PIPE_BUF))) else { return [] }
            rest = rest.dropFirst(count)
        }
        return rest
    }

    /// Waits until the descriptor is writable, and returns false on timeout. A timeout of -1 waits forever.
    private func waitUntilWritable(timeoutMilliseconds: Int32) -> Bool {
        var poll = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        // An error or a closed reader also counts as writable, because the write then fails without blocking.
        return Glibc.poll(&poll, 1, timeoutMilliseconds) > 0
    }

    /// Performs one write, and returns the number of bytes written. Returns nil if the reader has gone.
    private func writeOnce(_ bytes: ArraySlice<UInt8>) -> Int? {
        let count = bytes.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress, $0.count) }
        return count > 0 ? count : count < 0 && (errno == EINTR || errno == EAGAIN) ? 0 : nil
    }

    private func startDrainThread() {
        let thread = Thread { [self] in
            while let part = nextQueuedChunk() {
                _ = waitUntilWritable(timeoutMilliseconds: -1)
                let count = writeOnce(part[...])
                state.withLock { $0.queue.removeFirst(min(count ?? $0.queue.count, $0.queue.count)) }
            }
        }
        thread.start()
    }

    /// Returns the next bytes to write, or nil if the queue is empty.
    private func nextQueuedChunk() -> [UInt8]? {
        state.withLock { state in
            if state.queue.isEmpty, state.dropped > 0 {
                state.queue = Array(
                    "Warning: dropped \(pluralize(state.dropped, "log line")) because the log was not read fast enough\n"
                        .utf8)
                state.dropped = 0
            }
            state.isDraining = !state.queue.isEmpty
            return state.isDraining ? Array(state.queue.prefix(Int(PIPE_BUF))) : nil
        }
    }

    /// Waits up to one second for queued lines to be written, because the last lines explain why the process exits.
    package func flush() {
        let end = ContinuousClock.now + .seconds(1)
        while state.withLock({ $0.isDraining }), ContinuousClock.now < end { usleep(1000) }
    }
}

/// Writes all bytes without buffering. Stops silently if the reader has gone.
func writeAll(_ bytes: [UInt8], to descriptor: Int32) {
    var rest = bytes[...]
    while !rest.isEmpty {
        let count = rest.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
        if count < 0, errno == EINTR { continue }
        guard count > 0 else { return }
        rest = rest.dropFirst(count)
    }
}
