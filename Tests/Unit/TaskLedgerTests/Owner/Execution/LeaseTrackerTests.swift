import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct LeaseTrackerTests {
    private let attempt = AttemptID(ledger: Sample.ledger, id: Sample.task(1), token: Sample.token(2))

    @Test func unverifiedLeaseIsUnaffectedByOtherAttemptsAndLedgers() {
        var leases = LeaseTracker(unverified: [attempt.id: attempt])
        leases.markVerified(AttemptID(ledger: attempt.ledger, id: attempt.id, token: Sample.token(1)))
        leases.removeLeases(of: LedgerID(2))
        #expect(leases.unverified == [attempt.id: attempt])
        leases.removeLeases(of: attempt.ledger)
        #expect(leases.unverified.isEmpty)
    }

    @Test func removingALeaseKeepsOnlyItsFencingDelay() {
        var leases = LeaseTracker(revoked: [attempt.id: Sample.instant(5)], unverified: [attempt.id: attempt])
        leases.progress[attempt.id] = (attempt, TaskProgress(thousandths: 1, at: Sample.timestamp))
        _ = leases.removeLeaseReturningTimer(of: attempt.id)
        #expect(leases.unverified.isEmpty && leases.progress.isEmpty)
        #expect(leases.needsTimer(at: Sample.instant(5), for: attempt.id))
    }
}
