import ApusWire
import Testing

@Suite struct NodeStatusTests {
    @Test func keyUsageWarningHandlesExtremeValuesFromPeers() {
        #expect(NodeStatus.Keys(count: .max, bytes: .max, limit: 0).warningPercent == .max)
        #expect(NodeStatus.Keys(count: 1, bytes: 95 << 20, limit: 100 << 20).warningPercent == 95)
        #expect(NodeStatus.Keys(count: 1, bytes: 1 << 20, limit: 100 << 20).warningPercent == nil)
    }
}
