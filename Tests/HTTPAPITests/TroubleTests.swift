import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

/// Each trouble at its threshold, and just below it.
@Suite struct TroubleTests {
    private static let now = Timestamp(milliseconds: 100 * 60_000)

    private static func facts(_ reason: WaitReason, for seconds: Int, isSlotFree: Bool = false) -> AlertEvaluator {
        var facts = AlertEvaluator(now: now)
        facts.queues = [QueueSummary(name: "mail", depth: [.pending: 7], oldestAge: .seconds(seconds), missing: [])]
        facts.waiting = [WaitingTasks(queue: "mail", type: "send", reason: reason, count: 7)]
        let slot = NodeSlots.Slot(index: 0, task: isSlotFree ? nil : Samples.task.id)
        facts.workerList.nodes = [
            NodeSlots(node: Samples.node(1), isReachable: true, slots: [slot], taskTypes: ["send"])
        ]
        return facts
    }

    @Test(arguments: [
        (WaitReason.paused, 600, ClusterAlert.Name.paused, ClusterAlert.Cause.setting),
        (.limit, 600, .atLimit, .setting),
        (.free, 60, .tooFewSlots, .capacity), (.unserved, 10, .unserved, .capacity),
    ])
    func tasksWaitTooLong(reason: WaitReason, seconds: Int, name: ClusterAlert.Name, whose: ClusterAlert.Cause) throws {
        let isSlotFree = reason == .limit
        #expect(Self.facts(reason, for: seconds, isSlotFree: isSlotFree).alerts.isEmpty)
        let trouble = try #require(Self.facts(reason, for: seconds + 1, isSlotFree: isSlotFree).alerts.first)
        #expect(trouble.name == name && trouble.cause == whose && trouble.queue == "mail")
        #expect(trouble.since?.milliseconds == Self.now.milliseconds - Int64(seconds + 1) * 1000)
    }

    @Test func slotsSayWhetherALimitOrTheirNumberIsTheCause() {
        #expect(Self.facts(.limit, for: 9999, isSlotFree: false).alerts.isEmpty)
        #expect(Self.facts(.free, for: 9999, isSlotFree: true).alerts.isEmpty)
    }

    private static func failing(_ failed: UInt64, of all: UInt64, _ type: String = "PaymentError") -> AlertEvaluator {
        var facts = AlertEvaluator(now: now)
        var stats = TypeStats(name: "charge")
        (stats.failed, stats.completed) = (failed, all - failed)
        facts.types = [TaskTypeReport(name: "charge")]
        facts.types[0].stats = stats
        var error = ErrorGroup(
            id: ErrorGroupID(rawValue: 7), taskType: "charge", type: type, cause: "no",
            location: "shop/pay.py:8 in charge",
            sample: Samples.task.id, first: Timestamp(milliseconds: 0), last: now)
        (error.minutes, error.versions) = ([60: 1, 97: 1, 100: failed], ["shop 42"])
        facts.errors = [error]
        return facts
    }

    @Test func aTypeFails() throws {
        #expect(Self.failing(19, of: 19).alerts.isEmpty && Self.failing(2, of: 21).alerts.isEmpty)
        let trouble = try #require(Self.failing(2, of: 20).alerts.first)
        #expect(
            trouble.text
                == "10% of attempts of type charge are failing; most frequent error: PaymentError: no (shop/pay.py:8 in charge)"
        )
        #expect(trouble.cause == .code && trouble.version == "shop 42" && trouble.since?.milliseconds == 97 * 60_000)
        #expect(Self.failing(2, of: 20, "ConnectionRefusedError").alerts.map(\.cause) == [.external])
        #expect(Self.failing(2, of: 20, "timeout").alerts.map(\.cause) == [.code])
        var broken = Self.failing(1, of: 1)
        broken.types[0].breakers = [(Samples.node(1), nil)]
        #expect(broken.alerts.map(\.name) == [.breakerOpen])
    }

    @Test func workersAreMissedOrStuck() {
        var facts = AlertEvaluator(now: Self.now)
        facts.workerList.workers = [
            WorkerSummary(name: Samples.node(1), state: .unresponsive, timeSinceContact: .seconds(20))
        ]
        #expect(facts.alerts.isEmpty)
        facts.workerList.workers[0].busy = 1
        #expect(facts.alerts.map(\.name) == [.workersUnresponsive])
        facts.workerList.workers[0].state = .alive
        facts.workerList.workers[0].info.stuck = 1
        #expect(facts.alerts.map(\.name) == [.stuck])
    }
}
