import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct SuspicionTests {
    func makeSuspicion(needed: Int) -> Suspicion {
        Suspicion(
            of: id("b"), at: .zero, by: name("c"), shortest: .seconds(2), longest: .seconds(30),
            grace: .milliseconds(500), confirmationsNeeded: needed)
    }

    func deadlineSeconds(_ suspicion: Suspicion) -> Double { (suspicion.deadline - .zero).secondsValue }

    @Test func timeoutShrinksLogarithmicallyWithConfirmations() {
        var three = makeSuspicion(needed: 3)
        #expect(deadlineSeconds(three) == 30)
        // With c confirmations, the timeout is 30 - 28 x log(c + 1) / log(4) seconds: 16, 7.81 and 2.
        for (accuser, expected) in [("d", 16.0), ("e", 7.81), ("f", 2.0)] {
            let isCounted = three.addConfirmationIfNew(from: name(accuser), at: .zero)
            #expect(isCounted)
            #expect(abs(deadlineSeconds(three) - expected) < 0.001 + 0.001 * expected)
        }
    }

    @Test func eachAccuserCountsOnce() {
        var two = makeSuspicion(needed: 2)
        let first = two.addConfirmationIfNew(from: name("c"), at: .zero)
        let second = two.addConfirmationIfNew(from: name("d"), at: .zero)
        let repeated = two.addConfirmationIfNew(from: name("d"), at: .zero)
        #expect([first, second, repeated] == [false, true, false])
        #expect(two.confirmations == 1)
    }

    @Test func surplusAccusersAreIgnored() {
        var two = makeSuspicion(needed: 2)
        let counted = ["d", "e", "f"].map { two.addConfirmationIfNew(from: name($0), at: .zero) }
        #expect(counted == [true, true, false])
        #expect(two.accusers.count == 3)
        #expect(deadlineSeconds(two) == 2)
    }

    @Test func timeoutIsMinimalWhenNoConfirmationIsNeeded() { #expect(deadlineSeconds(makeSuspicion(needed: 0)) == 2) }

    @Test func exitProofCountsAsConfirmation() {
        var one = makeSuspicion(needed: 1)
        one.recordExitProof(at: .zero)
        #expect(deadlineSeconds(one) == 2)
    }

    /// The arguments are the time of the confirmation and the resulting deadline, in seconds.
    @Test(arguments: [(0, 2), (1, 2), (1.75, 2.25), (10, 10.5), (29, 29.5), (29.75, 30)])
    func lateConfirmationLeavesOneProbeDuration(_ seconds: Double, _ deadline: Double) {
        let now = Instant(nanoseconds: Int64(seconds * 1e9))
        var confirmed = makeSuspicion(needed: 1)
        let isCounted = confirmed.addConfirmationIfNew(from: name("d"), at: now)
        #expect(isCounted)
        #expect(self.deadlineSeconds(confirmed) == deadline)
        var proven = makeSuspicion(needed: 1)
        proven.recordExitProof(at: now)
        #expect(self.deadlineSeconds(proven) == deadline)
    }

    @Test func localPausePostponesDeadline() {
        var one = makeSuspicion(needed: 0)
        one.postpone(by: .seconds(5))
        #expect(deadlineSeconds(one) == 7)
    }
}
