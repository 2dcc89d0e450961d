public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// Answer of `GET /api/scaling`: what the tasks of the last minute want.
public struct ScalingDocument: EncodedDocument {
    public struct Queue: EncodedDocument {
        public var name: String
        /// Tasks a second.
        public var arrivalRate: Double
        /// Nil: nothing of it has run.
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
    /// Always empty: while a node does not answer there is no document.
    public var missing: [String]

    enum CodingKeys: String, CodingKey {
        case slots
        case slotsWanted = "slots_wanted"
        case nodes
        case nodesWanted = "nodes_wanted"
        case queues, missing
    }

    /// - Parameter name: lists only this queue. An unknown queue is listed as idle, because KEDA treats a missing value as an error.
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
