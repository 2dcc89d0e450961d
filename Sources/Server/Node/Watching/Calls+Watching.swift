import ApusPrimitives
import ApusWire

// What nodes ask each other while somebody watches the cluster.
extension Call {
    static var pulse: Call<Void, NodePulse> {
        .init(.pulse, from: .members, .none, .nodePulse, in: \.activity) { activity, _, _ in activity.pulse() }
    }

    /// So many seconds of the past.
    static var moments: Call<UInt64, [NodeMoment]> {
        .init(.moments, from: .members, .number, .nodeMoments, in: \.activity) { activity, seconds, _ in
            activity.past(Int(clamping: seconds))
        }
    }
}

extension Codec {
    static var nodePulse: Codec<NodePulse> { .init({ $0.nodePulse($1) }, { try $0.nodePulse() }) }
    static var nodeMoment: Codec<NodeMoment> { .init({ $0.nodeMoment($1) }, { try $0.nodeMoment() }) }
    static var nodeMoments: Codec<[NodeMoment]> { .array(of: .nodeMoment, upTo: Limits.moments, "moments") }
}
