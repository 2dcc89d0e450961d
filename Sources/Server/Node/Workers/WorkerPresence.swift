import ApusPrimitives
import ApusService
import ApusWire
import Synchronization

/// Tracks the workers that poll this node or did so in the last minutes. The data is used only for monitoring.
///
/// A worker counts as present while one of its requests is waiting, and for `Limits.workerPresenceTimeout` afterwards.
/// After that timeout, the worker is reported as unresponsive for `Limits.workerPresenceRetention`. A worker that
/// announces its shutdown with an empty request is removed immediately instead.
final class WorkerPresence: Sendable {
    struct RequestID: Hashable, Sendable {
        fileprivate let worker: NodeName
        fileprivate let number: UInt64
    }

    private struct Entry {
        var snapshot: WorkerSnapshot
        var interest = OfferInterest(types: [], queues: [])
        /// The number of the worker's latest request.
        var number: UInt64
        /// When the latest request started waiting. Nil once it has a response.
        var waitingSince: Instant?
        var lastSeenAt: Instant
        /// The metadata of the process that used this worker name before the current process. Nil if no other process
        /// has been seen.
        var previousProcess: WorkerInfo?
        /// The number of times that a new request with this worker name arrived while the client of the previous
        /// request was still connected.
        var overlaps = 0
        var overlapsSince: Instant
        /// When two processes were last seen to use this worker name. Nil if that has never happened.
        var sharedAt: Instant?
    }

    private struct State {
        var entries = BoundedTable<NodeName, Entry>(
            "attendance", limit: Limits.workers, age: Limits.workerPresenceRetention, whenFull: .dropOldest)
        var lastRequestNumber: UInt64 = 0
    }

    private let state = Mutex(State())

    /// Records the start of a worker's request.
    func recordRequest(_ request: LeaseRequest, at now: Instant) -> RequestID {
        state.withLock { state in
            state.lastRequestNumber += 1
            let requestID = RequestID(worker: request.worker, number: state.lastRequestNumber)
            guard !request.isShutdownNotice else {
                state.entries.remove(request.worker)
                return requestID
            }
            let known = state.entries.value(of: request.worker, at: now)
            // A request that ends a poll may arrive after the shutdown notice, or at a node that was never polled.
            guard known != nil || !request.endsEarlierPoll else { return requestID }
            var entry =
                known
                ?? Entry(
                    snapshot: WorkerSnapshot(name: request.worker, taskTypes: [], limit: 0), number: 0, lastSeenAt: now,
                    overlapsSince: now)
            if request.info.isDifferentProcess(from: entry.snapshot.info) {
                // The request comes from a different process than the last one did, which is normal after a restart.
                // But if it comes from the process that was replaced earlier, then two running processes are using the
                // same worker name.
                if let previousProcess = entry.previousProcess, !request.info.isDifferentProcess(from: previousProcess)
                {
                    entry.sharedAt = now
                }
                entry.previousProcess = entry.snapshot.info
            }
            entry.number = requestID.number
            entry.waitingSince = now
            entry.lastSeenAt = now
            entry.snapshot.info = request.info
            entry.interest = request.interest
            entry.snapshot.isStopping = request.limit == 0
            // A worker that is shutting down sends a limit of 0. Keep the previous limit in that case, because it
            // reflects how many slots the worker has.
            if request.limit > 0 { entry.snapshot.limit = UInt32(clamping: request.limit) }
            state.entries.set(request.worker, to: entry, at: now)
            return requestID
        }
    }

    /// Records the end of a worker's request.
    ///
    /// - Parameter isDisconnected: whether the client closed the connection before the response.
    func recordResponse(_ requestID: RequestID, isDisconnected: Bool, at now: Instant) {
        state.withLock { state in
            guard var entry = state.entries.value(of: requestID.worker, at: now) else { return }
            if entry.number == requestID.number {
                entry.waitingSince = nil
                entry.lastSeenAt = now
            } else if !isDisconnected {
                if now - entry.overlapsSince > Limits.overlapWindow {
                    (entry.overlaps, entry.overlapsSince) = (0, now)
                }
                entry.overlaps += 1
                if entry.overlaps >= Limits.overlapsForSharedName { entry.sharedAt = now }
            }
            state.entries.set(requestID.worker, to: entry, at: now)
        }
    }

    /// Returns a snapshot of each worker, most recently seen first, truncated to fit in a status message.
    func snapshots(at now: Instant) -> [WorkerSnapshot] {
        var snapshots: [WorkerSnapshot] = []
        var bytes = 0
        for (_, entry) in state.withLock({ $0.entries.unexpiredEntries(at: now) }).reversed() {
            var snapshot = entry.snapshot
            snapshot.taskTypes = Array(entry.interest.types.listed.prefix(Limits.reportedWorkerTypes))
            snapshot.queues = Array(entry.interest.queues.listed.prefix(Limits.reportedWorkerTypes))
            snapshot.pollingFor = entry.waitingSince.map { now - $0 }
            snapshot.sinceLastContact = entry.waitingSince == nil ? max(.zero, now - entry.lastSeenAt) : .zero
            snapshot.isNameShared = entry.sharedAt.map { now - $0 < Limits.sharedNameRetention } ?? false
            bytes += snapshot.cost
            guard bytes <= Limits.reportedWorkerBytes else { break }
            snapshots.append(snapshot)
        }
        return snapshots
    }

    func tableStats(at now: Instant) -> TableStats { state.withLock { $0.entries.stats(at: now) } }
}

extension LeaseRequest {
    /// Whether the worker holds no leases and requests none, which means that it is shutting down.
    var isShutdownNotice: Bool { limit == 0 && heldLeases?.isEmpty == true }
}

extension WorkerSnapshot {
    var isUnresponsive: Bool { sinceLastContact > Limits.workerPresenceTimeout }
}

extension Limits {
    /// A worker that has sent no request for this long is reported as unresponsive.
    static let workerPresenceTimeout = Duration.seconds(5)
    /// How long an unresponsive worker remains listed.
    static let workerPresenceRetention = Duration.seconds(600)
    /// How long a worker name stays reported as shared after two processes were last seen using it. The period is long
    /// enough for both processes to poll again.
    static let sharedNameRetention = Duration.seconds(90)
    /// The number of overlapping requests within `overlapWindow` that indicates two processes with the same name. A
    /// single worker causes a few overlaps too, because its next request may arrive before the node notices that its
    /// previous connection has closed.
    static let overlapsForSharedName = 20
    static let overlapWindow = Duration.seconds(10)
}
