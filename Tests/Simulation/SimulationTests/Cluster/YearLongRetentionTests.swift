import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Simulates a year of normal use with changing names, and checks that a node retains no more state at the end than
/// after the first day.
///
/// A simulated day lasts two seconds, and the retention limits are about a thousandth of the real ones.
@Suite(.secondTier) struct YearLongRetentionTests {
    fileprivate static let day = Duration.seconds(2)
    fileprivate static let month = day * 30

    private static var settings: WorldSettings {
        var settings = WorldSettings(seed: 41, nodes: 3)
        settings.drift = 0
        settings.journalSegmentBytes = 64 << 10
        settings.workerTypeRetention = month
        settings.memberRetention = month
        settings.firingRetention = UInt64(day.milliseconds)
        settings.retention.cachedOutcomes = 10
        settings.retention.deadLetterMilliseconds = month.milliseconds
        return settings
    }

    /// Drives the cluster one day at a time. It is `@unchecked Sendable` because only the test's thread uses it.
    private final class DailyWorkload: @unchecked Sendable {
        let world: World
        var accepted = 0
        var rejected: [String] = []

        init(_ settings: WorldSettings) {
            world = World(settings)
            for node in world.nodes { node.start() }
        }

        deinit { world.shutDown() }

        private func spec(_ day: Int, _ outcome: HandlerScript.Outcome = .completes) -> TaskSpec {
            var spec = TaskSpec(
                type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 5, outcome: outcome).payload)
            spec.queue = "week-\(day / 7)"
            return spec
        }

        private func name(_ text: String) -> NodeName { NodeName(text) ?? { preconditionFailure("invalid name") }() }

        /// Submits one day's workload.
        func runDay(_ day: Int) {
            let running = world.runningNodes.filter { $0.state == .up }
            guard !running.isEmpty else { return }
            let node = running[day % running.count]
            var keyed = spec(day)
            keyed.idempotency = TaskSpec.Idempotency(
                key: "order \(day)", body: BodyDigest(high: 1, low: UInt64(day)),
                window: UInt64(YearLongRetentionTests.day.milliseconds))
            var reminder = spec(day)
            reminder.delay = UInt64(YearLongRetentionTests.day.milliseconds * 5)
            let specs = [spec(day), spec(day), spec(day, .failsPermanently), keyed, reminder]
            node.callService({ await $0.submission.submit(specs) }) { [self] outcomes in
                for outcome in outcomes ?? [] {
                    if case .accepted = outcome { accepted += 1 } else { rejected.append("day \(day): \(outcome)") }
                }
            }
            let steps = (0..<3).map { index in
                WorkflowDraft.Step(ref: "step-\(index)", spec: spec(day), parents: index > 0 ? [index - 1] : [])
            }
            node.callService({ await $0.submission.submit(WorkflowDraft(steps: steps)) }) { _ in }
            let request = LeaseRequest(worker: name("worker-\(day)"), taskTypes: ["version-\(day / 7)"])
            node.callService({ await $0.workers.leaseTasks(request) }) { _ in }
            if day % 7 == 0 {
                let draft = ScheduleDraft(
                    name: "report-\(day / 7)", timing: .interval(UInt64(YearLongRetentionTests.day.milliseconds)),
                    task: spec(day))
                node.callService({ await $0.schedules.setSchedule(draft) }) { _ in }
                node.callService({ await $0.settings.changeSettings(.deleteSchedule("report-\(day / 7 - 1)")) }) { _ in
                }
            }
            // Every three weeks, a node is replaced by one with a new name.
            if day % 21 == 20, let oldest = running.first {
                day % 2 == 0 ? oldest.leave() : oldest.crash(.kill)
                world.addNode(seeds: world.runningNodes.suffix(2).map(\.index)).start()
            }
        }

        func run(through days: Range<Int>) {
            for day in days {
                runDay(day)
                world.run(for: YearLongRetentionTests.day)
            }
        }

        /// Runs without load until all time-limited state has expired: dead letters, names, delays, and the ten minutes
        /// for which workers stay listed.
        func idleUntilStateExpires(after day: Int) {
            world.runningNodes[0].callService({ await $0.settings.changeSettings(.deleteSchedule("report-\(day / 7)")) }
            ) {
                _ in
            }
            world.run(for: .seconds(620))
        }

        /// The largest size of each table on any node. Schedule marks are stored as keys but are excluded from that
        /// count.
        var sizes: [String: Int] {
            world.runningNodes.reduce(into: [:]) { all, node in
                var sizes = node.inspect { $0.collectionSizes } ?? [:]
                let marks =
                    node.inspect { $0.servedLedgers.flatMap { Self.scheduleMarks(in: $0.copy.state.keys) }.count } ?? 0
                sizes["keys", default: 0] -= marks
                all.merge(sizes, uniquingKeysWith: max)
            }
        }

        /// The number of tasks in each ledger replica, per node.
        var copies: [[String]] {
            world.runningNodes.map { node in
                node.inspect { $0.copies.map { "\($0.id): \($0.state.tasks.count)" } } ?? []
            }
        }

        /// The schedules that have a recorded firing.
        var firedSchedules: Set<String?> {
            let ledgers = world.runningNodes.flatMap { $0.inspect { $0.servedLedgers } ?? [] }
            return Set(ledgers.flatMap { Self.scheduleMarks(in: $0.copy.state.keys) }.map(\.name.orderingKey))
        }

        private static func scheduleMarks(in keys: KeyBindings) -> [KeyBinding] {
            keys.allBindings.filter { $0.lastFiringTime != nil }
        }
    }

    /// Upper bounds for the tables that a single day does not fill.
    private static let bounds = [
        // There are ledgers for three nodes, two that departed nodes left, and one that is being retired. Each has its outcomes and two
        // replicas. One node may be the primary of all ledgers except the other two nodes' own.
        "ledgers": 6, "outcomes": 4 * 10, "tasks": 4 * 10, "copied tasks": 50,
        "journal bytes": 2 * settings.journalSegmentBytes,
        // These entries are retained for a real hour or day, which here exceeds the nine weeks that a node lives.
        "queues_with_metrics": 10, "task_types_of_nodes": 5, "lost_links": 2,
    ]

    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func retainedStateDoesNotGrowOverAYear() {
        let workload = DailyWorkload(Self.settings)
        workload.world.run(for: .seconds(10))
        workload.run(through: 0..<1)
        let first = workload.sizes
        var peak = first
        for day in 1..<84 {
            workload.run(through: day..<day + 1)
            peak.merge(workload.sizes, uniquingKeysWith: max)
        }
        workload.run(through: 84..<365)
        #expect(workload.rejected.isEmpty, "\(workload.rejected.prefix(3))")
        #expect(workload.accepted > 1700)
        #expect(workload.firedSchedules.count >= 52, "one schedule for each week")
        // Under load, nodes hold one month of age-limited state, distributed randomly among them.
        for (table, size) in workload.sizes.sorted(by: { $0.key < $1.key }) {
            let before = peak[table] ?? 0
            // A node may own the ledger of a departed node now, although none did in the first weeks.
            let bound = table == "outcomes" ? before * 2 : max(before * 3 / 2, before + 3)
            #expect(size <= bound, "\(table): \(before) after weeks")
        }
        workload.idleUntilStateExpires(after: 364)
        for (table, size) in workload.sizes.sorted(by: { $0.key < $1.key }) {
            #expect(size <= Self.bounds[table] ?? first[table] ?? 0, "\(table); copies: \(workload.copies)")
        }
    }
}
