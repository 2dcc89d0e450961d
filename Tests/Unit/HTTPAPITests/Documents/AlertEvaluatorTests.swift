import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

/// Tests each alert at its threshold and just below it.
@Suite struct AlertEvaluatorTests {
    private static let now = Timestamp(milliseconds: 100 * 60_000)

    private static func makeEvaluator(_ reason: WaitReason, for seconds: Int, isSlotFree: Bool = false)
        -> AlertEvaluator
    {
        var evaluator = AlertEvaluator(now: now)
        evaluator.queues = [QueueSummary(name: "mail", depth: [.pending: 7], oldestAge: .seconds(seconds), missing: [])]
        evaluator.waiting = [WaitingTasks(queue: "mail", type: "send", reason: reason, count: 7)]
        let slot = isSlotFree ? nil : Samples.busySlot()
        evaluator.workerList.nodes = [
            NodeSlots(node: Samples.node(1), isReachable: true, slots: [slot], taskTypes: ["send"])
        ]
        return evaluator
    }

    @Test(arguments: [
        (WaitReason.paused, 600, ClusterAlert.Name.paused, ClusterAlert.Cause.setting),
        (.limit, 600, .atLimit, .setting),
        (.free, 60, .tooFewSlots, .capacity), (.unserved, 10, .unserved, .capacity),
    ])
    func waitingTasksRaiseAnAlertAfterTheThreshold(
        reason: WaitReason, seconds: Int, name: ClusterAlert.Name, cause: ClusterAlert.Cause
    ) throws {
        let isSlotFree = reason == .limit
        #expect(Self.makeEvaluator(reason, for: seconds, isSlotFree: isSlotFree).alerts.isEmpty)
        let alert = try #require(Self.makeEvaluator(reason, for: seconds + 1, isSlotFree: isSlotFree).alerts.first)
        #expect(alert.name == name && alert.cause == cause && alert.queue == "mail")
        #expect(alert.since?.milliseconds == Self.now.milliseconds - Int64(seconds + 1) * 1000)
    }

    @Test func freeSlotsDecideBetweenLimitAndCapacityAlerts() {
        #expect(Self.makeEvaluator(.limit, for: 9999, isSlotFree: false).alerts.isEmpty)
        #expect(Self.makeEvaluator(.free, for: 9999, isSlotFree: true).alerts.isEmpty)
    }

    private static func makeEvaluatorWithFailures(_ failed: UInt64, of all: UInt64, _ type: String = "PaymentError")
        -> AlertEvaluator
    {
        var evaluator = AlertEvaluator(now: now)
        var stats = TypeStats(name: "charge")
        (stats.failed, stats.completed) = (failed, all - failed)
        evaluator.types = [TaskTypeReport(name: "charge")]
        evaluator.types[0].stats = stats
        var error = ErrorGroup(
            id: ErrorGroupID(rawValue: 7), taskType: "charge", type: type, cause: "no",
            location: "shop/pay.py:8 in charge",
            sample: Samples.task.id, first: Timestamp(milliseconds: 0), last: now)
        (error.minutes, error.versions) = ([60: 1, 97: 1, 100: failed], ["shop 42"])
        evaluator.errors = [error]
        return evaluator
    }

    @Test func failingTaskTypeRaisesAnAlert() throws {
        #expect(
            Self.makeEvaluatorWithFailures(19, of: 19).alerts.isEmpty
                && Self.makeEvaluatorWithFailures(2, of: 21).alerts.isEmpty)
        let alert = try #require(Self.makeEvaluatorWithFailures(2, of: 20).alerts.first)
        #expect(
            alert.text
                == "10% of attempts of type charge are failing; most frequent error: PaymentError: no (shop/pay.py:8 in charge)"
        )
        #expect(alert.cause == .code && alert.version == "shop 42" && alert.since?.milliseconds == 97 * 60_000)
        #expect(Self.makeEvaluatorWithFailures(2, of: 20, "ConnectionRefusedError").alerts.map(\.cause) == [.external])
        #expect(Self.makeEvaluatorWithFailures(2, of: 20, "timeout").alerts.map(\.cause) == [.code])
        var broken = Self.makeEvaluatorWithFailures(1, of: 1)
        broken.types[0].breakers = [(Samples.node(1), nil)]
        #expect(broken.alerts.map(\.name) == [.breakerOpen])
    }

    @Test func silentOrStuckWorkersRaiseAnAlert() {
        var evaluator = AlertEvaluator(now: Self.now)
        let snapshot = WorkerSnapshot(name: Samples.node(1), taskTypes: [], limit: 1, sinceLastContact: .seconds(20))
        evaluator.workerList.workers = [ExternalWorker(name: snapshot.name, state: .unresponsive, snapshot: snapshot)]
        #expect(evaluator.alerts.isEmpty)
        evaluator.workerList.workers[0].busy = 1
        #expect(evaluator.alerts.map(\.name) == [.workersUnresponsive])
        evaluator.workerList.workers[0].state = .alive
        evaluator.workerList.workers[0].snapshot?.info.stuck = 1
        #expect(evaluator.alerts.map(\.name) == [.stuck])
    }
}
