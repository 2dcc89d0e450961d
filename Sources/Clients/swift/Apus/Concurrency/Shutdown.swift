import Dispatch
import Foundation
import Synchronization

#if ServiceLifecycle
import ServiceLifecycle
#endif

/// Connects a worker or node to everything that can ask it to stop.
package enum Shutdown {
    /// How long interrupted handlers have to be reported before the process exits.
    private static let exitDelay = DispatchTimeInterval.milliseconds(400)

    /// Runs `service` until it returns. It does not inherit the caller's cancellation, so handlers can finish.
    ///
    /// - Parameter stop: Starts a graceful shutdown. It is called when the calling Swift task is cancelled, and when its
    ///   `ServiceGroup` shuts down gracefully.
    package static func run(
        _ service: @escaping @Sendable () async throws -> Void, stop: @escaping @Sendable () -> Void
    ) async throws {
        let running = Task(operation: service)
        #if ServiceLifecycle
        try await withTaskCancellationOrGracefulShutdownHandler(
            operation: { try await running.value }, onCancelOrGracefulShutdown: stop)
        #else
        try await withTaskCancellationHandler(operation: { try await running.value }, onCancel: stop)
        #endif
    }

    /// Handles SIGTERM and SIGINT while `body` runs. The first calls `stop`. The second calls `interrupt`, and exits the
    /// process within half a second.
    package static func handlingSignals(
        stop: @escaping @Sendable () -> Void, interrupt: @escaping @Sendable () -> Void = {},
        during body: () async throws -> Void
    ) async throws {
        let received = Mutex<[Int32]>([])
        let subscription = StopSignals.subscribe { number in
            let count = received.withLock { received in
                received.append(number)
                return received.count
            }
            guard count > 1 else { return stop() }
            interrupt()
            DispatchQueue(label: "apus.exit").asyncAfter(deadline: .now() + exitDelay) { exitNow(after: number) }
        }
        defer { StopSignals.unsubscribe(subscription) }
        try await body()
        if let second = received.withLock({ $0.dropFirst().first }) { exitNow(after: second) }
    }

    private static func exitNow(after signal: Int32) -> Never {
        fflush(nil)
        _exit(128 + signal)
    }
}

/// Delivers SIGTERM and SIGINT to subscribers, and restores the previous signal actions when the last one has left.
///
/// A dispatch signal source would not do: on Linux, it installs its own signal handler once, and never removes it.
private enum StopSignals {
    private static let numbers = [SIGTERM, SIGINT]

    private struct State {
        var subscribers: [UUID: @Sendable (Int32) -> Void] = [:]
        var previousActions: [sigaction] = []
    }

    private static let state = Mutex(State())

    /// A signal handler may not lock or allocate, so it only writes to this pipe, which a thread reads.
    private static let pipeInput: Int32 = {
        var ends: [Int32] = [-1, -1]
        precondition(pipe(&ends) == 0, "cannot create a pipe for signals: errno \(errno)")
        for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
        Thread.detachNewThread { [output = ends[0]] in
            var number: Int32 = 0
            while true {
                guard read(output, &number, MemoryLayout<Int32>.size) > 0 else {
                    if errno == EINTR { continue } else { return }
                }
                for subscriber in state.withLock({ $0.subscribers.values }) { subscriber(number) }
            }
        }
        return ends[1]
    }()

    static func subscribe(_ subscriber: @escaping @Sendable (Int32) -> Void) -> UUID {
        let id = UUID()
        _ = pipeInput
        state.withLock { state in
            if state.subscribers.isEmpty { state.previousActions = numbers.map(installHandler) }
            state.subscribers[id] = subscriber
        }
        return id
    }

    static func unsubscribe(_ id: UUID) {
        state.withLock { state in
            state.subscribers[id] = nil
            guard state.subscribers.isEmpty else { return }
            for (number, var action) in zip(numbers, state.previousActions) { sigaction(number, &action, nil) }
        }
    }

    /// Returns the previous action.
    private static func installHandler(for number: Int32) -> sigaction {
        var previous = sigaction()
        sigaction(number, nil, &previous)
        signal(number) { number in
            var number = number
            let interruptedError = errno
            _ = write(StopSignals.pipeInput, &number, MemoryLayout<Int32>.size)
            errno = interruptedError
        }
        return previous
    }
}
