public import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

extension ScalingDocument {
    /// Estimates how many slots the cluster's workload needs.
    ///
    /// New tasks occupy `arrivals per second x run time` slots, and the backlog of ready tasks should be cleared within
    /// a minute. Queue depth alone would be misleading, because a queue that keeps up with its arrivals is empty.
    ///
    /// - Parameter readyForNodes: The number of each queue's ready tasks that nodes can run. Nil means all of them.
    public init(
        _ summaries: [QueueSummary], _ nodeSlots: [NodeSlots], readyForNodes: [String: Int]? = nil, at now: Timestamp
    ) {
        self.init()
        let reachable = nodeSlots.filter(\.isReachable)
        slots = reachable.reduce(0) { $0 + $1.slots.count }
        nodes = reachable.count
        missing = nodeSlots.filter { !$0.isReachable }.map(\.node.rawValue)
        var ages: [String: [Duration]] = [:]
        for case let slot? in reachable.flatMap(\.slots) {
            ages[slot.queue, default: []].append(.milliseconds(max(0, now.milliseconds - slot.since.milliseconds)))
        }
        let estimates = summaries.map { summary in
            Queue.estimate(
                summary, runningTaskAges: ages[summary.name] ?? [],
                readyForNodes: readyForNodes.map { $0[summary.name] ?? 0 })
        }
        queues = estimates.map(\.queue)
        // Queues share slots, so 100 queues with one task each do not need 100 slots.
        let loads = estimates.compactMap(\.nodeLoad)
        slotsWanted = loads.isEmpty ? 0 : Int(min(max(loads.reduce(0, +).rounded(.up), 1), 1e9))
        let needed = slots > 0 ? (Double(slotsWanted) * Double(nodes) / Double(slots)).rounded(.up) : 0
        nodesWanted = max(Limits.minimumStorageNodes, Int(needed))
    }
}

extension ScalingDocument.Queue {
    /// Estimates how many slots one queue needs.
    ///
    /// - Parameter runningTaskAges: how long each of the queue's tasks has been running in the nodes' slots.
    /// - Returns: the estimate, and the expected number of busy slots on nodes (nil if the queue has no work for them).
    fileprivate static func estimate(_ summary: QueueSummary, runningTaskAges: [Duration], readyForNodes: Int?) -> (
        queue: Self, nodeLoad: Double?
    ) {
        // Use a minimum time span, so that a burst in the cluster's first seconds does not inflate the rate.
        let seconds = max(summary.statistics.span, Limits.statsWindow / 2).secondsValue
        let arrivalRate = Double(summary.statistics.arrivals) / seconds
        let (runs, workers) = (summary.statistics.runs, summary.statistics.workers)
        let meanRunTime = runs.mean ?? [runningTaskAges.max(), workers.oldestAge].compactMap(\.self).max()
        let ready = summary.depth[.pending] ?? 0
        let running = summary.depth[.processing] ?? 0
        // More slots would not start the tasks that a limit per key holds back.
        let held = summary.settings.perKey.isEmpty ? 0 : min(ready, Int(clamping: summary.waiting?[.limit] ?? 0))
        // The held tasks may be older than the arrivals, so still count as many arrivals as there were runs.
        let startableRate = min(arrivalRate, max(arrivalRate - Double(held) / seconds, Double(runs.total) / seconds))
        let longRunningOnNodes = Double(runningTaskAges.count { $0 > Limits.statsWindow })
        let all = Workload(
            arrivalRate: startableRate, runTime: meanRunTime, finished: runs.total, ready: ready - held,
            running: running,
            longRunning: longRunningOnNodes + Double(workers.longRunning))
        var queue = Self()
        (queue.name, queue.arrivalRate, queue.runSeconds) = (summary.name, arrivalRate, meanRunTime?.secondsValue)
        (queue.ready, queue.running) = (ready, running)
        queue.slotsWanted = max(all.load(under: summary.settings), ready > 0 && !summary.settings.isPaused ? 1 : 0)

        let nodeRuns = runs.subtracting(workers.runs)
        var onNodes = Workload(
            arrivalRate: 0, runTime: nodeRuns.mean ?? runningTaskAges.max(), finished: nodeRuns.total,
            ready: min(all.ready, readyForNodes ?? .max), running: runningTaskAges.count,
            longRunning: longRunningOnNodes)
        // Arrivals are not counted by task type, so assume that they divide like the queue's recent and current tasks.
        onNodes.arrivalRate = startableRate * min(1, onNodes.taskCount / max(1, all.taskCount))
        let load = onNodes.load(under: summary.settings)
        return (queue, load > 0 || onNodes.ready > 0 && !summary.settings.isPaused ? load : nil)
    }
}

/// The tasks of one queue, or those of them that nodes run.
private struct Workload {
    var arrivalRate: Double
    var runTime: Duration?
    /// The number of attempts that ended in the last minute.
    var finished: UInt64
    var ready: Int
    var running: Int
    /// The number of tasks that have been running for over a minute.
    var longRunning: Double

    var taskCount: Double { Double(finished) + Double(ready) + Double(running) }

    /// Returns the number of slots that the tasks need.
    func load(under settings: QueueSettings) -> Double {
        // Only the first minute of a run counts here, because `longRunning` covers the rest. Otherwise, a single
        // waiting task that takes an hour would ask for 86 slots.
        let runSeconds = min(runTime ?? .zero, Limits.statsWindow).secondsValue
        var startRate =
            (arrivalRate + Double(ready) / Limits.backlogDrainTime.secondsValue) / Limits.targetSlotUtilization
        if let rate = settings.rate { startRate = min(startRate, Double(rate) / 1000) }
        var load = settings.isPaused ? 0 : startRate * runSeconds + longRunning
        if let concurrency = settings.concurrency { load = min(load, Double(concurrency)) }
        // Running tasks keep their slots, whatever the statistics and the queue's settings say.
        return max(load, Double(running))
    }
}

extension MonitoringService {
    public func scalingReport(at now: Timestamp) async -> ScalingDocument {
        async let queues = queueSummaries()
        async let workerList = workerList()
        return ScalingDocument(await queues, await workerList.nodes, at: now)
    }
}

extension Limits {
    /// The time within which the backlog of ready tasks should be cleared.
    static let backlogDrainTime = Duration.seconds(60)
    /// The fraction of slots that should be busy. The headroom keeps new tasks from waiting for a slot.
    static let targetSlotUtilization = 0.7
    /// The minimum cluster size. With fewer nodes, a quorum does not survive the loss of one node.
    static let minimumStorageNodes = 3
}
