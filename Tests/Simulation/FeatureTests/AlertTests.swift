import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Alerts, and how they relate to the health of the cluster.
@Suite(.secondTier) struct AlertTests {
    /// Returns the names of all alerts, and checks that the cluster is still healthy.
    private func alerts(of cluster: APICluster) throws -> [String] {
        let status = try cluster.request("GET", "/api/cluster")
        #expect(status["status"] == "healthy" && status["warnings"] == "[]", "\(status["warnings"] ?? "")")
        let response = try cluster.request("GET", "/api/alerts")
        return (0..<20).compactMap { response["alerts.\($0).name"] }
    }

    @Test func backlogOfAnSQSQueueIsBlamedOnItsConsumers() throws {
        let cluster = try APICluster(nodes: 2)
        try cluster.createQueue("mail")
        try cluster.send("m", to: "mail")
        cluster.world.run(for: .seconds(65))
        #expect(try alerts(of: cluster).count == 1)
        #expect(
            try cluster.request("GET", "/api/alerts")["alerts.0.text"]
                == "queue mail has too few SQS consumers; 1 task waiting")
    }

    @Test func aStalledKeyIsReportedUntilItsHeadIsCancelled() throws {
        let cluster = try APICluster(nodes: 3)
        let tasks = try cluster.blockKey("shop-7", waiting: 2)
        cluster.world.run(for: Limits.stalledKeyAge - .seconds(10))
        #expect(try alerts(of: cluster).isEmpty)
        cluster.world.run(for: .seconds(20))
        #expect(try alerts(of: cluster) == ["stalled_key"])
        let response = try cluster.request("GET", "/api/alerts")
        #expect(response["alerts.0.task_id"] == tasks[0] && response["alerts.0.ordering_key"] == "shop-7")
        #expect(response["alerts.0.cause"] == "code" && response["alerts.0.whose"] == nil)
        #expect(response["alerts.0.text"]?.contains("PaymentError: card expired); 2 tasks waiting") == true)
        #expect(try cluster.request("GET", "/api/troubles")["troubles.0.whose"] == "code")

        let owner = try cluster.get(tasks[0])["node"]
        try cluster.restartNode(try #require(cluster.world.nodes.firstIndex { $0.name.rawValue == owner }))
        try cluster.wait(for: "the alert after a failover") {
            try cluster.request("GET", "/api/alerts").text.contains(#""task_id":"\#(tasks[0])""#)
        }

        // The backlog is old, but the next task has only just failed.
        _ = try cluster.request("DELETE", "/api/tasks/\(tasks[0])")
        #expect(try !cluster.request("GET", "/api/alerts").text.contains("stalled_key"))
        try cluster.failNextTask()
        #expect(try !cluster.request("GET", "/api/alerts").text.contains("stalled_key"))
    }

    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func onlyTheOldestStalledKeysAreListed() throws {
        let cluster = try APICluster(nodes: 2)
        for key in 0..<Limits.stalledKeys + 2 {
            try cluster.submit(#""ordering_key": "k\#(key)", "delay": 3600"#)
            try cluster.submit(#""ordering_key": "k\#(key)""#)
            cluster.world.run(for: .seconds(1))
        }
        // The second task of this key is not due, so the key is not stalled.
        for _ in 0..<2 { try cluster.submit(#""ordering_key": "later", "delay": 3600"#) }
        cluster.world.run(for: Limits.stalledKeyAge + .seconds(1))
        #expect(try alerts(of: cluster) == Array(repeating: "stalled_key", count: Limits.stalledKeys))
        let response = try cluster.request("GET", "/api/alerts")
        #expect(response["alerts.0.ordering_key"] == "k0")
        #expect(response["alerts.9.text"]?.hasSuffix("(2 more stalled keys not listed)") == true)
    }

    @Test func typeWithoutWorkerRaisesOneAlert() throws {
        let cluster = try APICluster(nodes: 2)
        _ = try cluster.callService { await $0.taskTypes.declareTaskTypes(["invoice"]) }
        try cluster.post("/api/tasks", #"{"task_type": "invoice"}"#)
        cluster.world.run(for: .seconds(320))
        #expect(try alerts(of: cluster) == ["unserved"])
        let text = try cluster.request("GET", "/api/alerts")["alerts.0.text"]
        #expect(text == "no worker for type invoice in queue default; 1 task waiting")
    }

    @Test func openCircuitBreakerRaisesOneAlert() throws {
        let cluster = try APICluster(nodes: 2)
        _ = try cluster.openBreaker()
        #expect(try alerts(of: cluster) == ["breaker_open"])
    }

    @Test func stuckHandlersAndSharedNamesRaiseOneAlertEach() throws {
        let cluster = try APICluster(nodes: 2)
        for process: UInt32 in [1, 2, 1] {
            var request = LeaseRequest(worker: try #require(NodeName("pdf")), taskTypes: ["work"])
            request.info = WorkerInfo(process: process, slots: 4, stuck: 2)
            _ = try cluster.callService(onNodeAt: 0) { [request] in await $0.workers.leaseTasks(request) }
        }
        #expect(try alerts(of: cluster) == ["stuck", "shared_worker_name"])
    }

    @Test func renamedMetricsKeepTheirReleasedNames() throws {
        let text = try APICluster().request("GET", "/metrics").text
        #expect(text.contains("\napus_quorum_reachable 1\n") && text.contains("\napus_reaches_majority 1\n"))
        #expect(text.contains("# HELP apus_concerns Deprecated: use apus_warnings. "))
        let deprecated = text.split(separator: "\n").filter { $0.contains("Deprecated: use") }
        #expect(deprecated.count == 9)
    }
}

/// The finish-time filters and retry tracking of dead letters.
@Suite(.secondTier) struct DeadLetterSelectionTests {
    private let cluster: APICluster
    private var deadLetters: [TaskID] = []

    init() throws {
        cluster = try APICluster(nodes: 3)
        for _ in 0..<3 {
            let id = TaskID(try cluster.submit())
            deadLetters.append(try #require(id))
            try cluster.failNextTask(isRetryable: false)
            cluster.world.run(for: .seconds(2))
        }
    }

    @Test func purgeRemovesOnlyFailuresInItsTimeRange() throws {
        let times = try deadLetters.map { id in
            try cluster.callService { try? await $0.tasks.task(id, wait: nil).requireSnapshot().finishedAt }
        }
        var purge = DeadLetterChange(isPurge: true)
        (purge.filter.endedSince, purge.filter.endedBefore) = (times[1], times[2])
        let outcome = try cluster.callService { [purge] in await $0.deadLetters.changeDeadLetters(purge) }
        #expect(outcome.count == 1)
        let left = try cluster.callService { await $0.tasks.tasks(matching: TaskQuery(statuses: [.failed])) }.tasks.map(
            \.id)
        #expect(left == [deadLetters[2], deadLetters[0]])
    }

    @Test func aRetryByIDCountsTasksThatFinishBeforeAndAfterItIsTracked() throws {
        try cluster.post("/api/tasks/\(deadLetters[0])/retry")
        try cluster.runReadyTasks()
        try cluster.post("/api/tasks/\(deadLetters[1])/retry")
        let ids = [deadLetters[0], deadLetters[1]]
        let tracked = try cluster.callService { await $0.deadLetters.trackRetry(of: ids) }
        let retry = try #require(tracked)
        var outcome = try cluster.request("GET", "/api/dead-letters/retries/\(retry)")
        #expect([outcome["completed"], outcome["open"], outcome["unknown"]] == ["1", "1", "0"])
        try cluster.failNextTask(isRetryable: false)
        outcome = try cluster.request("GET", "/api/dead-letters/retries/\(retry)")
        #expect([outcome["completed"], outcome["failed"], outcome["open"]] == ["1", "1", "0"])
    }
}
