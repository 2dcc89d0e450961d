import ApusPrimitives
import Testing

@testable import ApusNodeCore

@Suite struct ReadinessProbesTests {
    private func mayReceiveRequests(successes: [Double], failures: [Double] = [], at second: Double) -> Bool {
        var probes = ReadinessProbes()
        for time in (successes + failures).sorted() {
            probes.record(isReady: successes.contains(time), at: .zero + .seconds(time))
        }
        return probes.mayReceiveRequests(at: .zero + .seconds(second))
    }

    @Test func loadBalancerGetsTimeForThreeFailedProbes() {
        #expect(mayReceiveRequests(successes: [0, 2], at: 3))
        #expect(mayReceiveRequests(successes: [0, 2], failures: [4, 6, 8], at: 8.9))
        #expect(!mayReceiveRequests(successes: [0, 2], failures: [4, 6, 8], at: 9))
    }

    @Test func otherProbesDoNotDelayShutdown() {
        #expect(!mayReceiveRequests(successes: [3], failures: [0, 1, 2], at: 3))
        #expect(!mayReceiveRequests(successes: [0, 3, 6], at: 6))
        #expect(!mayReceiveRequests(successes: [0, 1, 2], at: 5))
    }
}
