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
            slow.answered(name, after: .milliseconds(wait), distance: .milliseconds(distance), at: now)
        }
        #expect(slow.contains(name, at: now) == isSlow)
        #expect(!slow.contains(name, at: now + Limits.slowBackupMemory))
    }

    @Test func nobody_is_judged_while_the_own_disk_is_slow() {
        var slow = SlowBackups()
        slow.lookAtOwn(durable: 7, isWaiting: true, at: .zero)
        slow.lookAtOwn(durable: 7, isWaiting: true, at: Instant.zero + Limits.slowAnswer + .milliseconds(1))
        func judge(at now: Instant) -> Bool {
            for _ in 0..<Limits.slowAnswers { slow.answered(name, after: .seconds(1), distance: .zero, at: now) }
            return slow.contains(name, at: now)
        }
        #expect(!judge(at: Instant.zero + .seconds(5)))
        #expect(judge(at: Instant.zero + .seconds(20)))
    }

    @Test func another_backup_is_chosen_and_the_slow_one_released() throws {
        let candidates = ["b", "c", "d"].map { Sample.replica($0) }
        let bench = OwnerBench(backups: [candidates[0]])
        for _ in 0..<Limits.slowAnswers {
            bench.owner.ledgers[0].primary.slow.answered(
                candidates[0].name, after: .seconds(1), distance: .zero, at: bench.now)
        }
        func look() -> [ReplicationEffect] {
            var effects: [OwnerEffect] = []
            bench.owner.lookAfterReplicas(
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
