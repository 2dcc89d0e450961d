import ApusPrimitives
import ApusWire

// RPCs that collect live statistics while a client is monitoring the cluster.
extension Call {
    static var liveStats: Call<Void, NodeLiveStats> {
        .init(.liveStats, from: .members, .none, .nodeLiveStats, by: \.liveStats) { liveStats, _, _ in
            liveStats.liveStats()
        }
    }

    /// Returns the per-second samples for the requested number of seconds.
    static var samples: Call<UInt64, [NodeStatsSample]> {
        .init(.statsSamples, from: .members, .number, .nodeStatsSamples, by: \.liveStats) { liveStats, seconds, _ in
            liveStats.recentSamples(seconds: Int(clamping: seconds))
        }
    }
}

extension Codec {
    static var nodeLiveStats: Codec<NodeLiveStats> {
        .init({ $0.writeNodeLiveStats($1) }, { try $0.readNodeLiveStats() })
    }
    static var nodeStatsSample: Codec<NodeStatsSample> {
        .init({ $0.writeNodeStatsSample($1) }, { try $0.readNodeStatsSample() })
    }
    static var nodeStatsSamples: Codec<[NodeStatsSample]> {
        .array(of: .nodeStatsSample, upTo: Limits.statsSamples, fieldName: "moments")
    }
}
