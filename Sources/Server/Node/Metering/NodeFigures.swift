import ApusJournal
import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// All that a node's metrics tell of one moment, taken in one step of the loop.
struct NodeFigures: Sendable {
    /// What waits, beside what `TaskMeter` has counted.
    struct Queue: Sendable {
        /// By the status's raw value.
        var depth = [Int](repeating: 0, count: TaskStatus.allCases.count)
        var oldestAge = Duration.zero
        var isPaused = false
    }

    var counted: NodeMeters.OfLoop
    /// As the queues of `counted.tasks`.
    var queues: [Queue]
    /// Queues without counts of their own that have tasks, `Limits.agedQueues` at most.
    var queuesTogether: Int
    var tables: [TableFigure]
    var counters: TaskOwner.Counters
    var keys: TaskOwner.KeySummary
    var stolen: UInt64
    var busySlots: Int
    var members: [MemberRecord]
    var view: View?
    var mayStart: Bool
    var reachesMajority: Bool
    var isOpen: Bool
    var journal: JournalStatus
    var syncTimes: Histogram
    /// Nil: there is no registry.
    var isRegistryConnected: Bool?
    var unwrittenResults: Int
    var registryNeed: Double
    var links: Int
    var missingLinks: Int
    /// Large results of its tasks that have too few copies.
    var shortResults: Int
    /// Schedules at home here whose last firing was missed.
    var lateSchedules: Int
    var files: ResultRoom
    var concerns: [Concern]
    var workers: WorkerFigures
    var waiting: [WaitingTasks]
    var backups: [BackupHealth]
}

extension OwnedQueue {
    func figures() -> NodeFigures {
        let colleagues = node.colleagues
        let (queues, together) = measureQueues()
        return NodeFigures(
            counted: node.meters.onLoop, queues: queues, queuesTogether: together, tables: tables,
            counters: owner.counters, keys: owner.keys,
            stolen: colleagues.slots.onLoop { $0.stolenCount },
            busySlots: colleagues.slots.onLoop { $0.running.count },
            members: colleagues.membership.onLoop { $0.members }, view: view, mayStart: !owner.isPaused,
            reachesMajority: node.fence.isValid, isOpen: node.isOpenToOthers || node.openAPIAddress != nil,
            journal: node.ledgers.status,
            syncTimes: node.ledgers.journal.syncTimes,
            isRegistryConnected: colleagues.registry.onLoop { $0.isConnected },
            unwrittenResults: node.registry.storesResults ? owner.unwrittenCount : 0,
            registryNeed: node.outcomes.need.bytes(at: node.now),
            links: node.peers.values.count { node.isLinked($0) }, missingLinks: missingLinks.count,
            shortResults: node.results.short, lateSchedules: timetable.late.count,
            files: node.results.room, concerns: concerns,
            workers: workerFigures, waiting: owner.waiting(), backups: backupHealth)
    }

    /// Those without counts of their own are together: paused if all of them are that have ready tasks. The age is that of the
    /// others, so that a queue that somebody has paused does not look like one that is stuck.
    ///
    /// - Returns: how many these are, too.
    private func measureQueues() -> (queues: [NodeFigures.Queue], together: Int) {
        let settings = view?.settings.queues ?? []
        let paused = Set(settings.lazy.filter(\.isPaused).map(\.name))
        var queues: [NodeFigures.Queue] = []
        var ready = (paused: 0, others: 0)
        var together: Set<String> = []
        node.meters.onLoop.tasks.advance(to: node.now)
        func change(_ place: Int, _ change: (inout NodeFigures.Queue) -> Void) {
            while queues.count <= place { queues.append(NodeFigures.Queue()) }
            change(&queues[place])
        }
        for ledger in owner.ownedLedgers {
            for (name, counts) in owner.copy(of: ledger)?.state.depth ?? [:] {
                let place = node.meters.onLoop.tasks.place(of: name, isUsed: counts.contains { $0 > 0 })
                if place == 0, together.count < Limits.agedQueues { together.insert(name) }
                change(place) { queue in for (status, count) in counts.enumerated() { queue.depth[status] += count } }
                guard counts[Int(TaskStatus.pending.rawValue)] > 0 else { continue }
                if place == 0 {
                    if paused.contains(name) {
                        ready.paused += 1
                        continue
                    }
                    ready.others += 1
                    // Enough to see that they wait; all of them could be a million.
                    guard ready.others <= Limits.agedQueues else { continue }
                }
                let age = owner.oldestAge(of: name, at: node.now) ?? .zero
                change(place) { $0.oldestAge = max($0.oldestAge, age) }
            }
        }
        // Also those that no task has come to yet. Only now, since one with tasks may have taken the place of one without.
        for queue in settings {
            let place = node.meters.onLoop.tasks.place(of: queue.name, isUsed: false)
            if place > 0 { change(place) { $0.isPaused = queue.isPaused } }
        }
        change(0) { $0.isPaused = ready.paused > 0 && ready.others == 0 }
        change(node.meters.onLoop.tasks.queues.count - 1) { _ in }  // Dropped: no error comes here.
        return (queues, together.count)
    }
}

extension Limits {
    /// Queues without metrics of their own whose oldest task is looked at.
    static let agedQueues = 1000
}
