import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks the limits per key of the queue of `TenantClients`, across all ledgers and during faults.
///
/// A handler may start long after its lease, so each check is relative to a *baseline*: the leases at a time when all
/// nodes had the current limits. Any other lease was granted later.
///
/// - **Concurrency.** When a later lease starts, at most the limit of its key's handlers run, including those from before
///   the limit. Handlers whose leases were revoked do not count, because the cluster cannot stop them.
/// - **Rate.** The later leases do not exceed the rate, plus one start for the baseline and for each view since.
final class KeyLimitChecker {
    private struct Baseline {
        let at: Instant
        let view: UInt64
        let leases: [TaskID: FencingToken]  // Bound: one entry per running task.
        var startsByKey: [String: Int] = [:]  // Bound: one entry per tenant.
    }

    private static let baselineCount = 20

    private let groundTruth: GroundTruth
    /// The first baseline under the current limits, and the most recent ones.
    private var baselines: [Baseline] = []
    private(set) var checkCount = 0

    init(_ groundTruth: GroundTruth) {
        self.groundTruth = groundTruth
        groundTruth.viewObserver = { [weak self, observer = groundTruth.viewObserver] old, new in
            observer(old, new)
            // No home can count the running tasks of a ledger without a primary.
            if Self.limits(in: old) != Self.limits(in: new) || !new.ledgers.allSatisfy(new.isAvailable) {
                self?.baselines = []
            }
        }
    }

    private static func limits(in view: View) -> KeyLimits {
        view.settings.queueSettings(named: TenantRequest.queue).perKey
    }

    func recordBaseline() {
        guard let view = groundTruth.view, !Self.limits(in: view).isEmpty, view.ledgers.allSatisfy(view.isAvailable),
            groundTruth.world.runningNodes.allSatisfy({ $0.inspect { $0.view?.number == view.number } ?? true }),
            groundTruth.currentLedgers.count == view.ledgers.count
        else { return }
        var leases: [TaskID: FencingToken] = [:]
        for record in groundTruth.leasedRecords { leases[record.id] = record.lease?.token }
        baselines.append(Baseline(at: groundTruth.world.now, view: view.number, leases: leases))
        if baselines.count > Self.baselineCount { baselines.remove(at: 1) }
    }

    func recordStart(of record: TaskRecord) {
        guard let key = record.spec.fairnessKey, groundTruth.view.map(Self.limits)?.isEmpty == false,
            !groundTruth.applies(.uncountedKey, if: baselines.isEmpty)
        else { return }
        checkCount += 1
        for index in baselines.indices where baselines[index].leases[record.id] != record.lease?.token {
            baselines[index].startsByKey[key, default: 0] += 1
        }
    }

    func violation(atStartOf record: TaskRecord) -> Violation? {
        guard let key = record.spec.fairnessKey, let view = groundTruth.view, let first = baselines.first,
            first.leases[record.id] != record.lease?.token
        else { return nil }
        let (world, limits) = (groundTruth.world, Self.limits(in: view))
        let running = groundTruth.leasedRecords.filter { other in
            other.spec.isTenantTask && other.spec.fairnessKey == key
                && world.observations.runs(of: other.id).contains { $0.token == other.lease?.token && $0.end == nil }
        }
        if let limit = limits.concurrency, running.count > limit {
            return Violation(
                .concurrencyExceeded, "the key \(key) runs \(running.map(\.id)), but its limit is \(limit)",
                at: world.now)
        }
        guard let rate = limits.rate.map({ Double($0) / 1000 }) else { return nil }
        for baseline in baselines {
            let (starts, seconds) = (
                baseline.startsByKey[key] ?? 0, Double((world.now - baseline.at).nanoseconds) / 1e9
            )
            // Allow 3% for clock drift.
            guard Double(starts) > rate * seconds * 1.03 + 1 + Double(view.number) - Double(baseline.view) else {
                continue
            }
            return Violation(
                .rateExceeded, "the key \(key) started \(starts) tasks in \(seconds) s, at a rate limit of \(rate)",
                at: world.now)
        }
        return nil
    }
}
