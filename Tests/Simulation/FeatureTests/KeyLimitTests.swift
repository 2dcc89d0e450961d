import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Concurrency and rate limits per fairness key, alone and together with other features.
@Suite(.secondTier) struct KeyLimitTests {
    private let cluster: APICluster

    init() throws {
        cluster = try APICluster(nodes: 3)
        try #require(try setLimits(#"{"concurrency": 2}"#).status == 200)
        // After a change of settings, no task of a limited key starts until every node has reported its running tasks.
        cluster.world.run(for: .milliseconds(30))
    }

    private func setLimits(_ json: String) throws -> APICluster.Response {
        try cluster.request("PATCH", "/api/queues/crawl", #"{"per_key": \#(json)}"#)
    }

    /// Submits tasks through all nodes in turn.
    @discardableResult
    private func submit(_ count: Int, key: String, _ fields: String = "") throws -> [String] {
        try (0..<count).map { _ in try cluster.submit(#""queue": "crawl", "fairness_key": "\#(key)"\#(fields)"#) }
    }

    private func leaseIDs() throws -> [String] { try cluster.leaseReadyTasks().map(\.lease.attempt.id.description) }

    /// Leases tasks for a second, which gives credits time to pass between nodes.
    private func leaseAdmittedTasks() throws -> [LeasedTask] {
        try (0..<4).flatMap { _ -> [LeasedTask] in
            cluster.world.run(for: .milliseconds(250))
            return try cluster.leaseReadyTasks()
        }
    }

    private func complete(_ tasks: some Sequence<LeasedTask>) throws {
        for task in tasks { try cluster.reportOutcome(task.lease, .completed([0x31])) }
    }

    @Test func throttledTasksCountAsWaiting() throws {
        try submit(5, key: "a")
        #expect(try leaseAdmittedTasks().count == 2)
        cluster.world.run(for: .seconds(60))
        let queue = try cluster.request("GET", "/api/queues/crawl")
        #expect(try #require(queue["oldest_age_seconds"].flatMap(Double.init), "\(queue.text)") > 60)
    }

    private static let key = #""queue": "crawl", "fairness_key": "a""#
    private static let task = #""task_type": "work", \#(key)"#

    /// Submits a workflow of independent steps, which `node` stores.
    private func submitSteps(_ count: Int, _ fields: String = KeyLimitTests.task, at node: Int) throws {
        let steps = (0..<count).map { #"{"ref": "s\#($0)", \#(fields)}"# }.joined(separator: ",")
        try cluster.post("/api/workflows", #"{"tasks": [\#(steps)]}"#, at: node)
    }

    private func expectTasksToRunInPairs(count: Int, sourceLocation: SourceLocation = #_sourceLocation) throws {
        for _ in 0..<count / 2 {
            let running = try leaseAdmittedTasks()
            try #require(running.count == 2, sourceLocation: sourceLocation)
            try complete(running)
        }
    }

    @Test func eachKeyHasItsOwnLimitAndTasksWithoutAKeyHaveNone() throws {
        let ids = try submit(6, key: "a")
        try submit(6, key: "b")
        for _ in 0..<3 { try cluster.submit(#""queue": "crawl""#) }
        let tasks = try cluster.leaseReadyTasks()
        #expect(tasks.map { $0.spec.fairnessKey ?? "" }.sorted() == ["", "", "", "a", "a", "b", "b"])
        let why = try cluster.request("GET", "/api/tasks/\(ids[5])/why")
        #expect(
            why["reason"] == "concurrency"
                && why["detail"] == #"Key \"a\" of queue \"crawl\" is at its concurrency limit of 2 tasks."#)
    }

    @Test func successorCountsInheritedLeases() throws {
        let ids = try submit(4, key: "a")
        let running = try cluster.leaseReadyTasks()
        try #require(running.count == 2)
        try cluster.killOwner(of: ids[0])
        try submit(2, key: "a")
        #expect(try leaseIDs().isEmpty)
        try cluster.reportOutcome(running[0].lease, .completed([0x31]))
        #expect(try leaseIDs() == [ids[2]])
    }

    @Test func retryCancellationExpiryAndPriorityDecideWhichTaskIsNext() throws {
        try submit(2, key: "a", #", "retry": {"backoff": "fixed", "base": 600}"#)
        let running = try cluster.leaseReadyTasks()
        try submit(1, key: "a", #", "expires_in": 1"#)
        let waiting = try submit(3, key: "a")
        _ = try cluster.request("DELETE", "/api/tasks/\(waiting[0])")
        _ = try cluster.request("PATCH", "/api/tasks/\(waiting[2])", #"{"priority": "high"}"#)
        cluster.world.run(for: .seconds(2))
        try cluster.reportOutcome(running[0].lease, .failed(TaskFailure(type: "e", message: "m", isRetryable: true)))
        #expect(try leaseIDs() == [waiting[2]])
        try cluster.reportOutcome(running[1].lease, .completed([0x31]))
        #expect(try leaseIDs() == [waiting[1]])
        try cluster.post("/api/tasks/\(waiting[0])/retry")
        #expect(try leaseIDs().isEmpty)
    }

    @Test func rateLimitAppliesPerKeyAndIdleKeysKeepNoState() throws {
        #expect(try setLimits(#"{"concurrency": null, "rate_limit": 2}"#).status == 200)
        for key in ["a", "b", "c"] { try submit(10, key: key) }
        let start = cluster.world.now
        let worker = try PollingWorker("w", at: cluster.world.nodes[0], prefetch: 50)
        try cluster.wait(for: "all tasks") { worker.completedCount == 30 }
        #expect((Duration.milliseconds(4500)...Duration.seconds(5)).contains(cluster.world.now - start))
        try cluster.wait(for: "no limiter state", upTo: .seconds(1)) {
            cluster.world.nodes.allSatisfy { $0.inspect(\.limitedKeyCount) == 0 }
        }
    }

    @Test func limitsCanBeAddedChangedAndRemovedOnABusyQueue() throws {
        try #require(try setLimits("null").status == 200)
        try submit(3, key: "a")
        let running = try leaseAdmittedTasks()
        try #require(running.count == 3)
        try submit(9, key: "a")
        #expect(try setLimits(#"{"concurrency": 2}"#).status == 200 && leaseAdmittedTasks().isEmpty)
        try complete(running.prefix(2))
        #expect(try leaseAdmittedTasks().count == 1)
        #expect(try setLimits(#"{"concurrency": 4}"#).status == 200 && leaseAdmittedTasks().count == 2)
        #expect(try setLimits(#"{"concurrency": 1}"#).status == 200)
        try complete(running.suffix(1))
        #expect(try leaseAdmittedTasks().isEmpty)
        #expect(try setLimits("null").status == 200 && leaseAdmittedTasks().count == 6)
    }

    @Test(arguments: [
        ("tasks", #"{TASK, "ordering_key": "oNUMBER"}"#), ("tasks", #"{TASK, "unique": {"key": "uNUMBER"}}"#),
        ("workflows", #"{"chain": [{TASK}]}"#), ("workflows", #"{"chain": [{TASK, "ordering_key": "oNUMBER"}]}"#),
        ("workflows", #"{"chain": [{"task_type": "run_number"}], "on_success": {TASK}}"#),
        ("tasks", #"{"task_type": "apus.workflow", "payload": {"chain": [{TASK}]}}"#),
    ])
    func tasksInAllLedgersShareTheLimit(path: String, body: String) throws {
        for number in 0..<6 {
            try cluster.post(
                "/api/\(path)", body.replacing("TASK", with: Self.task).replacing("NUMBER", with: "\(number)"))
        }
        try submit(2, key: "a")
        try expectTasksToRunInPairs(count: 8)
    }

    @Test func addedStepsAreLimited() throws {
        for node in 0..<3 {
            let id = try cluster.post("/api/workflows", #"{"chain": [{"task_type": "work", "delay": 600}]}"#, at: node)
            try cluster.post(
                "/api/workflows/\(id)/tasks", #"{"tasks": [{"ref": "x", \#(Self.task)}, {"ref": "y", \#(Self.task)}]}"#)
        }
        try expectTasksToRunInPairs(count: 6)
    }

    @Test func compensationsAreLimited() throws {
        let body = #"{"chain": [{"task_type": "run_number", "compensate": {\#(Self.task)}}, {"task_type": "work"}]}"#
        for _ in 0..<6 { try cluster.post("/api/workflows", body) }
        for step in try leaseAdmittedTasks() {
            try cluster.reportOutcome(step.lease, .failed(TaskFailure(type: "e", message: "m", isRetryable: false)))
        }
        try expectTasksToRunInPairs(count: 6)
    }

    @Test(arguments: [("subscriptions", #""topic": "t""#), ("schedules", #""interval": 2"#)], [false, true])
    func subscriptionsAndSchedulesAreLimited(source: (path: String, fields: String), isNested: Bool) throws {
        let task = isNested ? #""task_type": "apus.workflow", "payload": {"chain": [{\#(Self.task)}]}"# : Self.task
        for number in 0..<6 {
            let response = try cluster.request(
                "PUT", "/api/\(source.path)/s\(number)", #"{\#(source.fields), "task": {\#(task)}}"#)
            try #require(response.status < 300, "\(response.text)")
        }
        for _ in 0..<3 { try cluster.post("/api/topics/t", #"{"payload": 1}"#) }
        cluster.world.run(for: .seconds(3))
        try expectTasksToRunInPairs(count: 6)
    }

    @Test func webhookDeliveriesAreLimited() throws {
        try #require(
            try cluster.request("PATCH", "/api/queues/callbacks", #"{"per_key": {"rate_limit": 0.01}}"#).status == 200)
        for _ in 0..<6 { try cluster.submit(#""fairness_key": "a", "callback_url": "https://receiver.example/""#) }
        #expect(try cluster.runReadyTasks().count == 6)
        cluster.world.run(for: .seconds(1))
        let list = try cluster.request("GET", "/api/tasks?queue=callbacks")
        #expect((0..<6).compactMap { list["tasks.\($0).attempt"] }.sorted() == ["0", "0", "0", "0", "0", "1"])
    }

    @Test func fifoMessagesAndPlainTasksShareTheLimit() throws {
        try cluster.createQueue("q.fifo")
        let groups = ["a", "b", "c", "d", "e", "f"]
        let ids = try groups.map { try cluster.send($0, to: "q.fifo", group: $0) }
        let queue = try #require(try cluster.get(ids[0])["queue"])
        try #require(
            try cluster.request("PATCH", "/api/queues/\(queue)", #"{"per_key": {"concurrency": 1}}"#).status == 200)
        var messages = try cluster.receive(from: "q.fifo")
        try cluster.wait(for: "all messages") {
            messages += try cluster.receive(from: "q.fifo")
            return messages.count == groups.count
        }
        for group in groups { try cluster.submit(#""queue": "\#(queue)", "fairness_key": "\#(group)""#) }
        #expect(try leaseAdmittedTasks().isEmpty)
        for message in messages { _ = try cluster.delete(message, from: "q.fifo") }
        #expect(try leaseAdmittedTasks().count == groups.count)
    }

    @Test(arguments: [false, true]) func limitHoldsThroughFailover(ofHome: Bool) throws {
        let view = try cluster.newestView
        let name = view.homeLedger(of: LimitedKey(queue: "crawl", name: "a").shard)?.primary.name
        let home = try #require(cluster.world.nodes.firstIndex { $0.name == name })
        let owner = (home + 1) % 3
        try submitSteps(2, at: owner)
        let running = try leaseAdmittedTasks()
        for node in 0..<3 { try submitSteps(2, at: node) }
        cluster.world.nodes[ofHome ? home : owner].crash(.kill)
        try cluster.waitUntilReplicated()
        cluster.world.run(for: Limits.fencingDelay)
        #expect(try running.count == 2 && leaseAdmittedTasks().isEmpty)
        try complete(running)
        try expectTasksToRunInPairs(count: 6)
    }

    @Test(arguments: 0..<3) func priorityDecidesBetweenTypesAndLedgers(node: Int) throws {
        let worker = try PollingWorker("w", at: cluster.world.nodes[0])
        for _ in 0..<40 { _ = try cluster.submitScript(milliseconds: 500, Self.key + #", "priority": 1"#, at: 0) }
        try submitSteps(1, Self.task + #", "priority": 10"#, at: node)
        try cluster.wait(for: "the urgent step", upTo: .seconds(2)) { worker.completedCount == 1 }
    }

    @Test(arguments: 0..<3) func typeWithoutWorkersDoesNotBlockOtherTypes(node: Int) throws {
        try #require(try cluster.request("PUT", "/api/apps/shop", #"{"types": {"unserved": {}}}"#).status < 300)
        try submitSteps(4, #""task_type": "unserved", "priority": 10, \#(Self.key)"#, at: node)
        cluster.world.run(for: .seconds(1))
        for owner in 0..<3 { try submitSteps(2, at: owner) }
        let worker = try PollingWorker("w", at: cluster.world.nodes[0])
        try cluster.wait(for: "the other steps", upTo: .seconds(3)) { worker.completedCount == 6 }
    }

    @Test func loweringTheRateGrantsNoStarts() throws {
        try #require(try setLimits(#"{"concurrency": null, "rate_limit": 0.02}"#).status == 200)
        for node in 0..<3 { try submitSteps(3, at: node) }
        #expect(try leaseAdmittedTasks().count == 1)
        for rate in ["0.015", "0.012", "0.01"] {
            #expect(try setLimits(#"{"rate_limit": \#(rate)}"#).status == 200 && leaseAdmittedTasks().isEmpty)
        }
    }

    @Test func repeatIsRecognizedAfterLimitsAreRemovedOrAdded() throws {
        let (first, second) = (#", "idempotency_key": "first""#, #", "idempotency_key": "second""#)
        let limited = try submit(1, key: "a", first)
        try #require(try setLimits("null").status == 200)
        #expect(try cluster.newestView.settings.queues.isEmpty)
        #expect(try submit(1, key: "a", first) == limited)
        let unlimited = try submit(1, key: "a", second)
        try #require(try setLimits(#"{"concurrency": 9}"#).status == 200)
        #expect(try submit(1, key: "a", second) == unlimited && submit(1, key: "a", first) == limited)
        #expect(try submit(1, key: "b", second) != unlimited && leaseAdmittedTasks().count == 3)
    }

    @Test(arguments: [["null"], ["null", #"{"concurrency": 9}"#]])
    func repeatsThatAreInFlightDuringTheChangeCreateOneTask(changes: [String]) throws {
        var path = cluster.world.network.pathSettings(from: 0, to: 1)
        path.latency = .milliseconds(10)
        cluster.world.network.setAllPaths(path)
        for limits in changes.dropLast() { try #require(try setLimits(limits).status == 200) }
        let change = try cluster.startRequest("PATCH", "/api/queues/crawl", #"{"per_key": \#(changes.last!)}"#, at: 0)
        var repeats: [[ResponseBox<APICluster.Response>]] = []
        while change.value == nil {
            let fields = #""queue": "crawl", "fairness_key": "a", "idempotency_key": "i\#(repeats.count)""#
            repeats.append(
                try (0..<3).map {
                    try cluster.startRequest("POST", "/api/tasks", #"{"task_type": "work", \#(fields)}"#, at: $0)
                })
            cluster.world.run(for: .milliseconds(3))
        }
        try cluster.wait(for: "the responses") { repeats.joined().allSatisfy { $0.value != nil } }
        #expect(repeats.joined().compactMap(\.value).filter { $0.status >= 300 }.map(\.text) == [])
        #expect(repeats.count { Set($0.map { $0.value?["id"] }).count > 1 } == 0)
    }

    @Test(arguments: [390, 405]) func repeatWithAStartTimeIsRecognizedLongAfterLimitsAreRemoved(seconds: Int) throws {
        let start = Timestamp(milliseconds: Int64(cluster.world.nodes[0].clock.microsecondsSince1970 / 1000) + 400_000)
        let fields = #", "idempotency_key": "i", "idempotency_window": 10, "run_at": "\#(start.rfc3339)""#
        let first = try submit(1, key: "a", fields)
        try #require(try setLimits("null").status == 200)
        for node in cluster.world.nodes { node.clock.jumpWallClock(by: .seconds(seconds)) }
        #expect(try submit(1, key: "a", fields) == first)
    }

    @Test func repeatIsRecognizedAfterARestoreWithoutTheLimits() throws {
        let first = try submit(1, key: "a", #", "idempotency_key": "i""#)
        try #require(try setLimits("null").status == 200)
        try cluster.replaceByRestoredBackup(nodes: 2)
        #expect(try submit(1, key: "a", #", "idempotency_key": "i""#) == first)
    }

    @Test func repeatIsRecognizedAfterARestoreUnderOlderLimits() throws {
        let fields = Self.key + #", "idempotency_key": "i", "idempotency_window": 20"#
        let old = try APICluster(nodes: 1) { $0.seed = 2 }
        for node in cluster.world.nodes + old.world.nodes { node.clock.jumpWallClock(by: .seconds(330)) }
        let first = try old.submit(fields)
        try cluster.restore(try old.exportBackup())
        #expect(try cluster.submit(fields) == first)
    }

    @Test func idempotencyKeyCountsWithinItsFairnessKey() throws {
        let ids = try ["a", "b"].flatMap { try submit(3, key: $0, #", "idempotency_key": "once""#) }
        #expect(Set(ids[..<3]).count == 1 && Set(ids).count == 2)
    }

    @Test func restoredTasksAreStillLimited() throws {
        try submit(5, key: "a")
        try cluster.replaceByRestoredBackup(nodes: 3)
        try submit(3, key: "a")
        #expect(try leaseIDs().count == 2)
    }

    @Test func restoreAppliesLimitsThatAreNewerThanTheBackup() throws {
        let old = try APICluster(nodes: 3) { $0.seed = 2 }
        var ids: [String] = []
        for number in 0..<4 {
            ids.append(try old.submit(Self.key + #", "idempotency_key": "i\#(number)""#))
            try old.submit(Self.key + #", "ordering_key": "o\#(number)""#)
            try old.submit(Self.key + #", "unique": "u\#(number)""#)
            try old.submitWorkflow(["a": Self.key])
        }
        try cluster.restore(try old.exportBackup())
        #expect(try (0..<4).map { try cluster.submit(Self.key + #", "idempotency_key": "i\#($0)""#) } == ids)
        try expectTasksToRunInPairs(count: 16)
    }

    @Test func restoreAddsLimitsToAQueueThatHasTasks() throws {
        try submit(5, key: "a")
        try cluster.replace(byRestoring: try cluster.exportBackup(), nodes: 3) { _ = try submit(3, key: "a") }
        try expectTasksToRunInPairs(count: 8)
    }

    @Test func backupCountsExcludeReservations() throws {
        let old = try APICluster(nodes: 3) { $0.seed = 2 }
        for _ in 0..<3 { try old.submitWorkflow(["a": #""ordering_key": "o""#]) }
        let lines = try old.exportBackup()
        let text = String(decoding: lines, as: UTF8.self)
        #expect(text.contains(#""kind":"reservation""#) && text.contains(#""tasks":3,"#))
        let report = try cluster.callService { try? await $0.backups.restoreBackup(lines, RestoreOptions()) }
        #expect(report?.tasks == 3 && report?.known == 0)
    }

    @Test func retriedDeadLettersObeyNewerLimits() throws {
        try #require(try setLimits("null").status == 200)
        let ids = try submit(6, key: "a")
        #expect(try cluster.runReadyTasks(failing: ["null"]).count == 6)
        try #require(try setLimits(#"{"concurrency": 2}"#).status == 200)
        for id in ids { try cluster.post("/api/tasks/\(id)/retry") }
        try expectTasksToRunInPairs(count: 6)
    }

    @Test func heldTasksAreNoDemandForSlots() throws {
        try submit(200, key: "a")
        let running = try cluster.leaseReadyTasks()
        cluster.world.run(for: .seconds(70))
        for task in running { try cluster.reportOutcome(task.lease, .completed([0x31])) }
        let response = try cluster.request("GET", "/api/scaling?queue=crawl")
        #expect(try #require(response["queues.0.slots_wanted"].flatMap(Double.init), "\(response.text)") < 10)
    }

    @Test func heldArrivalsAreNoDemandForSlots() throws {
        try submit(200, key: "a")
        let running = try cluster.leaseReadyTasks()
        cluster.world.run(for: .seconds(5))
        try complete(running)
        let response = try cluster.request("GET", "/api/scaling?queue=crawl")
        #expect(try #require(response["queues.0.slots_wanted"].flatMap(Double.init), "\(response.text)") <= 3)
    }

    @Test func messageGroupIsTheKeyOfAnSQSMessage() throws {
        try cluster.createQueue("crawl")
        for _ in 0..<4 { try cluster.send("m", to: "crawl", group: "a") }
        try submit(1, key: "a")
        cluster.world.run(for: .milliseconds(200))
        #expect(try leaseIDs().count == 1 && cluster.receive(from: "crawl", visibility: 5).count == 1)
        #expect(try cluster.receive(from: "crawl").isEmpty && cluster.receive(from: "crawl", wait: 10).count == 1)
    }
}
