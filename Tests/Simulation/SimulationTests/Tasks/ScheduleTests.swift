import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Tests schedules on real node code with a virtual clock: catch-up after an outage, and firing when the home moves.
@Suite(.secondTier) struct ScheduleTests {
    private static func makeCluster(_ seed: UInt64, nodes: Int = 3) -> ClusterFixture {
        var settings = WorldSettings(seed: seed, nodes: nodes)
        // Without Redis, finished tasks stay in the ledgers. Without drift, all clocks agree.
        settings.hasRedis = false
        settings.drift = 0
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        return cluster
    }

    private static func draft(
        _ name: String = "s", every seconds: UInt64 = 10, catchUp: CatchUpPolicy = .none, jitter: UInt32 = 0
    ) -> ScheduleDraft {
        ScheduleDraft(
            name: name, timing: .interval(seconds * 1000), jitter: jitter, overlap: .queue, catchUp: catchUp,
            task: TaskSpec(
                type: SimulatedHandler.taskType, payload: HandlerScript(milliseconds: 5).payload,
                resultTTL: 86_400_000))
    }

    private static func createOrUpdateSchedule(_ cluster: ClusterFixture, at node: Int, _ draft: ScheduleDraft)
        -> ScheduleReport?
    {
        switch cluster.response(from: node, { await $0.schedules.setSchedule(draft) }) {
        case .created(let report), .changed(let report): return report
        case let other:
            Issue.record("\(String(describing: other))")
            return nil
        }
    }

    /// Returns the firing time of each of the schedule's tasks, in seconds since the schedule was last changed, in
    /// ascending order.
    private static func firingTimes(_ cluster: ClusterFixture, _ report: ScheduleReport, at node: Int) -> [Int64] {
        var query = TaskQuery(limit: 1000)
        query.schedule = report.draft.name
        let wanted = query
        guard let page = cluster.response(from: node, { await $0.tasks.tasks(matching: wanted) }) else { return [] }
        #expect(page.missing.isEmpty)
        return page.tasks.compactMap { task in
            task.spec.firing.map { ($0.time.milliseconds - report.changedAt.milliseconds) / 1000 }
        }.sorted()
    }

    /// All nodes go down after about 35 s and stay down for 300 s.
    @Test(arguments: [
        (CatchUpPolicy.none, 41 as UInt64), (.one, 42), (.all, 43),
    ])
    func missedFiringsFollowTheCatchUpPolicy(catchUp: CatchUpPolicy, seed: UInt64) throws {
        let cluster = Self.makeCluster(seed)
        let report = try #require(Self.createOrUpdateSchedule(cluster, at: 1, Self.draft(catchUp: catchUp)))
        cluster.world.run(for: .seconds(34))
        for node in cluster.world.nodes { node.crash(.kill) }
        cluster.world.run(for: .seconds(300))
        for node in cluster.world.nodes { node.start() }
        #expect(cluster.waitUntilConverged())
        cluster.world.run(for: .seconds(12))
        let times = Self.firingTimes(cluster, report, at: 2)
        #expect(Set(times).count == times.count, "each fires once: \(times)")
        let last = try #require(times.last)
        #expect(last >= 340)
        #expect(Array(times.prefix(3)) == [10, 20, 30])
        let late = times.filter { (31...(last - 90)).contains($0) }
        switch catchUp {
        case .none: #expect(late == [])
        case .one: #expect(times.count { $0 > 30 && $0 < last - 70 } <= 1 && times.count { $0 > 30 } >= 7)
        case .all: #expect(times == stride(from: 10, through: last, by: 10).map { $0 })
        }
    }

    @Test func scheduleFiresOnceWhenItsHomeMovesToANewNode() throws {
        let cluster = Self.makeCluster(44)
        var reports: [ScheduleReport] = []
        // With this many schedules, some homes will move to the new node.
        for number in 0..<12 {
            reports.append(
                try #require(Self.createOrUpdateSchedule(cluster, at: number % 3, Self.draft("s\(number)", every: 2))))
        }
        func homes() -> [NodeName?] {
            (cluster.response(from: 0) { await $0.schedules.schedules(named: nil) } ?? []).map(\.home)
        }
        let before = homes()
        cluster.world.run(for: .seconds(9))
        cluster.world.addNode().start()
        #expect(
            cluster.waitUntil(timeout: .seconds(60)) {
                cluster.world.nodes[3].inspect { $0.view?.member($0.identity) != nil } ?? false
            })
        cluster.world.run(for: .seconds(20))
        #expect(homes() != before, "some schedules have a different home")
        for report in reports {
            let times = Self.firingTimes(cluster, report, at: 3)
            let last = try #require(times.last)
            #expect(times == stride(from: 2, through: last, by: 2).map { $0 }, "\(report.draft.name)")
            #expect(last >= 28)
        }
    }

    @Test func jitterDelaysTheTaskButNotTheFiring() throws {
        let cluster = Self.makeCluster(45)
        let report = try #require(Self.createOrUpdateSchedule(cluster, at: 0, Self.draft(every: 5, jitter: 4000)))
        cluster.world.run(for: .seconds(42))
        let shown = try #require(cluster.response(from: 2) { await $0.schedules.schedules(named: "s") }?.first)
        #expect(shown.recent.count == 8)
        var delays: Set<Int64> = []
        for firing in shown.recent {
            guard case .fired(let id) = firing.outcome, let run = cluster.world.observations.runs(of: id).first else {
                continue
            }
            let began = run.began.nanoseconds / 1_000_000 + 1_767_225_600_000
            let delay = began - firing.time.milliseconds
            #expect((-100...4200).contains(delay))
            delays.insert(delay / 200)
        }
        #expect(delays.count > 3, "evenly distributed: \(delays)")
        #expect(shown.next.count == 5 && shown.version == report.version)
    }

    @Test func firingsMissedWhilePausedAreNotCaughtUp() throws {
        let cluster = Self.makeCluster(46)
        _ = try #require(Self.createOrUpdateSchedule(cluster, at: 0, Self.draft(catchUp: .all)))
        cluster.world.run(for: .seconds(25))
        var paused = Self.draft(catchUp: .all)
        paused.isPaused = true
        let second = try #require(Self.createOrUpdateSchedule(cluster, at: 1, paused))
        #expect(second.next.isEmpty)
        cluster.world.run(for: .seconds(100))
        let third = try #require(Self.createOrUpdateSchedule(cluster, at: 2, Self.draft(catchUp: .all)))
        #expect(third.version > second.version && third.createdAt < third.changedAt)
        cluster.world.run(for: .seconds(25))
        let times = Self.firingTimes(cluster, third, at: 0)
        #expect(times.count == 4 && times.suffix(2) == [10, 20])
        #expect(times.prefix(2).allSatisfy { $0 < -100 })
    }

    @Test func invalidScheduleOperationsAreRejected() throws {
        let cluster = Self.makeCluster(47)
        var invalidZone = Self.draft()
        invalidZone.timing = .cron("0 9 * * *", timeZone: "Mars/Olympus")
        let (zone, type): (ScheduleDraft, ScheduleDraft) = {
            var type = Self.draft()
            type.task.type = "simulatd"
            return (invalidZone, type)
        }()
        guard case .unknownTimeZone(let reason)? = cluster.response(from: 0, { await $0.schedules.setSchedule(zone) })
        else {
            Issue.record("an unknown time zone was accepted")
            return
        }
        #expect(reason.contains("Mars/Olympus"))
        #expect(
            cluster.response(from: 1) { await $0.schedules.setSchedule(type) } == .unknownTaskType(nearest: "simulated")
        )
        #expect(
            cluster.response(from: 2) { await $0.settings.changeSettings(.deleteSchedule("s")) }
                == .rejected(.unknownSchedule))
        #expect(cluster.response(from: 2) { await $0.schedules.schedules(named: nil) } == [])
    }
}
