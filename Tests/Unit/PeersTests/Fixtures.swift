import ApusPrimitives
import Testing

@testable import ApusPeers

func nodeID(_ name: String, _ generation: UInt64 = 1) throws -> NodeID {
    NodeID(name: try #require(NodeName(name)), generation: Generation(generation))
}

extension FrameParser {
    mutating func append(_ bytes: some Collection<UInt8>) { Array(bytes).withUnsafeBytes { append($0) } }
}
