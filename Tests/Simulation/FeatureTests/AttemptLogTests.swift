import ApusMutator
import Testing

@testable import ApusSimulator

/// The log lines that a worker sends with a failure.
@Suite(.secondTier) struct AttemptLogTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func lease(type: String = "work") throws -> String {
        let body = #"{"worker": "w", "task_types": ["\#(type)"], "lease_seconds": 600, "wait": 5, "max": 10}"#
        return try #require(try cluster.request("POST", "/api/leases", body)["leases.0.lease"])
    }

    @discardableResult private func fail(_ lease: String, logs: String) throws -> APICluster.Response {
        try cluster.request("POST", "/api/leases/\(lease)/fail", #"{"retry_after": 0, "logs": \#(logs)}"#)
    }

    /// Returns the first line of each failed attempt, or `-` if it has none.
    private func firstLines(of id: String) throws -> [String] {
        let events = try cluster.request("GET", "/api/tasks/\(id)/events")
        return (0..<40).filter { events["events.\($0).error.type"] != nil }.map {
            events["events.\($0).error.logs.0"] ?? "-"
        }
    }

    @Test func newestAttemptsKeepTheirLinesThroughFailoverRestoreAndRetry() throws {
        let id = try cluster.submit(#""max_retries": 4"#, at: 1)
        for number in 1...5 { try fail(lease(), logs: #"["\#(number)"]"#) }
        #expect(try cluster.get(id)["retries_used"] == "4")
        try cluster.restartNode(1)
        try cluster.killOwner(of: id)
        try cluster.replaceByRestoredBackup()
        #expect(try cluster.get(id)["error.logs"] == #"["5"]"#)
        #expect(try firstLines(of: id) == ["-", "2", "3", "4", "5"])
        try cluster.post("/api/tasks/\(id)/retry")
        try cluster.runReadyTasks()
        #expect(try cluster.get(id)["error"] == "null" && cluster.get(id)["retries_used"] == "0")
        #expect(try firstLines(of: id) == ["-", "-", "3", "4", "5"])
    }

    @Test func linesThatArriveAfterTimeoutsJoinTheirOwnAttempts() throws {
        let id = try cluster.submit(#""timeout": 1, "max_retries": 2, "retry": {"backoff": "none"}"#, at: 1)
        let (first, second, third) = (try lease(), try lease(), try lease())
        try cluster.post("/api/leases/\(third)/progress", #"{"checkpoint": 7}"#)
        let poll = #"{"worker": "w", "task_types": ["work"], "max": 0, "holding": ["\#(first)", "\#(third)"]}"#
        #expect(try cluster.request("POST", "/api/leases", poll)["stop.0.reason"] == "timeout")
        try fail(first, logs: #"["1"]"#)
        #expect(try cluster.get(id)["error.logs"] == nil)
        try fail(second, logs: #"["2"]"#)
        #expect(try cluster.get(id)["error.logs.0"] == "2" && cluster.get(id)["status"] == "processing")
        try cluster.wait(for: id, toBe: "failed")
        for line in ["3", "repeated"] { try fail(third, logs: #"["\#(line)"]"#) }
        try cluster.killOwner(of: id)
        #expect(try firstLines(of: id) == ["1", "2", "3"])
        let task = try cluster.get(id)
        #expect(task["error.type"] == "timeout" && task["checkpoint"] == "7" && task["duplicates_discarded"] == "0")
    }

    @Test func timedOutFIFOMessageGetsItsLines() throws {
        try cluster.createQueue("q.fifo")
        _ = try cluster.request("PATCH", "/api/queues/q.fifo", #"{"timeout": 1}"#)
        let id = try cluster.send("a", to: "q.fifo", group: "g")
        let held = try lease(type: "sqs.q.fifo")
        try cluster.wait(for: "the timeout") { try cluster.get(id)["error.type"] == "timeout" }
        try fail(held, logs: #"["late"]"#)
        #expect(try firstLines(of: id) == ["late"])
    }

    @Test func linesAppearOnlyInTheirTaskAndAreDeletedWithIt() throws {
        let id = try cluster.submit(#""max_retries": 1"#)
        let child = try cluster.submit(#""depends_on": ["\#(id)"]"#)
        for _ in 1...2 {
            try fail(lease(), logs: #"["hunter2"]"#)
            cluster.world.run(for: .seconds(2))
            #expect(try cluster.get(id).text.contains("hunter2"))
            for path in ["tasks", "dead-letters", "errors", "archive", "tasks/\(child)", "tasks/\(child)/why"] {
                let response = try cluster.request("GET", "/api/" + path)
                #expect(response.status == 200 && !response.text.contains("hunter2"), "\(path)")
            }
        }
        try cluster.post("/api/dead-letters/purge", "{}")
        #expect(try !cluster.get(id).text.contains("hunter2"))
    }

    @Test(arguments: [0, 1]) func sizeLimitDropsOldLinesAndRejectsEncodedOnes(excess: Int) throws {
        func padded(_ json: String, to size: Int = 16 << 10) -> String {
            json.replacing("*", with: String(repeating: "x", count: size + excess + 1 - json.utf8.count))
        }
        let id = try cluster.submit(#""max_retries": 9"#)
        try fail(lease(), logs: padded(#"["old","*"]"#))
        #expect(try cluster.get(id)["error.logs.0"]?.prefix(3) == (excess == 0 ? "old" : "xxx"))
        let held = try lease()
        for logs in [padded(#"["*"]"#, to: 1 << 20), padded(#"{"apus:encoded":"*"}"#)] {
            #expect(try fail(held, logs: logs).status == (excess == 0 ? 200 : 422))
        }
        #expect(try cluster.get(id)["error.logs.0"]?.prefix(3) == "xxx")
    }

    @Test func otherShapesAreRejectedByName() throws {
        let id = try cluster.submit()
        let held = try lease()
        for logs in [#""text""#, "[1]", "[null]", "{}", #"{"apus:encoded": 1}"#, #"{"apus:encoded": "", "a": 1}"#] {
            let response = try fail(held, logs: logs)
            #expect(response.status == 422 && response["errors.0.pointer"] == "/logs", "\(logs)")
        }
        #expect(try cluster.get(id)["status"] == "processing")
        try fail(held, logs: "[]")
        #expect(try cluster.get(id)["error.type"] == "handler_error" && cluster.get(id)["error.logs"] == nil)
    }
}
