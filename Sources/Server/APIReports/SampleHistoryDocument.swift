public import ApusAPIModel
public import ApusPrimitives
public import ApusService

/// Answer of `GET /api/history`: a number for each second, oldest first, and null where nothing is known.
public struct SampleHistoryDocument: EncodedDocument {
    public struct Node: EncodedDocument {
        /// Tasks that ended in that second, and that were accepted.
        public var done: [UInt32?]
        public var failed: [UInt32?]
        public var accepted: [UInt32?]
        /// At its end.
        public var ready: [UInt32?]
        public var running: [UInt32?]
        /// Seconds that the oldest ready task had been waiting.
        public var oldest: [Double?]
    }

    /// The first second.
    public var from: Timestamp
    /// Seconds from one number to the next.
    public var step: Int
    public var nodes: [String: Node]
    /// Nodes that did not answer.
    public var missing: [String]

    /// - Parameter until: the end of the last second.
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
