/// The response body of `GET /api/scaling`: how many execution slots and nodes are needed to handle the load of the
/// last minute.
public struct ScalingDocument: ResponseDocument {
    public struct Queue: ResponseDocument {
        @Field("name") public var name: String
        @Field("arrival_rate", "Tasks submitted per second.") public var arrivalRate: Double
        /// The estimated run time of one task, in seconds. Nil if no task has run.
        @Field(
            "run_seconds",
            "Mean task run time over the last minute. If no task finished in that minute, this is the run time so far of the longest-running task."
        )
        public var runSeconds: Double?
        @Field("ready") public var ready: Int
        @Field("running") public var running: Int
        /// At least 1 while the queue has tasks, because run times cannot be measured without a slot.
        @Field("slots_wanted") public var slotsWanted: Double

        public init() {}

        init(idle name: String) {
            self.name = name
            arrivalRate = 0
            ready = 0
            running = 0
            slotsWanted = 0
        }
    }

    @Field("slots", "Total slots on the nodes that responded.") public var slots: Int
    @Field("slots_wanted", "Slots needed on the nodes. Excludes the tasks of workers, SQS consumers and endpoints.")
    public var slotsWanted: Int
    @Field("nodes") public var nodes: Int
    @Field(
        "nodes_wanted",
        "Nodes needed at the current number of slots per node. At least 3, because nodes also store replicas.")
    public var nodesWanted: Int
    @Field("queues") public var queues: [Queue]
    /// The nodes that did not respond. Always empty in a successful response, because the request fails if any node
    /// does not respond.
    @Field("missing", schema: Schemas.missing) public var missing: [String]

    public init() {}

    /// Removes all other queues. An unknown queue is listed as idle, because the KEDA autoscaler treats a missing value
    /// as an error.
    public mutating func keepOnlyQueue(named name: String) {
        queues = [queues.first { $0.name == name } ?? Queue(idle: name)]
    }
}
