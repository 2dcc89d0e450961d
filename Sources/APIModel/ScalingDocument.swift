public import ApusPrimitives
public import ApusService

/// Answer of `GET /api/scaling`: what the tasks of the last minute want.
public struct ScalingDocument: Hashable, Sendable, Decodable {
    public struct Queue: Hashable, Sendable, Decodable {
        public var name: String
        /// Tasks a second.
        public var arrivalRate: Double
        /// Nil: nothing of it has run.
        public var runSeconds: Double?
        public var ready: Int
        public var running: Int
        public var slotsWanted: Double

        enum CodingKeys: String, CodingKey {
            case name, ready, running
            case arrivalRate = "arrival_rate"
            case runSeconds = "run_seconds"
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
        case slots, nodes, queues, missing
        case slotsWanted = "slots_wanted"
        case nodesWanted = "nodes_wanted"
    }

    public init(_ report: ScalingReport) {
        slots = report.slots
        slotsWanted = report.slotsWanted
        nodes = report.nodes
        nodesWanted = report.nodesWanted
        queues = report.queues.map { queue in
            Queue(
                name: queue.name, arrivalRate: queue.arrivalRate, runSeconds: queue.run?.secondsValue,
                ready: queue.ready, running: queue.running, slotsWanted: queue.slotsWanted)
        }
        missing = report.missing.map(\.rawValue)
    }
}

extension ScalingDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.object(CodingKeys.self) { object in
            object.put(.slots, slots)
            object.put(.slotsWanted, slotsWanted)
            object.put(.nodes, nodes)
            object.put(.nodesWanted, nodesWanted)
            object.put(.queues, queues)
            object.put(.missing, missing)
        }
    }
}

extension ScalingDocument.Queue: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.object(CodingKeys.self) { object in
            object.put(.name, name)
            object.put(.arrivalRate, arrivalRate)
            object.put(.runSeconds, runSeconds)
            object.put(.ready, ready)
            object.put(.running, running)
            object.put(.slotsWanted, slotsWanted)
        }
    }
}
