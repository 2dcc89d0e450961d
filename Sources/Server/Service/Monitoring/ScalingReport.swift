public import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// An estimate of how many slots the cluster's workload needs.
///
/// New tasks occupy `arrivals per second x run time` slots, and the backlog of ready tasks should be cleared within a
/// minute. Queue depth alone would be misleading, because a queue that keeps up with its arrivals is empty.
public struct ScalingReport: Hashable, Sendable {
    public struct Queue: Hashable, Sendable {
        public var name: String
        /// The number of tasks that arrived per second, averaged over the last minute.
        public var arrivalRate: Double
        /// The mean run time in the last minute. If no task finished in that minute, the age of the oldest running
        /// task. Nil if no task is running either.
        public var meanRunTime: Duration?
        public var ready: Int
        public var running: Int
        /// The slots that the queue needs. This is at least 1 while the queue has tasks, because run times cannot be
        /// measured without a slot.
        public var desiredSlots: Double
        /// The expected number of busy slots. Unlike `desiredSlots`, this value is not raised to 1 while the queue has
        /// tasks.
        var load: Double
    }

    /// The total number of slots on the nodes that responded.
    public var slots: Int
    public var nodes: Int
    public var queues: [Queue]
    /// Nodes that did not respond. If there are any, the estimate is unreliable.
    public var missing: [NodeName]

    /// The slots that all queues need together. Queues share slots, so 100 queues with one task each do not need 100
    /// slots.
    public var desiredSlots: Int {
        let load = queues.reduce(0) { $0 + $1.load }.rounded(.up)
        return Int(min(max(load, queues.contains { $0.desiredSlots > 0 } ? 1 : 0), 1e9))
    }

    /// The number of nodes needed at the current average of slots per node. Nodes also store tasks, so the value is at
    /// least `Limits.minimumStorageNodes`.
    public var desiredNodes: Int {
        guard slots > 0, nodes > 0 else { return Limits.minimumStorageNodes }
        let needed = (Double(desiredSlots) * Double(nodes) / Double(slots)).rounded(.up)
        return max(Limits.minimumStorageNodes, Int(needed))
    }

    public init(_ summaries: [QueueSummary], _ nodeSlots: [NodeSlots], at now: Timestamp) {
        let reachable = nodeSlots.filter(\.isReachable)
        slots = reachable.reduce(0) { $0 + $1.slots.count }
        nodes = reachable.count
        missing = nodeSlots.filter { !$0.isReachable }.map(\.node)
        var ages: [String: [Duration]] = [:]
        for slot in reachable.flatMap(\.slots) {
            guard let queue = slot.queue, let since = slot.since else { continue }
            ages[queue, default: []].append(.milliseconds(max(0, now.milliseconds - since.milliseconds)))
        }
        queues = summaries.map { Queue($0, runningTaskAges: ages[$0.name] ?? []) }
    }
}

extension ScalingReport.Queue {
    /// Estimates how many slots one queue needs.
    ///
    /// - Parameter runningTaskAges: how long each of the queue's tasks has been running in the nodes' slots.
    fileprivate init(_ summary: QueueSummary, runningTaskAges: [Duration]) {
        name = summary.name
        // Use a minimum time span, so that a burst in the cluster's first seconds does not inflate the rate.
        let seconds = max(summary.statistics.span, Limits.statsWindow / 2).secondsValue
        arrivalRate = Double(summary.statistics.arrivals) / seconds
        meanRunTime = summary.statistics.runs.mean ?? runningTaskAges.max()
        ready = summary.depth[.pending] ?? 0
        running = summary.depth[.processing] ?? 0
        let runSeconds = meanRunTime?.secondsValue ?? 0
        // More slots would not start the tasks that a limit per key holds back.
        let held = summary.settings.perKey.isEmpty ? 0 : min(ready, Int(clamping: summary.waiting?[.limit] ?? 0))
        let needed =
            (arrivalRate + Double(ready - held) / Limits.backlogDrainTime.secondsValue) * runSeconds
            / Limits.targetSlotUtilization
        // The last minute's statistics cover only finished tasks, so they miss tasks that have been running for over a
        // minute. Count one slot for each such task, as a lower bound on the load. If no run time is known, count all
        // running tasks.
        let longRunning = meanRunTime == nil ? running : runningTaskAges.count { $0 > Limits.statsWindow }
        load = max(needed, Double(longRunning))
        let settings = summary.settings
        if let rate = settings.rate, meanRunTime != nil { load = min(load, Double(rate) / 1000 * runSeconds) }
        if let concurrency = settings.concurrency { load = min(load, Double(concurrency)) }
        // Running tasks keep their slots even when the queue is paused.
        if settings.isPaused { load = min(load, Double(running)) }
        desiredSlots = max(load, running > 0 || ready > 0 && !settings.isPaused ? 1 : 0)
    }
}

extension MonitoringService {
    public func scalingReport(at now: Timestamp) async -> ScalingReport {
        async let queues = queueSummaries()
        async let workerList = workerList()
        return ScalingReport(await queues, await workerList.nodes, at: now)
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
