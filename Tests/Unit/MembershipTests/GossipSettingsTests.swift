import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct GossipSettingsTests {
    let settings = GossipProtocol.Settings()
    let timing = ProbeTiming(GossipProtocol.Settings(), roundTrip: .milliseconds(40))

    @Test func retransmitLimitGrowsLogarithmically() {
        #expect(
            [1, 2, 9, 10, 99, 100, 256].map { settings.retransmitLimit(memberCount: $0) } == [4, 4, 4, 8, 8, 12, 12])
    }

    @Test func requiredConfirmationsAreCappedByClusterSize() {
        #expect([1, 2, 3, 4, 5, 256].map { settings.confirmationsNeeded(memberCount: $0) } == [0, 0, 1, 2, 2, 2])
    }

    @Test func minimumSuspicionIsFourPeriodsUpToTenMembers() {
        #expect(settings.minimumSuspicionTimeout(memberCount: 3, timing: timing) == .milliseconds(800))
        let hundred = settings.minimumSuspicionTimeout(memberCount: 100, timing: timing).secondsValue
        #expect(abs(hundred - 1.6) < 1e-9)
    }

    @Test func timeoutsFitWithinProbeDuration() {
        #expect(timing.probe == settings.period)
        #expect(timing.timeout == .milliseconds(80))
        let slow = ProbeTiming(settings, roundTrip: .milliseconds(200))
        #expect(slow.timeout == .milliseconds(400))
        for timing in [timing, slow] { #expect(timing.timeout + timing.nackDelay < timing.probe) }
    }

    @Test func joinDelayDoublesUpToMaximum() {
        let delays = [0, 1, 2, 5, 6, 40].map { settings.joinDelay(failedAttempts: $0).milliseconds }
        #expect(delays == [200, 400, 800, 6400, 10_000, 10_000])
    }

    @Test(arguments: [
        (1.0, 0.0), (2, 0.693_147_180_56), (10, 2.302_585_092_994), (256, 5.545_177_444_48), (0.5, -0.693_147_180_56),
    ])
    func logarithmMatchesNaturalLogarithm(_ value: Double, _ expected: Double) {
        #expect(abs(naturalLogarithm(value) - expected) < 1e-10)
    }
}
