import ApusSimulator
import Foundation
import Synchronization

/// Mutation testing for the simulator: enables one planted bug at a time, and runs seeds until a checker detects the
/// bug. A simulator that misses known bugs gives no confidence about unknown bugs.
struct MutationRun {
    let pool: RunnerPool
    let settings: [String]
    /// The maximum number of seeds to run for each bug.
    let seeds: Int
    let from: UInt64

    /// These bugs need a timing that a thousand seeds may not produce, so they run only when `--only` names them. Unit
    /// tests cover them.
    static let rarelyFoundBugs: Set = [
        "stale-snapshot-accepted", "recovered-start-uncommitted", "offered-replica-dropped", "stored-view-not-applied",
    ]

    /// Forced options for the bugs that appear only under a rare combination of conditions. `settings` overrides these
    /// options.
    private static let settingsByBug = [
        "stale-snapshot-accepted": ["queues=4", "settings=20", "load=400", "intensity=90"],
        "stale-ready-item-kept": [
            "queues=4", "settings=20", "load=400", "expiring=50", "lookups=300", "changes=0", "intensity=0",
        ],
        "recovered-tasks-not-counted": [
            "queues=4", "settings=60", "long=200", "load=80", "crash=1000", "intensity=160",
        ],
        "recovered-start-uncommitted": ["copies=1", "poison=1", "intensity=20", "load=400"],
        "credits-before-reports": [
            "queues=4", "settings=20", "long=100", "load=120", "slots=8", "nodes=5", "latency=20000", "loss=0",
            "step-cost=0", "workers=0", "sqs=0", "scenarios=0", "workflows=0", "topics=0", "intensity=60", "crash=0",
            "join=1000", "leave=1000",
        ],
        "redrive-without-key": ["sqs=600", "key-bytes=0", "load=10", "disk=12000", "crash=1000", "intensity=400"],
        "snapshot-without-tail": [
            "segment=8192", "load=400", "crash=1000", "intensity=160", "disk=12000", "step-cost=400",
        ],
        "ballot-timeout-fixed": ["latency=150000"],
        "disowned-token-runs": ["delaying=1000", "crash=500", "latency=20000", "intensity=600", "load=400"],
        "purge-ignores-queue": ["changes=20", "queues=4", "failing=200", "permanent-failure=100"],
        "generation-from-clock": ["clock-jump=1000", "crash=1000", "intensity=160"],
        "write-error-ignored": ["full-disk=1000", "power-loss=500", "intensity=160"],
        "restarted-replica-trusted": ["truncation=1000", "old-copy=500"],
        "exited-vote-not-stored": ["kill-majority=1000", "separate-machines=0", "nodes=3"],
        "outdated-survivor-decides": ["kill-majority=1000", "separate-machines=0", "nodes=3"],
        "checkpoint-acked-early": [
            "workers=4", "isolate=1000", "crash=300", "latency=20000", "intensity=160", "long=60", "slots=8",
            "load=400",
        ],
        "change-acked-before-commit": [
            "changes=100", "load=400", "permanent-failure=200", "delayed=200", "lookups=300", "isolate=1000",
            "intensity=160",
        ],
        "settings-acked-early": ["queues=4", "settings=20", "isolate=1000", "pause=300", "intensity=160", "load=80"],
        "stale-settings-used": ["topics=200", "isolate=1000", "intensity=160"],
        "stored-view-not-applied": ["isolate-restart=1000", "intensity=100"],
        "offered-replica-dropped": ["isolate-restart=1000", "intensity=90", "separate-machines=0", "load=30"],
        "recovery-scan-unbounded": ["load=400", "intensity=90"],
        "full-scan-per-submission": ["load=400", "keyed=20"],
        "foreign-nodes-accepted": ["foreign-node=1000"],
        "replaced-node-rejoins": ["redis=1", "replacement=1", "intensity=5"],
        "empty-registry-trusted": ["redis=1", "redis-flush-join=1", "intensity=5"],
        "joining-node-seen-as-foreign": ["redis=1", "foreign-node=0"],
        "sender-policy-ignored": ["intruder=1000"],
        "plaintext-accepted": ["cluster-key=1"],
        "auth-tag-ignored": ["cluster-key=1"],
        "closed-port-is-proof": ["nodes=2", "redis=0", "separate-machines=1", "firewall=1000"],
        "keys-unicode-normalized": ["keyed=100"],
        "outcomes-use-capacity": ["max-queued=60", "load=400", "redis=1", "redis-down=1000"],
        "steps-block-eviction": [
            "redis=1", "cached-outcomes=5", "workflows=60", "queues=4", "settings=20", "load=400",
        ],
        "packed-by-bytes": ["tasks-per-step=2000"],
        "duplicate-not-coalesced": ["scenarios=40"],
        "coalesced-after-lease": ["scenarios=40"],
        "coalesced-twice": ["scenarios=40"],
        "external-completion-skipped": ["scenarios=40"],
        "signal-not-retained": ["scenarios=40"],
        "suspension-uses-retry": ["scenarios=40"],
        "resumed-early": ["scenarios=40"],
        "joined-early": ["scenarios=40"],
        "compensated-steps-not-rerun": ["scenarios=40"],
        "feature-level-not-raised": ["old-cluster=1"],
        "key-credits-before-reports": ["tenants=20", "key-bytes=0", "latency=20000"],
        "other-ledgers-not-counted": ["tenants=12", "key-bytes=0"],
        "claim-granted-out-of-turn": ["tenants=12", "key-bytes=0"],
        "merged-into-started-task": ["tenants=12", "key-bytes=0"],
        "keys-unbounded": ["key-bytes=1000", "keyed=100"],
        "outcome-cache-lost": ["redis=1", "redis-empty=500", "crash=500"],
        "priority-ignored": ["load=400", "slots=1", "long=200", "intensity=0"],
        "types-ignored": ["rare=100"],
        "local-tasks-first": ["workers=1", "load=1200", "long=1000", "quick=0", "queues=1", "intensity=5", "loss=0"],
        "worker-lease-not-renewed": [
            "workers=4", "long=200", "slots=8", "load=80", "intensity=0", "loss=0", "replacement=0",
        ],
        "at-most-once-prefetched": ["workers=4", "once=100", "load=400"],
        "limited-task-prefetched": ["workers=4", "queues=4", "settings=20", "load=400"],
        "prefetched-task-suspected": ["workers=4", "load=400"],
        "returned-lease-numbered": ["workers=4", "load=400"],
        "worker-lease-not-monitored": ["workers=4", "crash=1000"],
        "worker-at-most-once-rerun": ["workers=4", "once=60"],
        "export-outruns-ledger": ["lookups=20", "load=400", "intensity=5", "power-loss=0"],
        "list-misses-moved-ledgers": ["lookups=600", "latency=20000", "leave=1000", "intensity=160"],
        "visible-during-fencing": [
            "isolate=1000", "intensity=160", "lookups=1000", "load=80", "long=100", "delayed=100",
            "separate-machines=1", "nodes=3",
        ],
        "at-most-once-restarted": ["once=200", "long=100", "crash=1000", "intensity=160", "load=80"],
        "retries-not-counted": ["failing=100"],
        "interruption-counted-as-failure": [
            "failing=200", "disk=12000", "latency=20000", "crash=1000", "intensity=400", "load=400",
        ],
        "starts-not-reported": ["long=200", "load=80", "intensity=0", "loss=0"],
        "permit-always-granted": ["disk=80000", "pause=1000", "isolate=500", "slots=1", "intensity=160", "load=400"],
        "bound-key-adopted": ["keyed=100", "isolate=1000", "intensity=160"],
        "pause-ignored": ["queues=4", "settings=20", "load=80", "workers=4"],
        "credit-not-consumed": ["queues=4", "settings=60", "load=400"],
        "type-limit-ignored": ["queues=4", "settings=60", "long=100", "load=80"],
        "backup-acks-before-disk": [
            "sync=always", "disk=12000", "power-loss=1000", "blackout=1000", "intensity=160", "load=80",
        ],
        "counts-not-copied": ["redis=1", "cached-outcomes=5", "crash=1000", "intensity=90", "load=80"],
        "purge-not-written": ["changes=60", "failing=200"],
        "redis-before-commit": ["redis=1", "isolate=1000", "long=100", "intensity=160", "load=80"],
        "registry-write-not-retried": ["redis=1", "redis-down=1000", "redis-full=1000", "intensity=160", "load=80"],
        "needed-result-removed": ["inline=4", "redis=0", "seconds=120"],
        "waiters-dropped": ["lookups=200", "long=100", "isolate=1000", "leave=500", "intensity=160"],
        "forwarded-twice": ["max-queued=8", "load=400", "latency=20000", "reset=1000", "isolate=500", "intensity=400"],
        "not-found-despite-timeout": ["lookups=200", "crash=1000", "intensity=160"],
        "payload-checksum-ignored": ["disk-payloads=1", "payload-rot=1000", "delayed=100", "intensity=50"],
        "replayed-payloads-stay": ["disk-payloads=1", "kill-all=1000", "segment=1048576"],
        "memory-limit-ignored": ["drill=full-memory", "redis=1", "intensity=0"],
        "full-node-stays-full": ["drill=full-memory", "redis=1", "intensity=0"],
        "stalled-node-keeps-ledgers": ["drill=stalled-disk", "intensity=0"],
        "impaired-node-stays-out": ["drill=stalled-disk", "intensity=0"],
        "shared-stall-hands-over": ["drill=stall-all", "intensity=0"],
        "zones-ignored": ["topology=zones", "nodes=6", "intensity=0"],
        "result-zones-ignored": ["topology=zones", "nodes=6", "inline=4", "redis=0", "intensity=0"],
        "isolated-node-drops-replica": ["drill=mtu", "intensity=0"],
        "last-replica-abandoned": ["drill=graceful-replacement", "copies=2", "intensity=0"],
        "keys-left-on-secondaries": ["keyed=100", "join=1000", "intensity=20"],
    ]

    /// Searches for each bug, prints the results, and returns whether all bugs were found and no run failed without
    /// its bug. Such a run has found a real fault, in Apus or in a checker.
    ///
    /// The jobs take different bugs instead of different seeds, because the first seed finds most bugs.
    func detectsAllBugs(_ bugs: [String]) -> Bool {
        let remaining = Mutex(bugs[...])
        let survivors = Mutex<[String]>([])
        let realFailures = Mutex<[String]>([])
        pool.runJobs { runner in
            while let bug = remaining.withLock({ $0.popFirst() }) {
                var failures: [String] = []
                if !isDetected(bug, by: runner, realFailures: &failures) { survivors.withLock { $0.append(bug) } }
                realFailures.withLock { $0 += failures }
            }
        }
        let (names, failures) = (survivors.withLock { $0 }, realFailures.withLock { $0 })
        print(
            names.isEmpty
                ? "all \(bugs.count) planted bugs were found"
                : "\(names.count) of \(bugs.count) planted bugs survive: \(names.joined(separator: ", "))")
        for failure in failures { print(failure) }
        return names.isEmpty && failures.isEmpty
    }

    private func isDetected(_ bug: String, by runner: RunnerProcess, realFailures: inout [String]) -> Bool {
        let began = Date()
        func report(_ verdict: String, runs: Int, _ detail: String = "") {
            let seconds = ReportFormatter.formatNumber(Date().timeIntervalSince(began))
            ReportFormatter.printAndFlush(
                "\(ReportFormatter.pad(bug, toWidth: 32)) \(verdict) \(runs) runs, \(seconds) s\(detail)")
        }
        for runs in 1...seeds {
            var request = SimulationRequest(
                seed: from + UInt64(runs - 1), settings: (Self.settingsByBug[bug] ?? []) + settings)
            request.bug = bug
            if let failure = runner.run(request).failure {
                if let realFailure = describeFailureWithoutBug(request) {
                    realFailures.append(realFailure)
                    continue
                }
                report(
                    "found after", runs: runs,
                    ": seed \(request.seed), \(failure.property): \(failure.detail.prefix(160))")
                return true
            }
            // `scripts/test` stops a step that prints nothing.
            if runs.isMultiple(of: 25), runs < seeds { report("not found yet after", runs: runs) }
        }
        report("SURVIVES", runs: seeds)
        return false
    }

    private func describeFailureWithoutBug(_ request: SimulationRequest) -> String? {
        var request = request
        request.bug = nil
        guard let failure = pool.run(request).failure else { return nil }
        let arguments = (["--seed \(request.seed)"] + request.settings).joined(separator: " ")
        return "FAILED without a planted bug (\(failure.property)): scripts/simulate \(arguments)"
    }
}
