import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct DiskPayloadTests {
    private func makeCluster(nodes: Int = 1, cacheBytes: Int = 0, diskBytes: Int = .max) throws -> APICluster {
        try APICluster(nodes: nodes) {
            $0.diskPayloads = (thresholdBytes: 100, cacheBytes: cacheBytes)
            ($0.journalSegmentBytes, $0.disk.capacity) = (64 << 10, diskBytes)
        }
    }

    /// Returns a JSON string of exactly `bytes` bytes.
    private func payload(_ name: String, bytes: Int = 200) -> String {
        "\"" + name + String(repeating: ".", count: bytes - name.count - 2) + "\""
    }

    private func field(_ name: String, bytes: Int = 200) -> String { #""payload": "# + payload(name, bytes: bytes) }

    private func damage(_ name: String, on node: SimulatedNode) {
        let segments = node.disk.files.map(\.name).filter { $0.hasPrefix("journal") }
        #expect(
            segments.map { node.disk.flipBits(inEachOccurrenceOf: Array(name.utf8), inFileNamed: $0) }.max() ?? 0 > 0)
    }

    @Test(arguments: [(99, 0), (100, 100)])
    func onlyPayloadsFromTheThresholdLeaveMemory(bytes: Int, onDisk: Int) throws {
        let cluster = try makeCluster()
        try cluster.submit(field("a", bytes: bytes))
        #expect(try cluster.sumOfMetric("apus_payload_disk_bytes") == onDisk)
        try cluster.restartNode(0)
        #expect(try cluster.sumOfMetric("apus_payload_disk_bytes") == onDisk)
        cluster.world.run(for: .seconds(3))
        #expect(try cluster.runReadyTasks() == [payload("a", bytes: bytes)])
    }

    @Test(arguments: [(3, 0), (4, 1)])
    func aQueueThatFitsTheCacheReadsNothing(tasks: Int, reads: Int) throws {
        let cluster = try makeCluster(cacheBytes: 600)
        for number in 0..<tasks { try cluster.submit(field("\(number)")) }
        #expect(try cluster.leaseReadyTasks().count == tasks)
        #expect(try cluster.sumOfMetric("apus_payload_reads_total") == reads)
    }

    @Test func searchesReadPayloadsFromDisk() throws {
        let cluster = try makeCluster()
        let (needle, other) = (try cluster.submit(field("needle")), try cluster.submit(field("other")))
        for filter in ["", "&ids=\(needle),\(other)"] {
            let page = try cluster.request("GET", "/api/tasks?text=needle&in=payload" + filter).text
            #expect(page.contains(needle) && !page.contains(other))
        }
    }

    @Test func aSearchOnASlowDiskEndsItsPageInTimeAndContinues() throws {
        let cluster = try APICluster { ($0.diskPayloads, $0.tasksPerSlice) = ((100, 0), 5) }
        let needle = try cluster.submit(field("needle"))
        for _ in 0..<8 { try cluster.submit(field("other", bytes: 2000)) }
        cluster.world.nodes[0].disk.settings.syncLatency = .seconds(3)
        let path = "/api/tasks?text=needle&in=payload"
        var pages = [try cluster.request("GET", path)]
        while pages.count < 60, let next = pages.last?["next_cursor"], next != "null" {
            pages.append(try cluster.request("GET", path + "&cursor=\(next)"))
        }
        #expect(pages.count > 1 && pages.count { $0["tasks"]?.contains(needle) == true } == 1)
    }

    @Test func aVisibilityTimeoutDoesNotEndDuringASlowRead() throws {
        let cluster = try makeCluster()
        try cluster.createQueue("q")
        let id = try cluster.send(String(repeating: "m", count: 200), to: "q")
        cluster.world.nodes[0].disk.settings.syncLatency = .milliseconds(1200)
        let messages = try cluster.receive(from: "q", visibility: 1)
        #expect(messages.map(\.id) == [id] && messages.first?.receiveCount == 1)
    }

    @Test func aDamagedPayloadIsFetchedAndTheJournalIsRewritten() throws {
        let cluster = try makeCluster(nodes: 2)
        let id = try cluster.submit(field("precious"), at: 0)
        for node in cluster.world.nodes {
            damage("precious", on: node)
            #expect(try cluster.get(id).text.contains(payload("precious")))
            cluster.world.run(for: .seconds(30))
        }
        try cluster.killOwner(of: id)
        cluster.world.run(for: .seconds(3))
        #expect(try cluster.runReadyTasks() == [payload("precious")])
    }

    @Test func aTaskWaitsForTheNodeWithItsLastIntactPayloadAndBlocksNoOther() throws {
        let cluster = try makeCluster(nodes: 2)
        let id = try cluster.submit(field("precious") + #", "delivery": "at_most_once""#, at: 0)
        try cluster.submit(field("other"), at: 0)
        cluster.world.nodes[1].crash(.kill)
        damage("precious", on: cluster.world.nodes[0])
        cluster.world.run(for: .seconds(20))
        #expect(try cluster.runReadyTasks() == [payload("other")])
        #expect(try cluster.get(id).status == 503)
        #expect(try cluster.request("GET", "/api/cluster").text.contains("no reachable node has another copy"))
        cluster.world.nodes[1].start()
        cluster.world.run(for: .seconds(15))
        #expect(try cluster.runReadyTasks() == [payload("precious")])
    }

    @Test(arguments: [1, 2])
    func aPayloadThatIsDamagedEverywhereFailsOnlyItsTask(nodes: Int) throws {
        let cluster = try makeCluster(nodes: nodes)
        let id = try cluster.submit(field("precious"), at: 0)
        try cluster.submit(field("other"), at: 0)
        for node in cluster.world.nodes { damage("precious", on: node) }
        #expect(try cluster.runReadyTasks() == [payload("other")])
        #expect(try cluster.get(id)["error.type"] == "payload_lost")
        try cluster.post("/api/tasks/\(id)/retry")
        #expect(try cluster.runReadyTasks() == [])
        cluster.world.run(for: .seconds(5))
        try cluster.restartNode(0)
        cluster.world.run(for: .seconds(3))
        try cluster.post("/api/tasks/\(id)/retry", "{\(field("new"))}")
        #expect(try cluster.runReadyTasks() == [payload("new")])
    }

    @Test func aBacklogThatFillsTheDiskFreesItAgain() throws {
        let cluster = try makeCluster(diskBytes: 1 << 20)
        let body = #"{"task_type": "work", "result_ttl": 1, \#(field("a", bytes: 10_000))}"#
        for _ in 0..<2 {
            var (accepted, status) = (0, 202)
            while status == 202, accepted < 200 {
                status = try cluster.request("POST", "/api/tasks", body).status
                accepted += status == 202 ? 1 : 0
                cluster.world.run(for: .milliseconds(100))
            }
            #expect(status == 507 && accepted > 20)
            #expect(try cluster.runReadyTasks().count == accepted)
            cluster.world.run(for: .seconds(10))
        }
    }
}
