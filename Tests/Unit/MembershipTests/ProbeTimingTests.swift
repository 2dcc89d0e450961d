import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct ProbeTimingTests {
    static func makeEstimator(_ samples: [Int64]) -> RoundTripEstimator {
        var roundTrip = RoundTripEstimator()
        for sample in samples { _ = roundTrip.addSampleAndCheckMedianChanged(.milliseconds(sample)) }
        return roundTrip
    }

    @Test(
        arguments: [
            ([], 0), ([7], 7), ([7, 9], 9), ([1, 100, 3], 3), (Array(repeating: 5, count: 40), 5),
            // Only the last 15 samples count.
            (Array(repeating: 1, count: 30) + Array(repeating: 200, count: 7), 1),
            (Array(repeating: 1, count: 30) + Array(repeating: 200, count: 8), 200),
            (Array(1...40), 33),
        ] as [([Int64], Int64)])
    func medianCoversLastFifteenSamples(_ samples: [Int64], _ median: Int64) {
        #expect(Self.makeEstimator(samples).median == .milliseconds(median))
    }

    @Test func addingSampleReportsWhetherMedianChanged() {
        var roundTrip = RoundTripEstimator()
        let medianChanged = [3, 3, 9, 1, 4].map { roundTrip.addSampleAndCheckMedianChanged(.milliseconds($0)) }
        // The sorted samples are: 3; 3 3; 3 3 9; 1 3 3 9; 1 3 3 4 9.
        #expect(medianChanged == [true, false, false, false, false])
        let rising = roundTrip.addSampleAndCheckMedianChanged(.milliseconds(9))
        #expect(rising)
    }

    /// The arguments are the round-trip time and the expected probe duration, in milliseconds.
    @Test(arguments: [(0, 200), (40, 200), (41, 205), (200, 1000), (400, 2000), (3000, 2000)] as [(Int64, Int64)])
    func probeDurationIsFiveRoundTripsClampedToOneToTenPeriods(_ roundTrip: Int64, _ probe: Int64) {
        let timing = ProbeTiming(GossipProtocol.Settings(), roundTrip: .milliseconds(roundTrip))
        #expect(timing.probe == .milliseconds(probe))
        #expect(timing.timeout == .milliseconds(probe) * 2 / 5)
        #expect(timing.timeout + timing.nackDelay < timing.probe)
    }

    /// Returns a rig that has run for one minute with peers that ack each ping after the given delays.
    static func makeRig(ackDelays delays: [String: Duration]) -> GossipRig {
        var rig = GossipRig(peers: delays.keys.sorted())
        var acks: [(at: Instant, host: String, sequence: UInt32)] = []
        let end = rig.now + .seconds(60)
        while true {
            let ack = acks.min { $0.at < $1.at }
            let next = min(ack?.at ?? .distantFuture, rig.machine.nextDeadline)
            if next > end { break }
            rig.now = max(rig.now, next)
            var effects: [GossipProtocol.Effect] = []
            if let ack, ack.at == next {
                acks.removeAll { $0.sequence == ack.sequence }
                effects = rig.receive(.ack(sequence: ack.sequence, of: id(ack.host)), from: ack.host)
            } else {
                effects = rig.handle(.tick)
            }
            for case .send(let message, let target) in effects {
                guard case .ping(let sequence, _) = message.body, let delay = delays[target.host] else { continue }
                acks.append((rig.now + delay, target.host, sequence))
            }
        }
        return rig
    }

    @Test func timeoutsAdaptToSlowNetworkWithoutSuspicion() {
        let rig = Self.makeRig(ackDelays: ["b": .milliseconds(150), "c": .milliseconds(160), "d": .milliseconds(170)])
        #expect(rig.machine.pacing.timing.probe >= .milliseconds(750))
        #expect(rig.machine.localHealthScore == 0)
        #expect(["b", "c", "d"].map { rig.state($0) } == [.alive, .alive, .alive])
    }

    @Test func oneSlowMemberDoesNotLengthenProbes() {
        let rig = Self.makeRig(ackDelays: ["b": .milliseconds(150), "c": .milliseconds(1), "d": .milliseconds(1)])
        #expect(rig.machine.pacing.timing.probe == .milliseconds(200))
    }

    @Test func suspicionTimeoutScalesWithProbeDuration() {
        var rig = Self.makeRig(ackDelays: ["b": .milliseconds(200), "c": .milliseconds(200)])
        #expect(rig.machine.pacing.timing.probe == .seconds(1))
        _ = rig.receiveRumors([suspect("b", by: "c"), suspect("b", by: "a")], from: "c")
        let suspicion = rig.machine.suspicions.first
        #expect(suspicion?.shortest == .seconds(4))
        #expect(suspicion?.longest == .seconds(24))
    }
}
