import ApusNodeCore
import ApusPrimitives
import ApusSchedules
import ApusTaskLedger
import ApusViews
import ApusWire

/// Checks that schedules fire once the cluster has recovered. During a period without view changes or restarts, the
/// node that runs a schedule must process every firing time that its own clock reaches. `SubmittedSchedules` checks
/// that no firing time has two tasks.
///
/// `@unchecked`: used only on the simulation thread.
final class ScheduleChecker: @unchecked Sendable {
    /// The maximum time by which a firing may be late.
    private static let maxDelayMilliseconds: Int64 = 3000

    private struct Baseline {
        var view: UInt64
        /// The wall-clock time of each node, by node index.
        var clocks: [Timestamp]
        var starts: [Int]
    }

    private let world: World
    private let plan: SimulationPlan
    private let groundTruth: GroundTruth
    private var baseline: Baseline?
    /// The number of firing times that were checked.
    private(set) var checkCount = 0

    init(_ plan: SimulationPlan, _ groundTruth: GroundTruth) {
        self.plan = plan
        self.groundTruth = groundTruth
        world = groundTruth.world
    }

    private func wallClockTimes() -> [Timestamp] {
        world.nodes.map { Timestamp(milliseconds: Int64($0.clock.microsecondsSince1970 / 1000)) }
    }

    /// Starts the observed period by recording the view and the clocks. Does nothing unless the cluster is healthy.
    func startObserving(isClusterHealthy: Bool) {
        guard isClusterHealthy, let view = groundTruth.view else { return }
        baseline = Baseline(view: view.number, clocks: wallClockTimes(), starts: world.nodes.map(\.startCount))
    }

    /// Ends the observed period, and checks every firing time in that period.
    func stopObservingAndCheckFirings() -> Violation? {
        // A clock jump can repeat or skip firing times.
        guard let baseline, let view = groundTruth.view, view.number == baseline.view,
            world.nodes.map(\.startCount) == baseline.starts,
            !groundTruth.mayHaveClockJumped(since: .zero)
        else { return nil }
        let clocks = wallClockTimes()
        for schedule in view.settings.schedules where !schedule.isPaused {
            let shard = KeyShard(of: TaskSpec.scheduleOrderingKey(forSchedule: schedule.name), in: .ordering)
            guard let ledger = view.ledger(view.shards[shard.rawValue]),
                groundTruth.exemptLedgers[ledger.id] == nil,
                let home = groundTruth.nodeIndex(named: ledger.primary.name), home < baseline.clocks.count,
                let timing = timing(of: schedule),
                // Skip a schedule while the shard that contains its ordering key is moving to another ledger, because
                // the schedule cannot fire during the move.
                view.moves.allSatisfy({ $0.shard != shard })
            else { continue }
            var time = max(baseline.clocks[home], schedule.since)
            let until = Timestamp(milliseconds: clocks[home].milliseconds - Self.maxDelayMilliseconds)
            while let next = timing.nextFiring(after: time), next <= until {
                time = next
                checkCount += 1
                let firing = Firing(schedule: schedule.name, version: schedule.version, time: next)
                let spec = TaskSpec(type: "t").makeSpec(forFiring: firing, delayMilliseconds: 0)
                guard let key = spec.idempotency?.key else { continue }
                let name = KeyName(key: key, orderingKey: spec.orderingKey)
                let isBound =
                    world.nodes[home].inspect { core in
                        core.servedLedgers.contains { $0.copy.id == ledger.id && $0.copy.state.keys[name] != nil }
                    } ?? true
                guard !isBound else { continue }
                let problem = world.nodes[home].inspect { $0.problemBlockingNextRun(ofSchedule: schedule.name) } ?? nil
                // A schedule whose queue or cluster is full fires when there is capacity again.
                if let problem,
                    groundTruth.applies(.rejectedFiring, if: isCapacityProblem(problem, of: schedule, in: view))
                {
                    break
                }
                return Violation(
                    .notFired,
                    "\(schedule.name), version \(schedule.version), should have fired at \(next.milliseconds); the time is "
                        + "\(clocks[home].milliseconds) at its home, node \(home), and no firing was decided"
                        + (problem.map { ": \($0)" } ?? ""),
                    at: world.now)
            }
        }
        return nil
    }

    /// Returns whether `problem` names a lack of capacity that this run's limits can cause.
    private func isCapacityProblem(_ problem: String, of schedule: ScheduleSettings, in view: View) -> Bool {
        if problem.hasSuffix("is full") { return hasBoundedQueue(schedule, in: view) }
        let hasLowLimits = plan.options["max-queued"] < 1000 || plan.options["key-bytes"] > 0
        return problem.contains("no capacity") && (hasLowLimits || MemoryChecker(world).mayLackRoom(forBatchOf: 1))
    }

    /// Returns whether the queue of the schedule's tasks has a limit on its length or bytes.
    private func hasBoundedQueue(_ schedule: ScheduleSettings, in view: View) -> Bool {
        // Dropped: a decoding error cannot occur, because a view contains only valid tasks.
        guard let spec = try? TaskSpec(encoded: schedule.task) else { return false }
        let queue = view.settings.queueSettings(named: spec.queue)
        return queue.maxLength != nil || queue.maxBytes != nil
    }

    private func timing(of schedule: ScheduleSettings) -> ScheduleTiming? {
        switch schedule.timing {
        case .interval(let milliseconds):
            return .interval(milliseconds: Int64(milliseconds), from: schedule.since)
        case .cron(let text, _):
            // The cron expressions that the simulated clients use are independent of the time zone.
            // Dropped: a parse error, as the text is valid.
            guard let expression = try? CronExpression(text) else { return nil }
            return .cron(CronTimes(expression, in: .utc))
        }
    }
}
