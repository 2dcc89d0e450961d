import ApusPrimitives
import ApusService
import ApusWire
import Synchronization

/// Who asks for tasks at this node, or did in the last minutes: for people. Nothing is decided by it.
///
/// A worker is there as long as a request of it waits, and `Limits.workerSilence` longer. One that says goodbye, by a request for nothing,
/// is forgotten at once; one that does not is told of as silent for `Limits.workerMemory`.
final class Attendance: Sendable {
    struct Visit: Hashable, Sendable {
        fileprivate let worker: NodeName
        fileprivate let number: UInt64
    }

    private struct Entry {
        var note: WorkerNote
        /// Its newest request.
        var number: UInt64
        /// Since when that waits; nil: it was answered.
        var askedAt: Instant?
        var heardAt: Instant
        /// Which process asked before this one.
        var former: WorkerCard?
        /// Requests that were cut short by another one of the same name, though somebody waited for their answers.
        var crossings = 0
        var crossingsSince: Instant
        /// When two processes were last seen to use the name.
        var sharedAt: Instant?
    }

    private struct State {
        var entries = Table<NodeName, Entry>(
            "attendance", limit: Limits.workers, age: Limits.workerMemory, whenFull: .dropOldest)
        var last: UInt64 = 0
    }

    private let state = Mutex(State())

    /// A worker asks.
    func enter(_ request: LeaseRequest, at now: Instant) -> Visit {
        state.withLock { state in
            state.last += 1
            let visit = Visit(worker: request.worker, number: state.last)
            guard !request.isGoodbye else {
                state.entries.remove(request.worker)
                return visit
            }
            let known = state.entries.value(of: request.worker, at: now)
            var entry =
                known
                ?? Entry(
                    note: WorkerNote(name: request.worker, taskTypes: [], limit: 0), number: 0, heardAt: now,
                    crossingsSince: now)
            if request.card.isOfOther(than: entry.note.card) {
                // A process that was replaced does not come back.
                if let former = entry.former, !request.card.isOfOther(than: former) { entry.sharedAt = now }
                entry.former = entry.note.card
            }
            entry.number = visit.number
            entry.askedAt = now
            entry.heardAt = now
            entry.note.card = request.card
            entry.note.taskTypes = Array(request.taskTypes.prefix(Limits.toldTypes))
            entry.note.queues = Array(request.queues.prefix(Limits.toldTypes))
            entry.note.isStopping = request.limit == 0
            // Who stops still has its slots.
            if request.limit > 0 { entry.note.limit = UInt32(clamping: request.limit) }
            state.entries.set(request.worker, to: entry, at: now)
            return visit
        }
    }

    /// The request was answered.
    ///
    /// - Parameter isLost: nobody waits for the answer any more.
    func leave(_ visit: Visit, isLost: Bool, at now: Instant) {
        state.withLock { state in
            guard var entry = state.entries.value(of: visit.worker, at: now) else { return }
            if entry.number == visit.number {
                entry.askedAt = nil
                entry.heardAt = now
            } else if !isLost {
                if now - entry.crossingsSince > Limits.crossingTime {
                    (entry.crossings, entry.crossingsSince) = (0, now)
                }
                entry.crossings += 1
                if entry.crossings >= Limits.crossings { entry.sharedAt = now }
            }
            state.entries.set(visit.worker, to: entry, at: now)
        }
    }

    /// Those who were heard of last come first, up to what a message may have of them.
    func notes(at now: Instant) -> [WorkerNote] {
        var notes: [WorkerNote] = []
        var bytes = 0
        for (_, entry) in state.withLock({ $0.entries.all(at: now) }).reversed() {
            var note = entry.note
            note.asking = entry.askedAt.map { now - $0 }
            note.silence = entry.askedAt == nil ? max(.zero, now - entry.heardAt) : .zero
            note.isShared = entry.sharedAt.map { now - $0 < Limits.sharingMemory } ?? false
            bytes += note.cost
            guard bytes <= Limits.toldWorkerBytes else { break }
            notes.append(note)
        }
        return notes
    }

    func figure(at now: Instant) -> TableFigure { state.withLock { $0.entries.figure(at: now) } }
}

extension LeaseRequest {
    /// It has nothing, and wants nothing.
    fileprivate var isGoodbye: Bool { limit == 0 && holding?.isEmpty == true }
}

extension WorkerNote {
    var isSilent: Bool { silence > Limits.workerSilence }
}

extension Limits {
    /// A worker that nobody has heard of for longer is silent.
    static let workerSilence = Duration.seconds(5)
    /// For how long a silent one is told of.
    static let workerMemory = Duration.seconds(600)
    /// For how long two processes are told of that were seen to use one name: each asks again within this.
    static let sharingMemory = Duration.seconds(90)
    /// So many requests that cut each other short within `crossingTime` come from two processes. One that gives a request up closes its
    /// connection, but this may be noticed after the next one.
    static let crossings = 20
    static let crossingTime = Duration.seconds(10)
}
