import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct LeasesTests {
    private let attempt = AttemptID(ledger: Sample.ledger, id: Sample.task(1), token: Sample.token(2))

    @Test func aDoubtOutlivesOtherAttemptsAndLedgers() {
        var leases = Leases(doubtful: [attempt.id: attempt])
        leases.endDoubt(about: AttemptID(ledger: attempt.ledger, id: attempt.id, token: Sample.token(1)))
        leases.endAll(of: LedgerID(2))
        #expect(leases.doubtful == [attempt.id: attempt])
        leases.endAll(of: attempt.ledger)
        #expect(leases.doubtful.isEmpty)
    }

    @Test func onlyTheRestOutlivesTheLease() {
        var leases = Leases(revoked: [attempt.id: Sample.instant(5)], doubtful: [attempt.id: attempt])
        leases.progress[attempt.id] = (attempt, TaskProgress(thousandths: 1, at: Sample.at))
        _ = leases.end(attempt.id)
        #expect(leases.doubtful.isEmpty && leases.progress.isEmpty)
        #expect(leases.needsAlarm(at: Sample.instant(5), for: attempt.id))
    }
}
