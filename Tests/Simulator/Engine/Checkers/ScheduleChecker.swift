import ApusNodeCore
import ApusPrimitives
import ApusSchedules
import ApusTaskLedger
import ApusViews
import ApusWire

/// Judges whether schedules fire, once the cluster is well again: in a stretch of time in which nothing changes, their homes
/// decide about every time that their own clocks come to. (That no time has two tasks is judged when these are met:
/// `SubmittedSchedules`.)
///
/// `@unchecked`: only touched by the world's thread.
final class ScheduleChecker: @unchecked Sendable {
    /// How late a firing may be decided.
    private static let maxDelayMilliseconds: Int64 = 3000

    private struct Baseline {
        var view: UInt64
        /// Of each node.
        var clocks: [Timestamp]
        var starts: [Int]
    }

    private let world: World
    private let plan: SimulationPlan
    private let groundTruth: GroundTruth
    private var baseline: Baseline?
    /// Times that were judged.
    private(set) var checkCount = 0

    init(_ plan: SimulationPlan, _ groundTruth: GroundTruth) {
        self.plan = plan
        self.groundTruth = groundTruth
        world = groundTruth.world
    }

    private func wallClockTimes() -> [Timestamp] {
        world.nodes.map { Timestamp(milliseconds: Int64($0.clock.microsecondsSince1970 / 1000)) }
    }

    /// The stretch begins.
    func beginObservation(isHealthy: Bool) {
        guard isHealthy, let view = groundTruth.view else { return }
        baseline = Baseline(view: view.number, clocks: wallClockTimes(), starts: world.nodes.map(\.startCount))
    }

    /// The stretch ends.
    func endObservation() -> Violation? {
        // Where clocks were set, times have come before, or never come.
        guard let baseline, let view = groundTruth.view, view.number == baseline.view,
            world.nodes.map(\.startCount) == baseline.starts,
            !plan.faults.contains(where: { $0.kind == .clockJump }), plan.options["room"] >= 1000,
            plan.options["keyroom"] == 0
        else { return nil }
        let clocks = wallClockTimes()
        for schedule in view.settings.schedules where !schedule.isPaused {
            let shard = KeyShard(of: TaskSpec.scheduleOrderingKey(for: schedule.name), in: .ordering)
            guard let ledger = view.ledger(view.shards[Int(shard.rawValue)]),
                groundTruth.exemptLedgers[ledger.id] == nil,
                let home = groundTruth.nodeIndex(named: ledger.primary.name), home < baseline.clocks.count,
                let timing = timing(of: schedule),
                // A key that is on its way to another home is not bound meanwhile.
                view.moves.allSatisfy({ $0.shard != shard })
            else { continue }
            var time = max(baseline.clocks[home], schedule.since)
            let until = Timestamp(milliseconds: clocks[home].milliseconds - Self.maxDelayMilliseconds)
            while let next = timing.next(after: time), next <= until {
                time = next
                checkCount += 1
                let firing = Firing(schedule: schedule.name, version: schedule.version, time: next)
                let spec = TaskSpec(type: "t").task(of: firing, delay: 0)
                guard let key = spec.idempotency?.key else { continue }
                let name = KeyName(key: key, orderingKey: spec.orderingKey)
                let isBound =
                    world.nodes[home].inspect { core in
                        core.servedLedgers.contains { $0.copy.id == ledger.id && $0.copy.state.keys[name] != nil }
                    } ?? true
                guard !isBound else { continue }
                let problem = world.nodes[home].inspect { $0.problem(ofSchedule: schedule.name) } ?? nil
                // Those that wait in its queue may be as many as that takes: it fires when there is room.
                if let problem, problem.hasSuffix("is full"), hasBoundedQueue(schedule, view) { break }
                return Violation(
                    .notFired,
                    "\(schedule.name), version \(schedule.version), was to fire at \(next.milliseconds); it is "
                        + "\(clocks[home].milliseconds) at its home, node \(home), and nothing is decided"
                        + (problem.map { ": \($0)" } ?? ""),
                    at: world.now)
            }
        }
        return nil
    }

    /// Whether the queue of its tasks takes only so many of them.
    private func hasBoundedQueue(_ schedule: ScheduleSettings, _ view: View) -> Bool {
        // Dropped: no view has such a task.
        guard let spec = try? TaskSpec(encoded: schedule.task) else { return false }
        let queue = view.settings.queue(spec.queue)
        return queue.maxLength != nil || queue.maxBytes != nil
    }

    private func timing(of schedule: ScheduleSettings) -> ScheduleTiming? {
        switch schedule.timing {
        case .interval(let milliseconds):
            return .interval(milliseconds: Int64(milliseconds), from: schedule.since)
        case .cron(let text, _):
            // All that clients of a run ask for are the same in any zone.
            guard let expression = try? CronExpression(text) else { return nil }  // Dropped: no client asks for it.
            return .cron(CronTimes(expression, in: .utc))
        }
    }
}
