public import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// How many slots the cluster's tasks want.
///
/// What comes in keeps `arrivals a second x run time` slots busy, and what is ready is to be worked off within a minute. Depth alone
/// would mislead: a queue that keeps up has none.
public struct ScalingReport: Hashable, Sendable {
    public struct Queue: Hashable, Sendable {
        public var name: String
        /// Tasks a second, of the last minute.
        public var arrivalRate: Double
        /// The mean of the last minute; if none has ended in it, how long the oldest has been running. Nil: none runs either.
        public var meanRunTime: Duration?
        public var ready: Int
        public var running: Int
        /// At least one while there are tasks: who has none, and asks for none, never learns how long they take.
        public var desiredSlots: Double
        /// What they will keep busy, which may be next to nothing.
        var load: Double
    }

    /// Of the nodes that answer.
    public var slots: Int
    public var nodes: Int
    public var queues: [Queue]
    /// Nodes that did not answer. Without what they know nothing follows from the figures.
    public var missing: [NodeName]

    /// Queues share the nodes' slots: a hundred with a task each do not want a hundred.
    public var desiredSlots: Int {
        let load = queues.reduce(0) { $0 + $1.load }.rounded(.up)
        return Int(min(max(load, queues.contains { $0.desiredSlots > 0 } ? 1 : 0), 1e9))
    }

    /// With as many slots a node as now. Each keeps tasks, too, so there are never fewer than `Limits.storingNodes`.
    public var desiredNodes: Int {
        guard slots > 0, nodes > 0 else { return Limits.minimumStorageNodes }
        let needed = (Double(desiredSlots) * Double(nodes) / Double(slots)).rounded(.up)
        return max(Limits.minimumStorageNodes, Int(needed))
    }

    public init(_ summaries: [QueueSummary], _ workers: [NodeSlots], at now: Timestamp) {
        let reachable = workers.filter(\.isReachable)
        slots = reachable.reduce(0) { $0 + $1.slots.count }
        nodes = reachable.count
        missing = workers.filter { !$0.isReachable }.map(\.node)
        var ages: [String: [Duration]] = [:]
        for slot in reachable.flatMap(\.slots) {
            guard let queue = slot.queue, let since = slot.since else { continue }
            ages[queue, default: []].append(.milliseconds(max(0, now.milliseconds - since.milliseconds)))
        }
        queues = summaries.map { Queue($0, ages: ages[$0.name] ?? []) }
    }
}

extension ScalingReport.Queue {
    /// - Parameter ages: how long its tasks in the nodes' slots have been running.
    fileprivate init(_ summary: QueueSummary, ages: [Duration]) {
        name = summary.name
        // What came in the first seconds of a cluster is no rate yet.
        let seconds = max(summary.statistics.span, Limits.statsWindow / 2).secondsValue
        arrivalRate = Double(summary.statistics.arrivals) / seconds
        meanRunTime = summary.statistics.runs.mean ?? ages.max()
        ready = summary.depth[.pending] ?? 0
        running = summary.depth[.processing] ?? 0
        let runSeconds = meanRunTime?.secondsValue ?? 0
        let needed =
            (arrivalRate + Double(ready) / Limits.backlogDrainTime.secondsValue) * runSeconds
            / Limits.targetSlotUtilization
        // The last minute tells nothing of what runs for longer; nor of tasks that workers have, if none has ended.
        let longRunning = meanRunTime == nil ? running : ages.count { $0 > Limits.statsWindow }
        load = max(needed, Double(longRunning))
        let settings = summary.settings
        if let rate = settings.rate, meanRunTime != nil { load = min(load, Double(rate) / 1000 * runSeconds) }
        if let concurrency = settings.concurrency { load = min(load, Double(concurrency)) }
        // What runs keeps its slot, also in a queue that gives out nothing more.
        if settings.isPaused { load = min(load, Double(running)) }
        desiredSlots = max(load, running > 0 || ready > 0 && !settings.isPaused ? 1 : 0)
    }
}

extension ClusterService {
    public func scalingReport(at now: Timestamp) async -> ScalingReport {
        async let queues = queueSummaries()
        async let workerList = workerList()
        return ScalingReport(await queues, await workerList.nodes, at: now)
    }
}

extension Limits {
    /// What is ready is to be worked off within this.
    static let backlogDrainTime = Duration.seconds(60)
    /// How much of the slots is to be used: tasks that find all of them busy wait.
    static let targetSlotUtilization = 0.7
    /// Nodes that a cluster needs as a store: with fewer no majority outlives the loss of one.
    static let minimumStorageNodes = 3
}
