import ApusCLibuv
import Glibc

/// Reports when a socket owned by another library becomes readable or writable.
///
/// A socket error is reported as both events, so that the library encounters the error on its next read or write. The
/// watcher never closes the socket, and must be closed before the socket is. Must be used on the loop.
public final class SocketWatcher {
    public struct Interest: OptionSet, Sendable {
        public let rawValue: Int32

        public init(rawValue: Int32) { self.rawValue = rawValue }

        public static let readable = Interest(rawValue: 1)
        public static let writable = Interest(rawValue: 2)
    }

    private let loop: EventLoop
    private let readyHandler: (Interest) -> Void
    private var poll: UnsafeMutablePointer<uv_poll_t>?
    private var interest: Interest = []

    /// Creates a watcher for `descriptor`, which initially watches for no events.
    ///
    /// - Parameter onReady: Receives the ready events. After a socket error, these can include events that are not
    ///   being watched.
    public init(
        on loop: EventLoop, descriptor: Int32, onReady: @escaping (Interest) -> Void
    ) throws(SystemError) {
        loop.assertOnLoop()
        guard !loop.isShuttingDown else { throw SystemError(operation: "watch a socket", code: ESHUTDOWN) }
        let poll = UnsafeMutablePointer<uv_poll_t>.allocate(capacity: 1)
        do throws(SystemError) {
            try throwIfUVError(uv_poll_init(loop.uv, poll, descriptor), operation: "watch a socket")
        } catch {
            poll.deallocate()
            throw error
        }
        self.loop = loop
        self.poll = poll
        readyHandler = onReady
        poll.pointee.data = Unmanaged.passRetained(self).toOpaque()
    }

    /// Sets the events to watch for. Does nothing if they are unchanged.
    public func watch(_ interest: Interest) {
        loop.assertOnLoop()
        guard let poll, interest != self.interest else { return }
        self.interest = interest
        var events: UInt32 = 0
        if interest.contains(.readable) { events |= UV_READABLE.rawValue }
        if interest.contains(.writable) { events |= UV_WRITABLE.rawValue }
        // Neither libuv call can fail on an open handle.
        guard events != 0 else {
            uv_poll_stop(poll)
            return
        }
        uv_poll_start(poll, Int32(events)) { poll, status, events in
            guard let data = poll?.pointee.data else { return }
            Unmanaged<SocketWatcher>.fromOpaque(data).takeUnretainedValue().handlePollEvents(
                status: status, events: UInt32(events))
        }
    }

    /// Stops watching and closes the handle. Idempotent.
    public func close() {
        loop.assertOnLoop()
        guard let poll else { return }
        self.poll = nil
        closeAndRelease(poll)
    }

    private func handlePollEvents(status: Int32, events: UInt32) {
        loop.beginTurn()
        guard poll != nil else { return }
        guard status >= 0 else {
            // libuv stops the handle after an error.
            interest = []
            return readyHandler([.readable, .writable])
        }
        var readyEvents: Interest = []
        if events & UV_READABLE.rawValue != 0 { readyEvents.insert(.readable) }
        if events & UV_WRITABLE.rawValue != 0 { readyEvents.insert(.writable) }
        readyHandler(readyEvents)
    }
}
