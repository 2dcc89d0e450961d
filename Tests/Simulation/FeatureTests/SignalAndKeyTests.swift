import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Signals and unique keys together with retry, cancel and expiry.
@Suite(.secondTier) struct SignalAndKeyTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster() }

    @Test(arguments: [false, true]) func retriedTaskReceivesSignalWithSameName(isSentFirst: Bool) throws {
        let id = try cluster.submit(#""depends_on": [{"signal": "x"}]"#)
        try cluster.post("/api/tasks/\(try #require(try cluster.get(id)["depends_on.0"]))/fail")
        try cluster.wait(for: id, toBe: "failed")
        if isSentFirst { try cluster.post("/api/signals/x", "7") }
        try cluster.post("/api/tasks/\(id)/retry")
        if !isSentFirst {
            #expect(try cluster.runReadyTasks().isEmpty)
            try cluster.post("/api/signals/x", "7")
        }
        try cluster.wait(for: id, toBe: "pending")
        #expect(try cluster.leaseReadyTasks().first?.parents.first??.result == Array("7".utf8))
    }

    @Test func theRetryOfAnOldSignalTaskDoesNotHideTheValue() throws {
        let old = try #require(try cluster.get(try cluster.submit(#""depends_on": [{"signal": "x"}]"#))["depends_on.0"])
        try cluster.post("/api/tasks/\(old)/fail")
        try cluster.post("/api/signals/x", "7")
        #expect(try cluster.request("POST", "/api/tasks/\(old)/retry").status == 409)
        #expect(try cluster.request("POST", "/api/signals/x", "8")["recorded"] == "false")
    }

    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func aSignalWithoutAValueExpiresWhenNoTaskWaitsForIt() throws {
        let cluster = try APICluster(nodes: 2)
        let waiters = try (0..<4).map { try cluster.submit(#""depends_on": [{"signal": "s\#($0)"}]"#, at: $0 % 2) }
        let signals = try waiters.map { try #require(try cluster.get($0)["depends_on.0"]) }
        _ = try cluster.request("DELETE", "/api/tasks/\(waiters[0])")
        cluster.world.run(for: Limits.signalSweepInterval * 2 + .seconds(10))
        #expect(try signals.map { try cluster.get($0)["status"] } == ["expired", "blocked", "blocked", "blocked"])
    }

    @Test(arguments: [false, true]) func aSignalLivesForItsTTL(hasWaiter: Bool) throws {
        if hasWaiter { try cluster.submit(#""depends_on": [{"signal": "x"}]"#) }
        let id = try cluster.post("/api/signals/x?ttl=2", "1")
        #expect(try cluster.request("POST", "/api/signals/x", "2")["recorded"] == "false")
        cluster.world.run(for: .milliseconds(2300))
        #expect(try cluster.get(id).status == 410)
        #expect(try cluster.request("POST", "/api/signals/x", "3")["recorded"] == "true")
        #expect(try cluster.request("POST", "/api/signals/x?ttl=0", "3").status == 422)
    }

    @Test(arguments: ["replace", "append"]) func aLaterPayloadWithoutExpiryDoesNotExpire(mode: String) throws {
        let key = #""unique": {"key": "k", "on_repeat": "\#(mode)"}"#
        let id = try cluster.submit(key + #", "payload": 1, "delay": 1, "expires_in": 2"#)
        #expect(try cluster.submit(key + #", "payload": 2, "delay": 3"#) == id)
        cluster.world.run(for: .seconds(4))
        #expect(try cluster.runReadyTasks() == [mode == "replace" ? "2" : "[1,2]"])
    }

    @Test func anExpiryBeforeTheEndOfAnAlignedWindowIsRejected() throws {
        let body =
            #"{"task_type": "work", "expires_in": 1, "unique": {"key": "k", "on_repeat": "append", "align": 86400}}"#
        let response = try cluster.request("POST", "/api/tasks", body)
        #expect(response.status == 422 && response["errors.0.pointer"] == "/expires_in")
    }

    @Test(arguments: [0, 5]) func cancelledTaskFreesItsUniqueKeyBeforePeriodEnds(laterTasks: Int) throws {
        let cluster = try APICluster { $0.retention.cachedOutcomes = 1 }
        let key = #""unique": {"key": "k", "until": 600}"#
        _ = try cluster.request("DELETE", "/api/tasks/\(try cluster.submit(key + #", "payload": 1"#))")
        if laterTasks > 0 { try cluster.completeUnrelatedTasks(laterTasks) }
        let second = try cluster.submit(key + #", "payload": 2"#)
        #expect(try cluster.runReadyTasks() == ["2"])
        #expect(try cluster.submit(key + #", "payload": 3"#) == second)
    }

    @Test func aDeadLetterDoesNotRunAfterThePayloadThatReplacedIt() throws {
        let cluster = try APICluster { $0.retention.cachedOutcomes = 1 }
        let key = #""unique": {"key": "k", "on_repeat": "replace"}"#
        let old = try cluster.submit(key + #", "payload": 1"#)
        try cluster.runReadyTasks(failing: ["1"])
        try cluster.submit(key + #", "payload": 2"#)
        #expect(try cluster.request("POST", "/api/tasks/\(old)/retry").status == 409)
        try cluster.runReadyTasks()
        try cluster.completeUnrelatedTasks(5)
        #expect(try cluster.request("POST", "/api/dead-letters/retry", "{}")["rejected"] == "1")
        try cluster.post("/api/tasks/\(old)/retry", #"{"payload": 3}"#)
        #expect(try cluster.runReadyTasks() == ["3"])
    }
}
