import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// One task per key.
@Suite struct TakingInTests {
    private final class Home {
        let node = KeyedSubmissionTests.bench()
        private var sent: UInt64 = 0

        /// - Parameter id: of a request that is sent again.
        func send(
            _ payload: String, _ unique: Uniqueness, delay: UInt64 = 0, key: String? = nil, as id: UInt64? = nil
        ) throws -> KeyedDecision {
            sent += 1
            var spec = KeyedSubmissionTests.spec(
                key: key, order: Uniqueness.orderingKey(for: BodyDigest(high: 1, low: 2)), delay: delay)
            spec.payload = Array((unique.onRepeat == .append ? "[\(payload)]" : payload).utf8)
            spec.unique = unique
            let decisions = try node.owner.submit(
                [spec], ids: [Sample.task(id ?? sent)], isResend: [id != nil], home: Sample.ledger, request: 1,
                at: node.now)
            #expect(node.owner.firstInvariantViolation() == nil)
            return decisions[0]
        }

        /// The payloads of what starts so many milliseconds later. It completes at once.
        func run(after milliseconds: Int64 = 0) -> [String] {
            node.now = node.now + .milliseconds(milliseconds)
            node.wake()
            var payloads: [String] = []
            while let start = begin() {
                payloads.append(String(decoding: start.spec.payload, as: UTF8.self))
                node.report(start.attempt, .completed([0x31]))
            }
            #expect(node.owner.firstInvariantViolation() == nil)
            return payloads
        }

        func begin() -> Assignment? {
            node.owner.setFreeSlots(4)
            return node.turn().starts.first
        }
    }

    private let home = Home()
    private let first = Sample.task(1)
    private let second = Sample.task(2)

    @Test func theLatestWinsUntilItsLimit() throws {
        let unique = Uniqueness(key: "k", onRepeat: .replace, maxDelayMilliseconds: 2500)
        #expect(try home.send("1", unique, delay: 1000) == .accepted(first))
        for payload in ["2", "3"] {
            #expect(home.run(after: 900) == [])
            #expect(try home.send(payload, unique, delay: 1000) == .coalesced(first))
        }
        #expect(home.run(after: 699) == [])
        #expect(home.run(after: 1) == ["3"])
        #expect(home.node.task(first)?.spec.unique?.count == 3)
    }

    @Test func aTaskThatIsReadyIsPutOffAgain() throws {
        let unique = Uniqueness(key: "k", onRepeat: .replace)
        _ = try home.send("1", unique)
        _ = try home.send("2", unique)
        _ = try home.send("3", unique, delay: 5)
        #expect(home.run() == [])
        _ = try home.send("4", unique)
        #expect(home.run() == ["4"])
    }

    @Test func payloadsGatherUntilTheyAreEnough() throws {
        let unique = Uniqueness(key: "k", onRepeat: .append, size: 3)
        for payload in 1...4 { _ = try home.send("\(payload)", unique, delay: 1000) }
        #expect(home.run() == ["[1,2,3]"])
        #expect(home.run(after: 1000) == ["[4]"])
    }

    @Test(arguments: [0, 1]) func aBatchHasTheBytesOfAPayload(beyond: Int) throws {
        let unique = Uniqueness(key: "k", onRepeat: .append)
        _ = try home.send("1", unique, delay: 1000)
        let decision = try home.send(
            String(repeating: "7", count: Limits.payloadBytes - 4 + beyond), unique, delay: 1000)
        #expect(decision == (beyond == 0 ? .coalesced(first) : .accepted(second)))
        #expect(home.run().count == beyond, "a full one starts")
        #expect(home.run(after: 1000).map(\.utf8.count) == [Limits.payloadBytes - beyond])
    }

    @Test func aLaterWindowIsAnotherTask() throws {
        for (payload, window) in [(1, 60), (2, 60), (3, 120), (4, 60)] {
            _ = try home.send("\(payload)", Uniqueness(key: "k", onRepeat: .append, window: UInt64(window)))
        }
        #expect(home.run() == ["[1,2]", "[3,4]"])
    }

    @Test(arguments: [nil, "key"]) func aRequestThatIsSentAgainAddsNothing(key: String?) throws {
        let unique = Uniqueness(key: "k", onRepeat: .append)
        _ = try home.send("1", unique)
        #expect(try home.send("2", unique, key: key) == .coalesced(first))
        #expect(home.run() == ["[1,2]"])
        #expect(try home.send("2", unique, key: key, as: 2).task == first)
        #expect(home.run() == [])
    }

    @Test func noKeyNamesATaskThatASuccessorDoesNotAdopt() throws {
        let unique = Uniqueness(key: "k", onRepeat: .keep)
        _ = try home.send("1", unique)
        #expect(try home.send("2", unique, key: "key") == .coalesced(first))
        let successor = Home()
        successor.node.adopt(try #require(home.node.copy(of: Sample.ledger)?.entries(after: 0)))
        #expect(try successor.send("2", unique, key: "key", as: 2) == .accepted(second))
    }

    @Test func whatHasBegunTakesNothingInAndComesFirst() throws {
        let unique = Uniqueness(key: "k", onRepeat: .replace)
        _ = try home.send("1", unique)
        let start = try #require(home.begin())
        #expect(try home.send("2", unique) == .accepted(second))
        #expect(try home.send("3", unique) == .coalesced(second))
        #expect(home.begin() == nil)
        home.node.report(start.attempt, .completed([0x31]))
        #expect(home.run() == ["3"])
    }

    @Test(arguments: [(Uniqueness.Until.start, 2), (.end, 2), (.period(1000), 1)])
    func aKeptKeyCountsAsLongAsItSays(until: Uniqueness.Until, runs: Int) throws {
        let unique = Uniqueness(key: "k", onRepeat: .keep, until: until)
        _ = try home.send("1", unique)
        #expect(try home.send("2", unique) == .coalesced(first))
        let start = try #require(home.begin())
        #expect((try home.send("3", unique) == .coalesced(first)) == (until != .start))
        home.node.report(start.attempt, .completed([0x31]))
        _ = try home.send("4", unique)
        #expect(1 + home.run(after: 1000).count == runs)
        #expect(try home.send("5", unique) == .accepted(Sample.task(5)))
    }
}
