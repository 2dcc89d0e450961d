public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// The response body of `GET /api/scaling`: the slots and nodes that the last minute's load requires.
public struct ScalingDocument: EncodedDocument {
    public struct Queue: EncodedDocument {
        public var name: String
        /// Tasks submitted per second.
        public var arrivalRate: Double
        /// The mean run time of the queue's tasks, in seconds. Nil if no task has run.
        public var runSeconds: Double?
        public var ready: Int
        public var running: Int
        public var slotsWanted: Double

        enum CodingKeys: String, CodingKey {
            case name
            case arrivalRate = "arrival_rate"
            case runSeconds = "run_seconds"
            case ready, running
            case slotsWanted = "slots_wanted"
        }
    }

    public var slots: Int
    public var slotsWanted: Int
    public var nodes: Int
    public var nodesWanted: Int
    public var queues: [Queue]
    /// Always empty, because the request fails if any node does not respond.
    public var missing: [String]

    enum CodingKeys: String, CodingKey {
        case slots
        case slotsWanted = "slots_wanted"
        case nodes
        case nodesWanted = "nodes_wanted"
        case queues, missing
    }

    /// - Parameter name: If set, lists only this queue. An unknown queue is listed as idle, because KEDA treats a
    ///   missing value as an error.
    public init(_ report: ScalingReport, only name: String? = nil) {
        slots = report.slots
        slotsWanted = report.desiredSlots
        nodes = report.nodes
        nodesWanted = report.desiredNodes
        queues = report.queues.map { queue in
            Queue(
                name: queue.name, arrivalRate: queue.arrivalRate, runSeconds: queue.meanRunTime?.secondsValue,
                ready: queue.ready, running: queue.running, slotsWanted: queue.desiredSlots)
        }
        if let name {
            let idle = Queue(name: name, arrivalRate: 0, runSeconds: nil, ready: 0, running: 0, slotsWanted: 0)
            queues = [queues.first { $0.name == name } ?? idle]
        }
        missing = report.missing.map(\.rawValue)
    }
}
