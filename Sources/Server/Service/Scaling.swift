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
        public var run: Duration?
        public var ready: Int
        public var running: Int
        /// At least one while there are tasks: who has none, and asks for none, never learns how long they take.
        public var slotsWanted: Double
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
    public var slotsWanted: Int {
        let load = queues.reduce(0) { $0 + $1.load }.rounded(.up)
        return Int(min(max(load, queues.contains { $0.slotsWanted > 0 } ? 1 : 0), 1e9))
    }

    /// With as many slots a node as now. Each keeps tasks, too, so there are never fewer than `Limits.storingNodes`.
    public var nodesWanted: Int {
        guard slots > 0, nodes > 0 else { return Limits.storingNodes }
        let needed = (Double(slotsWanted) * Double(nodes) / Double(slots)).rounded(.up)
        return max(Limits.storingNodes, Int(needed))
    }

    public init(_ summaries: [QueueSummary], _ workers: [NodeWorkers], at now: Timestamp) {
        let there = workers.filter(\.isReachable)
        slots = there.reduce(0) { $0 + $1.slots.count }
        nodes = there.count
        missing = workers.filter { !$0.isReachable }.map(\.node)
        var ages: [String: [Duration]] = [:]
        for slot in there.flatMap(\.slots) {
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
        let seconds = max(summary.statistics.span, Limits.meterWindow / 2).secondsValue
        arrivalRate = Double(summary.statistics.arrivals) / seconds
        run = summary.statistics.runs.mean ?? ages.max()
        ready = summary.depth[.pending] ?? 0
        running = summary.depth[.processing] ?? 0
        let runSeconds = run?.secondsValue ?? 0
        let needed = (arrivalRate + Double(ready) / Limits.backlogTime.secondsValue) * runSeconds / Limits.slotUse
        // The last minute tells nothing of what runs for longer; nor of tasks that workers have, if none has ended.
        let long = run == nil ? running : ages.count { $0 > Limits.meterWindow }
        load = max(needed, Double(long))
        let settings = summary.settings
        if let rate = settings.rate, run != nil { load = min(load, Double(rate) / 1000 * runSeconds) }
        if let concurrency = settings.concurrency { load = min(load, Double(concurrency)) }
        // What runs keeps its slot, also in a queue that gives out nothing more.
        if settings.isPaused { load = min(load, Double(running)) }
        slotsWanted = max(load, running > 0 || ready > 0 && !settings.isPaused ? 1 : 0)
    }
}

extension ClusterService {
    public func scaling(at now: Timestamp) async -> ScalingReport {
        async let queues = queues()
        async let workforce = workforce()
        return ScalingReport(await queues, await workforce.nodes, at: now)
    }
}

extension Limits {
    /// What is ready is to be worked off within this.
    static let backlogTime = Duration.seconds(60)
    /// How much of the slots is to be used: tasks that find all of them busy wait.
    static let slotUse = 0.7
    /// Nodes that a cluster needs as a store: with fewer no majority outlives the loss of one.
    static let storingNodes = 3
}
