package import ApusService
import Foundation
import Glibc
import Synchronization

/// The standard error of a node, which never waits for who reads it.
///
/// A log driver that stands still leaves a pipe full, and a write that waits for it would stop the whole node. What cannot be
/// written at once goes into a queue, which a thread of its own empties; beyond `capacity` lines are dropped, and counted.
package final class StandardError: Sendable {
    package static let shared = StandardError(descriptor: STDERR_FILENO)
    package static func write(_ line: String) { shared.write(line) }

    private struct State {
        var queue: [UInt8] = []  // Bound: `capacity`.
        /// Since the queue was last full.
        var dropped = 0
        var isDraining = false
    }

    private let descriptor: Int32
    private let capacity: Int
    private let state = Mutex(State())
    /// Of this process, for good.
    private let totalDropped = Atomic<UInt64>(0)

    init(descriptor: Int32, capacity: Int = 1 << 20) {
        self.descriptor = descriptor
        self.capacity = capacity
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

    /// What did not fit. Another process may fill the pipe between the look and the write: that would wait for a moment, so
    /// only as much is written as a pipe that has room takes at once.
    private func writeWithoutBlocking(_ bytes: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        var rest = bytes
        while !rest.isEmpty, isWritable(within: 0) {
            guard let count = writeSome(rest.prefix(Int(PIPE_BUF))) else { return [] }
            rest = rest.dropFirst(count)
        }
        return rest
    }

    /// - Parameter limit: in milliseconds; -1: none.
    private func isWritable(within timeoutMilliseconds: Int32) -> Bool {
        var poll = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        // An error, or nobody at the other end: the write tells, and does not wait.
        return Glibc.poll(&poll, 1, timeoutMilliseconds) > 0
    }

    /// Nil: nobody reads any more.
    private func writeSome(_ bytes: ArraySlice<UInt8>) -> Int? {
        let count = bytes.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress, $0.count) }
        return count > 0 ? count : count < 0 && (errno == EINTR || errno == EAGAIN) ? 0 : nil
    }

    private func startDrainThread() {
        let thread = Thread { [self] in
            while let part = nextChunk() {
                _ = isWritable(within: -1)
                let count = writeSome(part[...])
                state.withLock { $0.queue.removeFirst(min(count ?? $0.queue.count, $0.queue.count)) }
            }
        }
        thread.start()
    }

    /// Nil: all is written.
    private func nextChunk() -> [UInt8]? {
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

    /// Gives who reads it some time for what is left: the last lines tell why a process ends.
    package func flush() {
        let end = ContinuousClock.now + .seconds(1)
        while state.withLock({ $0.isDraining }), ContinuousClock.now < end { usleep(1000) }
    }
}

/// Writes all of it, without a buffer. Nothing happens if nobody reads any more.
func writeAll(_ bytes: [UInt8], to descriptor: Int32) {
    var rest = bytes[...]
    while !rest.isEmpty {
        let count = rest.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
        if count < 0, errno == EINTR { continue }
        guard count > 0 else { return }
        rest = rest.dropFirst(count)
    }
}
