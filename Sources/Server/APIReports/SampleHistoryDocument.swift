public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// The per-second response body of `GET /api/history`. Each series has one value per second, oldest first, with null
/// for missing samples.
public struct SampleHistoryDocument: EncodedDocument {
    public struct Node: EncodedDocument {
        /// The number of tasks that completed in each second. `failed` and `accepted` are counted in the same way.
        public var done: [UInt32?]
        public var failed: [UInt32?]
        public var accepted: [UInt32?]
        /// The number of ready tasks at the end of each second.
        public var ready: [UInt32?]
        public var running: [UInt32?]
        /// How long the oldest ready task had been waiting, in seconds.
        public var oldest: [Double?]
    }

    /// The time of the first sample.
    public var from: Timestamp
    /// The number of seconds between samples.
    public var step: Int
    public var nodes: [String: Node]
    /// Nodes that did not respond.
    public var missing: [String]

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
