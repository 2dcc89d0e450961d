import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusService
import Testing

@testable import ApusSimulator
@testable import ApusTaskLedger

/// Ordinary use for a year, with names that come and go: what a node keeps at its end is what it kept after the first day.
///
/// A day takes two seconds, and bounds are about a thousandth of the real ones.
@Suite struct YearTests {
    fileprivate static let day = Duration.seconds(2)
    fileprivate static let month = day * 30

    private static var settings: WorldSettings {
        var settings = WorldSettings(seed: 41, nodes: 3)
        settings.drift = 0
        settings.journalSegmentBytes = 64 << 10
        settings.workerTypeRetention = month
        settings.memberRetention = month
        settings.firingRetention = UInt64(day.milliseconds)
        settings.spareLedgers = 2
        settings.retention.cachedOutcomes = 10
        settings.retention.outcomesWithoutRegistry = 10
        settings.retention.deadLetters = 10
        settings.retention.deadLetterMilliseconds = month.milliseconds
        return settings
    }

    /// `@unchecked`: only touched by the thread of the test.
    private final class Office: @unchecked Sendable {
        let world: World
        var accepted = 0
        var refused: [String] = []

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

        private func name(_ text: String) -> NodeName { NodeName(text) ?? { preconditionFailure("a name") }() }

        /// What people do on one day.
        func live(_ day: Int) {
            let running = world.runningNodes.filter { $0.state == .up }
            guard !running.isEmpty else { return }
            let node = running[day % running.count]
            var keyed = spec(day)
            keyed.idempotency = TaskSpec.Idempotency(
                key: "order \(day)", body: BodyDigest(high: 1, low: UInt64(day)),
                window: UInt64(YearTests.day.milliseconds))
            var reminder = spec(day)
            reminder.delay = UInt64(YearTests.day.milliseconds * 5)
            let specs = [spec(day), spec(day), spec(day, .failsPermanently), keyed, reminder]
            node.call({ await $0.submit(specs) }) { [self] outcomes in
                for outcome in outcomes ?? [] {
                    if case .accepted = outcome { accepted += 1 } else { refused.append("day \(day): \(outcome)") }
                }
            }
            let steps = (0..<3).map { place in
                WorkflowDraft.Step(ref: "step-\(place)", spec: spec(day), parents: place > 0 ? [place - 1] : [])
            }
            node.call({ await $0.submit(WorkflowDraft(steps: steps)) }) { _ in }
            let request = LeaseRequest(worker: name("worker-\(day)"), taskTypes: ["version-\(day / 7)"])
            node.call({ await $0.leaseTasks(request) }) { _ in }
            if day % 7 == 0 {
                let draft = ScheduleDraft(
                    name: "report-\(day / 7)", timing: .interval(UInt64(YearTests.day.milliseconds)), task: spec(day))
                node.call({ await $0.setSchedule(draft) }) { _ in }
                node.call({ await $0.changeSettings(.deleteSchedule("report-\(day / 7 - 1)")) }) { _ in }
            }
            // Every three weeks a machine is replaced by one with another name.
            if day % 21 == 20, let oldest = running.first {
                day % 2 == 0 ? oldest.leave() : oldest.crash(.kill)
                world.addNode(seeds: world.runningNodes.suffix(2).map(\.index)).start()
            }
        }

        func run(through days: Range<Int>) {
            for day in days {
                live(day)
                world.run(for: YearTests.day)
            }
        }

        /// Nobody works until all that is kept for a time is over: dead letters, names, delays, and the ten minutes for which workers
        /// are listed.
        func rest(after day: Int) {
            world.runningNodes[0].call({ await $0.changeSettings(.deleteSchedule("report-\(day / 7)")) }) { _ in }
            world.run(for: .seconds(620))
        }

        /// The most that any node has of each. Marks of schedules are keys, and are counted apart.
        var sizes: [String: Int] {
            world.runningNodes.reduce(into: [:]) { all, node in
                var sizes = node.inspect { $0.collectionSizes } ?? [:]
                let marks = node.inspect { $0.servedLedgers.flatMap { Self.marks(in: $0.copy.state.keys) }.count } ?? 0
                sizes["keys", default: 0] -= marks
                all.merge(sizes, uniquingKeysWith: max)
            }
        }

        /// How many tasks each node has in each of its copies.
        var copies: [[String]] {
            world.runningNodes.map { node in
                node.inspect { $0.copies.map { "\($0.id): \($0.state.tasks.count)" } } ?? []
            }
        }

        /// The schedules of which a firing is known.
        var fired: Set<String?> {
            let ledgers = world.runningNodes.flatMap { $0.inspect { $0.servedLedgers } ?? [] }
            return Set(ledgers.flatMap { Self.marks(in: $0.copy.state.keys) }.map(\.name.orderingKey))
        }

        private static func marks(in keys: KeyBindings) -> [KeyBinding] {
            (0..<Limits.keyShards).flatMap { shard in
                var room = Bound.copy.budget
                return keys.nextBindings(of: KeyShard(rawValue: UInt8(shard)), after: nil, budget: &room).bindings
            }.filter { $0.lastFiringTime != nil }
        }
    }

    /// What one day does not fill, and what it may come to.
    private static let bounds = [
        // Three nodes, the spare ones, and one that is on its way out. Each has its outcomes, and there are two copies.
        // A learner that no view has listed keeps its copy until the term changes, with the tasks of that moment.
        "ledgers": 6, "outcomes": 30, "tasks": 30, "copied tasks": 50 + 30,
        "journal bytes": 2 * settings.journalSegmentBytes,
        // These are kept for a real hour or day, so here for the nine weeks that a node lives.
        "queues_with_metrics": 10, "task_types_of_nodes": 5, "lost_links": 2,
    ]

    @Test(.enabled(if: !TestScale.isQuick, "it runs in the second tier"))
    func what_is_kept_after_a_year_is_what_was_kept_after_the_first_day() {
        let office = Office(Self.settings)
        office.world.run(for: .seconds(10))
        office.run(through: 0..<1)
        let first = office.sizes
        var most = first
        for day in 1..<84 {
            office.run(through: day..<day + 1)
            most.merge(office.sizes, uniquingKeysWith: max)
        }
        office.run(through: 84..<365)
        #expect(office.refused.isEmpty, "\(office.refused.prefix(3))")
        #expect(office.accepted > 1700)
        #expect(office.fired.count >= 52, "one schedule for each week")
        // In use there is a month of what has an age. Which node has how much of it differs by chance.
        for (what, size) in office.sizes.sorted(by: { $0.key < $1.key }) {
            let before = most[what] ?? 0
            #expect(size <= max(before * 3 / 2, before + 3), "\(what): \(before) after weeks")
        }
        office.rest(after: 364)
        for (what, size) in office.sizes.sorted(by: { $0.key < $1.key }) {
            #expect(size <= Self.bounds[what] ?? first[what] ?? 0, "\(what); copies: \(office.copies)")
        }
    }
}
