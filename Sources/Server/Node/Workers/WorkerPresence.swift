import ApusPrimitives
import ApusService
import ApusWire
import Synchronization

/// Who asks for tasks at this node, or did in the last minutes: for people. Nothing is decided by it.
///
/// A worker is there as long as a request of it waits, and `Limits.workerSilence` longer. One that says goodbye, by a request for nothing,
/// is forgotten at once; one that does not is told of as silent for `Limits.workerMemory`.
final class WorkerPresence: Sendable {
    struct RequestID: Hashable, Sendable {
        fileprivate let worker: NodeName
        fileprivate let number: UInt64
    }

    private struct Entry {
        var snapshot: WorkerSnapshot
        /// Its newest request.
        var number: UInt64
        /// Since when that waits; nil: it was answered.
        var waitingSince: Instant?
        var lastSeenAt: Instant
        /// Which process asked before this one.
        var previousProcess: WorkerInfo?
        /// Requests that were cut short by another one of the same name, though somebody waited for their answers.
        var overlaps = 0
        var overlapsSince: Instant
        /// When two processes were last seen to use the name.
        var sharedAt: Instant?
    }

    private struct State {
        var entries = Table<NodeName, Entry>(
            "attendance", limit: Limits.workers, age: Limits.workerPresenceRetention, whenFull: .dropOldest)
        var lastRequestNumber: UInt64 = 0
    }

    private let state = Mutex(State())

    /// A worker asks.
    func recordRequest(_ request: LeaseRequest, at now: Instant) -> RequestID {
        state.withLock { state in
            state.lastRequestNumber += 1
            let requestID = RequestID(worker: request.worker, number: state.lastRequestNumber)
            guard !request.isShutdownNotice else {
                state.entries.remove(request.worker)
                return requestID
            }
            let known = state.entries.value(of: request.worker, at: now)
            var entry =
                known
                ?? Entry(
                    snapshot: WorkerSnapshot(name: request.worker, taskTypes: [], limit: 0), number: 0, lastSeenAt: now,
                    overlapsSince: now)
            if request.info.isDifferentProcess(from: entry.snapshot.info) {
                // A process that was replaced does not come back.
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
            entry.snapshot.taskTypes = Array(request.taskTypes.prefix(Limits.reportedWorkerTypes))
            entry.snapshot.queues = Array(request.queues.prefix(Limits.reportedWorkerTypes))
            entry.snapshot.isStopping = request.limit == 0
            // Who stops still has its slots.
            if request.limit > 0 { entry.snapshot.limit = UInt32(clamping: request.limit) }
            state.entries.set(request.worker, to: entry, at: now)
            return requestID
        }
    }

    /// The request was answered.
    ///
    /// - Parameter isLost: nobody waits for the answer any more.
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

    /// Those who were heard of last come first, up to what a message may have of them.
    func snapshots(at now: Instant) -> [WorkerSnapshot] {
        var snapshots: [WorkerSnapshot] = []
        var bytes = 0
        for (_, entry) in state.withLock({ $0.entries.unexpiredEntries(at: now) }).reversed() {
            var snapshot = entry.snapshot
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
    /// It has nothing, and wants nothing.
    fileprivate var isShutdownNotice: Bool { limit == 0 && heldLeases?.isEmpty == true }
}

extension WorkerSnapshot {
    var isUnresponsive: Bool { sinceLastContact > Limits.workerPresenceTimeout }
}

extension Limits {
    /// A worker that nobody has heard of for longer is silent.
    static let workerPresenceTimeout = Duration.seconds(5)
    /// For how long a silent one is told of.
    static let workerPresenceRetention = Duration.seconds(600)
    /// For how long two processes are told of that were seen to use one name: each asks again within this.
    static let sharedNameRetention = Duration.seconds(90)
    /// So many requests that cut each other short within `crossingTime` come from two processes. One that gives a request up closes its
    /// connection, but this may be noticed after the next one.
    static let overlapsForSharedName = 20
    static let overlapWindow = Duration.seconds(10)
}
