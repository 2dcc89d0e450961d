import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

/// Each trouble at its threshold, and just below it.
@Suite struct TroubleTests {
    private static let now = Timestamp(milliseconds: 100 * 60_000)

    private static func facts(_ reason: WaitReason, for seconds: Int, isSlotFree: Bool = false) -> TroubleFacts {
        var facts = TroubleFacts(now: now)
        facts.queues = [QueueSummary(name: "mail", depth: [.pending: 7], oldestAge: .seconds(seconds), missing: [])]
        facts.waiting = [WaitingTasks(queue: "mail", type: "send", reason: reason, count: 7)]
        let slot = NodeWorkers.Slot(index: 0, task: isSlotFree ? nil : Samples.task.id)
        facts.workforce.nodes = [
            NodeWorkers(node: Samples.node(1), isReachable: true, slots: [slot], taskTypes: ["send"])
        ]
        return facts
    }

    @Test(arguments: [
        (WaitReason.paused, 600, Trouble.Name.paused, Trouble.Whose.setting), (.limit, 600, .atLimit, .setting),
        (.free, 60, .tooFewSlots, .capacity), (.unserved, 10, .unserved, .capacity),
    ])
    func tasksWaitTooLong(reason: WaitReason, seconds: Int, name: Trouble.Name, whose: Trouble.Whose) throws {
        let isSlotFree = reason == .limit
        #expect(Self.facts(reason, for: seconds, isSlotFree: isSlotFree).troubles.isEmpty)
        let trouble = try #require(Self.facts(reason, for: seconds + 1, isSlotFree: isSlotFree).troubles.first)
        #expect(trouble.name == name && trouble.whose == whose && trouble.queue == "mail")
        #expect(trouble.since?.milliseconds == Self.now.milliseconds - Int64(seconds + 1) * 1000)
    }

    @Test func slotsSayWhetherALimitOrTheirNumberIsTheCause() {
        #expect(Self.facts(.limit, for: 9999, isSlotFree: false).troubles.isEmpty)
        #expect(Self.facts(.free, for: 9999, isSlotFree: true).troubles.isEmpty)
    }

    private static func failing(_ failed: UInt64, of all: UInt64, _ type: String = "PaymentError") -> TroubleFacts {
        var facts = TroubleFacts(now: now)
        var figures = TypeFigures(name: "charge")
        (figures.failed, figures.completed) = (failed, all - failed)
        facts.types = [TaskTypeReport(name: "charge")]
        facts.types[0].figures = figures
        var error = ErrorGroup(
            id: ErrorGroupID(rawValue: 7), taskType: "charge", type: type, cause: "no",
            place: "shop/pay.py:8 in charge",
            sample: Samples.task.id, first: Timestamp(milliseconds: 0), last: now)
        (error.minutes, error.versions) = ([60: 1, 97: 1, 100: failed], ["shop 42"])
        facts.errors = [error]
        return facts
    }

    @Test func aTypeFails() throws {
        #expect(Self.failing(19, of: 19).troubles.isEmpty && Self.failing(2, of: 21).troubles.isEmpty)
        let trouble = try #require(Self.failing(2, of: 20).troubles.first)
        #expect(
            trouble.text
                == "10% of attempts of type charge are failing; most frequent error: PaymentError: no (shop/pay.py:8 in charge)"
        )
        #expect(trouble.whose == .code && trouble.version == "shop 42" && trouble.since?.milliseconds == 97 * 60_000)
        #expect(Self.failing(2, of: 20, "ConnectionRefusedError").troubles.map(\.whose) == [.outside])
        #expect(Self.failing(2, of: 20, "timeout").troubles.map(\.whose) == [.code])
        var broken = Self.failing(1, of: 1)
        broken.types[0].breakers = [(Samples.node(1), nil)]
        #expect(broken.troubles.map(\.name) == [.breakerOpen])
    }

    @Test func workersAreMissedOrStuck() {
        var facts = TroubleFacts(now: Self.now)
        facts.workforce.workers = [WorkerSummary(name: Samples.node(1), state: .silent, silence: .seconds(20))]
        #expect(facts.troubles.isEmpty)
        facts.workforce.workers[0].busy = 1
        #expect(facts.troubles.map(\.name) == [.workersSilent])
        facts.workforce.workers[0].state = .alive
        facts.workforce.workers[0].card.stuck = 1
        #expect(facts.troubles.map(\.name) == [.stuck])
    }
}
