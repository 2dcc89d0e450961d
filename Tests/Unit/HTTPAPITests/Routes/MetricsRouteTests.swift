import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct MetricsRouteTests {
    private let api = RouteHarness()

    @Test func metricsUsePrometheusTextFormat() async throws {
        let response = try await api(.get, "/metrics")
        #expect(response.status == 200)
        #expect(response.headers[.contentType] == "text/plain; version=0.0.4; charset=utf-8")
        #expect(
            response.text.hasPrefix(
                """
                # HELP a_total Counts.
                # TYPE a_total counter
                a_total 7
                # HELP b There is none now.
                # TYPE b gauge
                # HELP c By one label.
                # TYPE c gauge
                c{queue="x"} 1
                c{queue="y"} 0.25
                # HELP d_seconds How long.
                # TYPE d_seconds histogram
                d_seconds_bucket{le="0.5"} 2
                d_seconds_bucket{le="1"} 2
                d_seconds_bucket{le="+Inf"} 3
                d_seconds_sum 9.5
                d_seconds_count 3

                """))
    }

    @Test func labelsAreEscaped() {
        let text = PrometheusText([.labeledMetric("a", .gauge, "A.", labelName: "l", valuesByLabel: [("\"\\\n", 1)])])
        #expect(String(decoding: text.bytes, as: UTF8.self).hasSuffix("a{l=\"\\\"\\\\\\n\"} 1\n"))
    }

    /// Every operation has its series from the start, and long polls are excluded from the latency histogram.
    @Test func requestsAreCountedByOperationAndStatusClass() async throws {
        _ = try await api(.get, "/api/queues")
        _ = try await api(.get, "/queues")
        _ = try await api(.get, "/api/queues/none")
        api.service.update { $0.lookups[Samples.id] = .found(Samples.task) }
        _ = try await api(.get, "/api/tasks/\(Samples.id)?wait=1")
        let text = try await api(.get, "/metrics").text
        #expect(text.contains("apus_http_requests_total{operation=\"listQueues\",code=\"2xx\"} 2\n"))
        #expect(text.contains("apus_http_requests_total{operation=\"getQueue\",code=\"4xx\"} 1\n"))
        #expect(text.contains("apus_http_requests_total{operation=\"getTask\",code=\"2xx\"} 1\n"))
        #expect(text.contains("apus_http_request_seconds_count 3\n"))
        let series = text.matches(of: /apus_http_requests_total\{/).count
        #expect(series == 5 * Route.all.count)
    }
}

@Suite struct ScalingTests {
    private static let now = Samples.time

    /// Returns a queue that had `arrivals` submissions in the last minute and as many runs, each lasting `run`.
    private func queue(
        arrivals: UInt64 = 0, run: Duration? = nil, depth: [TaskStatus: Int] = [:],
        _ change: (inout QueueSummary) -> Void = { _ in }
    ) -> QueueSummary {
        var statistics = QueueStatistics()
        statistics.span = .seconds(60)
        statistics.arrivals = arrivals
        if let run { for _ in 0..<max(1, arrivals) { statistics.runs.add(run) } }
        var summary = QueueSummary(name: "mail", depth: depth, oldestAge: nil, statistics: statistics, missing: [])
        change(&summary)
        return summary
    }

    private func workers(_ nodes: Int = 3, running ages: [Duration] = []) -> [NodeSlots] {
        (1...nodes).map { number in
            NodeSlots(
                node: Samples.node(number), isReachable: true,
                slots: (0..<4).map { index in
                    guard number == 1, index < ages.count else { return nil }
                    let since = Timestamp(milliseconds: Self.now.milliseconds - ages[index].milliseconds)
                    return Samples.busySlot(index, since: since)
                }, taskTypes: [])
        }
    }

    private func slotsWanted(_ queue: QueueSummary, running ages: [Duration] = []) -> Double {
        ScalingDocument([queue], workers(running: ages), at: Self.now).queues[0].slotsWanted
    }

    private func isNear(_ value: Double, _ other: Double) -> Bool { abs(value - other) <= 0.07 * other }

    @Test func busyQueueWantsSlotsWithoutABacklog() {
        // Ten tasks arrive per second, and each runs for half a second.
        #expect(isNear(slotsWanted(queue(arrivals: 600, run: .milliseconds(500))), 5 / 0.7))
    }

    @Test func wantedSlotsClearTheBacklogInOneMinute() {
        #expect(isNear(slotsWanted(queue(run: .seconds(1), depth: [.pending: 600])), 10 / 0.7))
    }

    @Test func wantedSlotsRespectQueueLimits() {
        let busy = queue(arrivals: 6000, run: .seconds(1))
        #expect(isNear(slotsWanted(busy), 100 / 0.7))
        var limited = busy
        limited.settings.concurrency = 3
        #expect(slotsWanted(limited) == 3)
        limited.settings.concurrency = nil
        limited.settings.rate = 2000
        #expect(isNear(slotsWanted(limited), 2))
        limited.settings.isPaused = true
        #expect(slotsWanted(limited) == 0)
    }

    /// A long-running task has neither arrived nor finished in the last minute, but still needs its slot.
    @Test func longTasksKeepTheirSlots() {
        let quiet = queue(depth: [.processing: 2])
        #expect(slotsWanted(quiet, running: [.seconds(4000), .seconds(90)]) == 2)
        // The tasks run on external workers.
        #expect(slotsWanted(quiet) == 2)
        #expect(slotsWanted(queue()) == 0)
    }

    /// When workers are scaled to zero, no run times are available, but one slot is still needed.
    @Test func queueWithWaitingOrRunningTasksWantsAtLeastOneSlot() {
        #expect(slotsWanted(queue(depth: [.pending: 1])) == 1)
        #expect(slotsWanted(queue(run: .zero, depth: [.pending: 3])) == 1)
        #expect(slotsWanted(queue(run: .milliseconds(1), depth: [.processing: 1])) == 1)
        #expect(slotsWanted(queue(depth: [.pending: 5]) { $0.settings.isPaused = true }) == 0)
        #expect(slotsWanted(queue(depth: [.pending: 5, .processing: 1]) { $0.settings.isPaused = true }) == 1)
        let many = ScalingDocument((0..<100).map { _ in queue(depth: [.pending: 1]) }, workers(), at: Self.now)
        #expect(many.slotsWanted == 1, "the queues share one slot")
    }

    @Test func wantedNodesFollowWantedSlotsWithMinimumOfThree() {
        let some = ScalingDocument([queue(arrivals: 600, run: .seconds(1))], workers(), at: Self.now)
        #expect(some.slots == 12 && some.nodes == 3)
        #expect((14...16).contains(some.slotsWanted) && some.nodesWanted == 4)
        #expect(ScalingDocument([], workers(1), at: Self.now).nodesWanted == 3)
        var silent = workers()
        silent[1].isReachable = false
        #expect(ScalingDocument([], silent, at: Self.now).missing == ["node-2"])
    }

    @Test func scalingRouteReportsSlotsNodesAndQueues() async throws {
        let routes = RouteHarness()
        routes.service.update { $0.workers = Samples.workers.filter(\.isReachable) }
        let document = try await routes(.get, "/api/scaling").decoded(as: ScalingDocument.self)
        #expect(document.slots == 2 && document.nodes == 1 && document.missing == [])
        #expect(document.queues.map(\.name) == ["mail"] && document.queues[0].ready == 3)
    }

    @Test func aNamedQueueIsListedEvenIfItWasNeverUsed() async throws {
        let routes = RouteHarness()
        routes.service.update { $0.workers = Samples.workers.filter(\.isReachable) }
        for (name, ready) in [("mail", 3), ("unused", 0)] {
            let document = try await routes(.get, "/api/scaling?queue=\(name)").decoded(as: ScalingDocument.self)
            #expect(document.queues.map(\.name) == [name] && document.queues.map(\.ready) == [ready])
            #expect(document.queues.map { $0.slotsWanted > 0 } == [ready > 0])
        }
        #expect(try await routes(.get, "/api/scaling?queue=Mail").status == 422)
        #expect(try await routes(.get, "/api/scaling?other=1").status == 200)
    }

    /// A partial report would make an autoscaler remove capacity just when nodes are too busy to respond.
    @Test func scalingIsUnavailableWhileANodeIsUnreachable() async throws {
        let response = try await RouteHarness()(.get, "/api/scaling")
        #expect(response.status == 503 && response.headers[.retryAfter] != nil)
        #expect(try response.decoded(as: ProblemDocument.self).detail.contains("node-2"))
    }
}
