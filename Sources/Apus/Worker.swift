import Dispatch
import Foundation
public import Logging
import Synchronization

/// Runs handlers for the tasks of a cluster, whichever node has them.
///
///     var handlers = Handlers()
///     handlers.add(Resize.self) { task, context in try await resize(task.path) }
///     try await Worker("http://127.0.0.1:8000", handlers: handlers).runUntilSignal()
///
/// Its `run` is what ServiceLifecycle wants of a `Service`.
public struct Worker: Sendable {
    let nodes: Nodes
    private(set) var handlers: Handlers
    private(set) var slots: Int
    let queues: [String]
    let logger: Logger
    /// What the cluster calls it, followed by a part that differs in each process: `[a-z0-9][a-z0-9._-]*`. Nil: its host and process.
    public var name: String?
    /// The program that it is part of, and its version, as lists of workers show them: `shop 41`.
    public var app: String?
    /// For how long nobody may hear of this process before its tasks are given to others. Handlers may take longer.
    public var leaseTime = Duration.seconds(30)
    /// How long handlers that run may take when the worker is to end.
    public var stopTime = Duration.seconds(25)

    /// - Parameters:
    ///   - nodes: as `http://127.0.0.1:8000`; none: those of the environment's `APUS_URL`.
    ///   - token: for a cluster that wants one; nil: that of the environment's `APUS_TOKEN`, if there is one.
    ///   - slots: how many tasks at a time.
    ///   - queues: none: all.
    public init(
        _ nodes: String..., token: String? = nil, handlers: Handlers, slots: Int = 4, queues: [String] = [],
        logger: Logger = Logger(label: "apus.worker")
    ) {
        precondition(slots > 0, "a worker needs a slot")
        precondition(!handlers.taskTypes.isEmpty, "a worker needs a handler")
        self.nodes = Nodes(nodes, token: token)
        self.handlers = handlers
        self.slots = slots
        self.queues = queues
        self.logger = logger
    }

    /// Works until its Swift task is cancelled. Then it takes nothing more, finishes what it has, and returns.
    ///
    /// - Throws: `Refused` if the cluster does not take it: for the name of a type, say.
    public func run() async throws {
        let shifts = parts.map { WorkerSession(of: $0) }
        // What it has is finished by a task that is not cancelled.
        let work = Task { try await Self.work(shifts) }
        try await withTaskCancellationHandler {
            try await work.value
        } onCancel: {
            Task { for shift in shifts { await shift.stop() } }
        }
    }

    /// Tasks that are handled together come to a worker of their own, with a slot for each: they take none from the others.
    private var parts: [Worker] {
        var single = self
        single.handlers = handlers.only { $0.chunk == 1 }
        let chunked = Set(handlers.kinds.values.map(\.chunk)).filter { $0 > 1 }.sorted().map { chunk in
            var worker = self
            worker.handlers = handlers.only { $0.chunk == chunk }
            worker.slots = chunk
            return worker
        }
        return (single.handlers.taskTypes.isEmpty ? [] : [single]) + chunked
    }

    /// Until all have ended. If one fails the others end in good order.
    private static func work(_ shifts: [WorkerSession]) async throws {
        let failure = await withTaskGroup(of: (any Error)?.self) { group in
            for shift in shifts {
                group.addTask {
                    do { try await shift.work() } catch { return error }
                    return nil
                }
            }
            var failure: (any Error)?
            for await error in group {
                guard let error else { continue }
                failure = failure ?? error
                for shift in shifts { await shift.stop() }
            }
            return failure
        }
        if let failure { throw failure }
    }

    /// The same, until SIGTERM or SIGINT comes. A second signal ends the process at once.
    public func runUntilSignal() async throws {
        let running = Task { try await run() }
        let hasHeard = Atomic(false)
        let sources = [SIGTERM, SIGINT].map { number in
            signal(number, SIG_IGN)
            let source = DispatchSource.makeSignalSource(signal: number)
            source.setEventHandler {
                if hasHeard.exchange(true, ordering: .relaxed) {
                    fflush(nil)
                    _exit(128 + number)
                }
                running.cancel()
            }
            source.resume()
            return source
        }
        try await running.value
        for source in sources { source.cancel() }
    }
}
