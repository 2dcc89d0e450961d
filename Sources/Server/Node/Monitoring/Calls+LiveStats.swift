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
        .init(.samples, from: .members, .uint64, .nodeStatsSamples, by: \.liveStats) { liveStats, seconds, _ in
            liveStats.recentSamples(seconds: Int(clamping: seconds))
        }
    }
}

extension Codec {
    static var nodeStatsSamples: Codec<[NodeStatsSample]> {
        nodeStatsSample.array(upTo: Limits.statsSamples, "samples")
    }
}
