public import ApusPrimitives
public import ApusService

/// The per-second response body of `GET /api/history`. Each series has one value per second, oldest first, with null
/// for missing samples.
public struct SampleHistoryDocument: ResponseDocument {
    public struct Node: ResponseDocument {
        /// The number of tasks that completed in each second, with nil for seconds that have no sample.
        @Field("done", schema: Schemas.array(Schemas.nullable(Schemas.number))) public var done: [UInt32?]
        @Field("failed", schema: Schemas.array(Schemas.nullable(Schemas.number))) public var failed: [UInt32?]
        @Field("accepted", schema: Schemas.array(Schemas.nullable(Schemas.number))) public var accepted: [UInt32?]
        /// The number of ready tasks at the end of each second, with nil for seconds that have no sample.
        @Field("ready", schema: Schemas.array(Schemas.nullable(Schemas.number))) public var ready: [UInt32?]
        @Field("running", schema: Schemas.array(Schemas.nullable(Schemas.number))) public var running: [UInt32?]
        @Field("oldest", "How long the oldest ready task had been waiting, in seconds.") public var oldest: [Double?]

        public init() {}
    }

    @Field("from", "The time of the first sample.") public var from: Timestamp
    @Field("step", "Seconds between samples.") public var step: Int
    @Field("nodes") public var nodes: [String: Node]
    /// Nodes that did not respond.
    @Field("missing") public var missing: [String]

    public init() {}

    /// Creates the response for a period of `seconds` seconds.
    ///
    /// - Parameter until: The end of the last sampled second.
    public init(_ history: ClusterSamples, seconds: Int, until: Timestamp) {
        let first = until.milliseconds / 1000 - Int64(seconds)
        from = Timestamp(milliseconds: first * 1000)
        step = 1
        nodes = Dictionary(
            uniqueKeysWithValues: history.nodes.map { name, samples in
                (name.rawValue, Node(samples, from: first, count: seconds))
            })
        missing = history.missing.map(\.rawValue)
    }
}

extension SampleHistoryDocument.Node {
    init(_ samples: [NodeStatsSample], from first: Int64, count: Int) {
        var samplesBySecond = [NodeStatsSample?](repeating: nil, count: count)
        for sample in samples where (first..<first + Int64(count)).contains(sample.second) {
            samplesBySecond[Int(sample.second - first)] = sample
        }
        done = samplesBySecond.map { $0?.completed }
        failed = samplesBySecond.map { $0?.failed }
        accepted = samplesBySecond.map { $0?.accepted }
        ready = samplesBySecond.map { $0?.ready }
        running = samplesBySecond.map { $0?.running }
        oldest = samplesBySecond.map { $0.map { Double($0.oldestAge) / 10 } }
    }
}
