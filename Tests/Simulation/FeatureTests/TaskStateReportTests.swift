import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusSimulator

/// What the API reports about sleeping tasks and SQS messages, for the dashboard and the command line.
@Suite(.secondTier) struct TaskStateReportTests {
    @Test func sleepUsesNoRetryAndIsExplainedAsSleep() throws {
        let cluster = try APICluster()
        let id = try cluster.submit()
        #expect(try cluster.request("GET", "/api/tasks?status=ready")["tasks.0.id"] == id)
        let lease = try #require(try cluster.leaseReadyTasks().first).lease
        try cluster.post("/api/leases/\(lease)/wait", #"{"seconds": 1209600}"#)
        cluster.world.run(for: .seconds(5))
        let task = try cluster.get(id)
        #expect(task["attempt"] == "1" && task["retries_used"] == "0")
        #expect(task["stolen_by"] == task["worker"] && task["stolen"] == nil)
        #expect(
            try cluster.request("GET", "/api/tasks/\(id)/why")["detail"] == "Sleeping, and scheduled to resume in 14d.")
    }

    @Test func messageInFlightSaysWhenItIsVisibleAgain() throws {
        let cluster = try APICluster()
        try cluster.createQueue("Orders")
        let id = try cluster.send("a", to: "Orders")
        #expect(try cluster.get(id)["visible_at"] == nil)
        _ = try cluster.receive(from: "Orders", visibility: 600)
        let task = try cluster.get(id)
        let times = try ["started_at", "visible_at"].map { try #require(Timestamp(rfc3339: task[$0] ?? "")) }
        #expect(abs(times[1].milliseconds - times[0].milliseconds - 600_000) < 1000)
        #expect(try cluster.request("GET", "/api/tasks/\(id)/why").text.contains("visible again in 10m"))
    }
}
