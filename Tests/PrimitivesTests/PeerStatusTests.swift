import ApusPrimitives
import Testing

@Suite struct PeerStatusTests {
    @Test func theShareOfKeysTakesEveryNumberOfANeighbour() {
        #expect(PeerStatus.Keys(count: .max, bytes: .max, limit: 0).tightShare == .max)
        #expect(PeerStatus.Keys(count: 1, bytes: 95 << 20, limit: 100 << 20).tightShare == 95)
        #expect(PeerStatus.Keys(count: 1, bytes: 1 << 20, limit: 100 << 20).tightShare == nil)
    }
}
