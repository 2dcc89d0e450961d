import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct SlowBackupsTests {
    private let name = Sample.replica("b").name

    /// What is waited for it each time, in milliseconds, and whether others are tried in the end.
    @Test(
        arguments: [
            ([800, 800, 800, 800], 0, false), ([800, 800, 800, 800, 800], 0, true),
            ([800, 1, 800, 1, 800, 1, 800, 1, 800, 1], 0, false),
            ([800, 800, 800, 1, 800, 800, 800], 0, true), ([800, 800, 800, 800, 800], 600, false),
        ])
    func most_of_the_last_answers_count(waits: [Int64], distance: Int64, isSlow: Bool) {
        var slow = SlowBackups()
        var now = Instant.zero
        for wait in waits {
            now += .seconds(1)
            slow.recordResponse(name, after: .milliseconds(wait), roundTripAllowance: .milliseconds(distance), at: now)
        }
        #expect(slow.contains(name, at: now) == isSlow)
        #expect(!slow.contains(name, at: now + Limits.slowBackupCooldown))
    }

    @Test func nobody_is_judged_while_the_own_disk_is_slow() {
        var slow = SlowBackups()
        slow.checkLocalDisk(durable: 7, isWaiting: true, at: .zero)
        slow.checkLocalDisk(
            durable: 7, isWaiting: true, at: Instant.zero + Limits.slowResponseThreshold + .milliseconds(1))
        func judge(at now: Instant) -> Bool {
            for _ in 0..<Limits.slowResponseCount {
                slow.recordResponse(name, after: .seconds(1), roundTripAllowance: .zero, at: now)
            }
            return slow.contains(name, at: now)
        }
        #expect(!judge(at: Instant.zero + .seconds(5)))
        #expect(judge(at: Instant.zero + .seconds(20)))
    }

    @Test func another_backup_is_chosen_and_the_slow_one_released() throws {
        let candidates = ["b", "c", "d"].map { Sample.replica($0) }
        let bench = OwnerBench(backups: [candidates[0]])
        for _ in 0..<Limits.slowResponseCount {
            bench.owner.ledgers[0].primary.slowBackups.recordResponse(
                candidates[0].name, after: .seconds(1), roundTripAllowance: .zero, at: bench.now)
        }
        func look() -> [ReplicationEffect] {
            var effects: [OwnerEffect] = []
            bench.owner.performMaintenance(
                candidates: candidates, copies: 2, at: bench.now, isLinked: { _ in true }, into: &effects)
            return effects.compactMap { if case .replicate(let effect) = $0 { effect } else { nil } }
        }
        #expect(look().isEmpty)
        #expect(bench.owner.ledgers[0].primary.learner == candidates[1])
        bench.owner.ledgers[0].primary.install(viewNumber: 2, backups: Array(candidates.prefix(2)))
        let released = look().contains {
            if case .unreachable(_, _, backup: candidates[0], view: 2) = $0 { true } else { false }
        }
        #expect(released)
    }
}
