import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests coalescing submissions with the same unique key into one task.
@Suite struct DeduplicationTests {
    private final class Home {
        let node = KeyedSubmissionTests.makeHarness()
        private var sent: UInt64 = 0

        /// Submits a task with the unique key, and returns the home's decision.
        ///
        /// - Parameter id: The task number of an earlier request to resend, or nil for a new request.
        func submit(
            _ payload: String, _ unique: Uniqueness, delay: UInt64 = 0, key: String? = nil, as id: UInt64? = nil
        ) throws -> KeyedDecision {
            sent += 1
            var spec = KeyedSubmissionTests.makeSpec(
                key: key, order: Uniqueness.orderingKey(for: BodyDigest(high: 1, low: 2)), delay: delay)
            spec.payload = Array((unique.onRepeat == .append ? "[\(payload)]" : payload).utf8)
            spec.unique = unique
            let decisions = try node.owner.submit(
                [spec], ids: [Sample.task(id ?? sent)], isResend: [id != nil], homeLedger: Sample.ledger, requestID: 1,
                at: node.now)
            #expect(node.owner.firstInvariantViolation() == nil)
            return decisions[0]
        }

        /// Advances the clock, completes each task that starts, and returns the payloads of those tasks.
        func runReadyTasks(after milliseconds: Int64 = 0) -> [String] {
            node.now = node.now + .milliseconds(milliseconds)
            node.fireDueTimers()
            var payloads: [String] = []
            while let start = startNextTask() {
                payloads.append(String(decoding: start.spec.payload, as: UTF8.self))
                node.reportOutcome(start.attempt, .completed([0x31]))
            }
            #expect(node.owner.firstInvariantViolation() == nil)
            return payloads
        }

        func startNextTask() -> Assignment? {
            node.owner.setFreeSlots(4)
            return node.runTurn().starts.first
        }
    }

    private let home = Home()
    private let first = Sample.task(1)
    private let second = Sample.task(2)

    @Test func replaceKeepsTheLatestPayloadUntilTheMaximumDelay() throws {
        let unique = Uniqueness(key: "k", onRepeat: .replace, maxDelayMilliseconds: 2500)
        #expect(try home.submit("1", unique, delay: 1000) == .accepted(first))
        for payload in ["2", "3"] {
            #expect(home.runReadyTasks(after: 900) == [])
            #expect(try home.submit(payload, unique, delay: 1000) == .coalesced(first))
        }
        #expect(home.runReadyTasks(after: 699) == [])
        #expect(home.runReadyTasks(after: 1) == ["3"])
        #expect(home.node.task(first)?.spec.unique?.count == 3)
    }

    @Test func replacingAReadyTaskAppliesTheNewDelay() throws {
        let unique = Uniqueness(key: "k", onRepeat: .replace)
        _ = try home.submit("1", unique)
        _ = try home.submit("2", unique)
        _ = try home.submit("3", unique, delay: 5)
        #expect(home.runReadyTasks() == [])
        _ = try home.submit("4", unique)
        #expect(home.runReadyTasks() == ["4"])
    }

    @Test func appendStartsTheBatchWhenItReachesItsSize() throws {
        let unique = Uniqueness(key: "k", onRepeat: .append, size: 3)
        for payload in 1...4 { _ = try home.submit("\(payload)", unique, delay: 1000) }
        #expect(home.runReadyTasks() == ["[1,2,3]"])
        #expect(home.runReadyTasks(after: 1000) == ["[4]"])
    }

    @Test(arguments: [0, 1]) func batchIsLimitedToTheMaximumPayloadSize(beyond: Int) throws {
        let unique = Uniqueness(key: "k", onRepeat: .append)
        _ = try home.submit("1", unique, delay: 1000)
        let decision = try home.submit(
            String(repeating: "7", count: Limits.payloadBytes - 4 + beyond), unique, delay: 1000)
        #expect(decision == (beyond == 0 ? .coalesced(first) : .accepted(second)))
        #expect(home.runReadyTasks().count == beyond, "a task whose payload is full starts at once")
        #expect(home.runReadyTasks(after: 1000).map(\.utf8.count) == [Limits.payloadBytes - beyond])
    }

    @Test func laterWindowCreatesANewTask() throws {
        for (payload, window) in [(1, 60), (2, 60), (3, 120), (4, 60)] {
            _ = try home.submit("\(payload)", Uniqueness(key: "k", onRepeat: .append, window: UInt64(window)))
        }
        #expect(home.runReadyTasks() == ["[1,2]", "[3,4]"])
    }

    @Test(arguments: [nil, "key"]) func resentRequestIsNotAppendedTwice(key: String?) throws {
        let unique = Uniqueness(key: "k", onRepeat: .append)
        _ = try home.submit("1", unique)
        #expect(try home.submit("2", unique, key: key) == .coalesced(first))
        #expect(home.runReadyTasks() == ["[1,2]"])
        #expect(try home.submit("2", unique, key: key, as: 2).task == first)
        #expect(home.runReadyTasks() == [])
    }

    @Test func successorDoesNotAdoptAKeyBoundToATaskItDidNotAdopt() throws {
        let unique = Uniqueness(key: "k", onRepeat: .keep)
        _ = try home.submit("1", unique)
        #expect(try home.submit("2", unique, key: "key") == .coalesced(first))
        let successor = Home()
        successor.node.adopt(try #require(home.node.copy(of: Sample.ledger)?.entries(afterSequence: 0)))
        #expect(try successor.submit("2", unique, key: "key", as: 2) == .accepted(second))
    }

    @Test func runningTaskIsNotCoalescedIntoAndBlocksTheNextTask() throws {
        let unique = Uniqueness(key: "k", onRepeat: .replace)
        _ = try home.submit("1", unique)
        let start = try #require(home.startNextTask())
        #expect(try home.submit("2", unique) == .accepted(second))
        #expect(try home.submit("3", unique) == .coalesced(second))
        #expect(home.startNextTask() == nil)
        home.node.reportOutcome(start.attempt, .completed([0x31]))
        #expect(home.runReadyTasks() == ["3"])
    }

    @Test(arguments: [(Uniqueness.Until.start, 2), (.end, 2), (.period(1000), 1)])
    func keepPolicyHoldsTheKeyForItsConfiguredDuration(until: Uniqueness.Until, runs: Int) throws {
        let unique = Uniqueness(key: "k", onRepeat: .keep, until: until)
        _ = try home.submit("1", unique)
        #expect(try home.submit("2", unique) == .coalesced(first))
        let start = try #require(home.startNextTask())
        #expect((try home.submit("3", unique) == .coalesced(first)) == (until != .start))
        home.node.reportOutcome(start.attempt, .completed([0x31]))
        _ = try home.submit("4", unique)
        #expect(1 + home.runReadyTasks(after: 1000).count == runs)
        #expect(try home.submit("5", unique) == .accepted(Sample.task(5)))
    }
}
