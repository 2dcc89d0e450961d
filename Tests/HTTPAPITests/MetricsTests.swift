import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct MetricsTests {
    private let api = Routes()

    @Test func metricsAreTheTextThatPrometheusReads() async throws {
        let answer = try await api(.get, "/metrics")
        #expect(answer.status == 200)
        #expect(answer.headers[.contentType] == "text/plain; version=0.0.4; charset=utf-8")
        #expect(
            answer.text.hasPrefix(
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
        let text = PrometheusText([.labeled("a", .gauge, "A.", by: "l", [("\"\\\n", 1)])])
        #expect(String(decoding: text.bytes, as: UTF8.self).hasSuffix("a{l=\"\\\"\\\\\\n\"} 1\n"))
    }

    /// Every operation is there from the start, and a request that waits does not count as a slow one.
    @Test func requestsAreCountedByWhatTheyAsk() async throws {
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

    /// A queue of which the last minute has had `arrivals`, and as many ends after `run` each.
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
                    guard number == 1, index < ages.count else { return .init(index: index) }
                    let since = Timestamp(milliseconds: Self.now.milliseconds - ages[index].milliseconds)
                    return .init(index: index, task: Samples.id, queue: "mail", since: since)
                }, taskTypes: [])
        }
    }

    private func wanted(_ queue: QueueSummary, running ages: [Duration] = []) -> Double {
        ScalingReport([queue], workers(running: ages), at: Self.now).queues[0].desiredSlots
    }

    private func isNear(_ value: Double, _ other: Double) -> Bool { abs(value - other) <= 0.07 * other }

    @Test func aQueueThatKeepsUpWantsItsSlotsThoughNothingWaits() {
        // 10 a second, half a second each.
        #expect(isNear(wanted(queue(arrivals: 600, run: .milliseconds(500))), 5 / 0.7))
    }

    @Test func whatHasPiledUpIsWorkedOffInAMinute() {
        #expect(isNear(wanted(queue(run: .seconds(1), depth: [.pending: 600])), 10 / 0.7))
    }

    @Test func aQueueWantsNoMoreThanItMayUse() {
        let busy = queue(arrivals: 6000, run: .seconds(1))
        #expect(isNear(wanted(busy), 100 / 0.7))
        var limited = busy
        limited.settings.concurrency = 3
        #expect(wanted(limited) == 3)
        limited.settings.concurrency = nil
        limited.settings.rate = 2000
        #expect(isNear(wanted(limited), 2))
        limited.settings.isPaused = true
        #expect(wanted(limited) == 0)
    }

    /// The last minute has neither their arrival nor their end.
    @Test func longTasksKeepTheirSlots() {
        let quiet = queue(depth: [.processing: 2])
        #expect(wanted(quiet, running: [.seconds(4000), .seconds(90)]) == 2)
        // Of workers, whose slots nobody here sees.
        #expect(wanted(quiet) == 2)
        #expect(wanted(queue()) == 0)
    }

    /// Workers that were scaled to none have nobody who could tell how long their tasks take.
    @Test func whatWaitsOrRunsWantsASlotAtLeast() {
        #expect(wanted(queue(depth: [.pending: 1])) == 1)
        #expect(wanted(queue(run: .zero, depth: [.pending: 3])) == 1)
        #expect(wanted(queue(run: .milliseconds(1), depth: [.processing: 1])) == 1)
        #expect(wanted(queue(depth: [.pending: 5]) { $0.settings.isPaused = true }) == 0)
        #expect(wanted(queue(depth: [.pending: 5, .processing: 1]) { $0.settings.isPaused = true }) == 1)
        let many = ScalingReport((0..<100).map { _ in queue(depth: [.pending: 1]) }, workers(), at: Self.now)
        #expect(many.desiredSlots == 1, "they share it")
    }

    @Test func nodesFollowTheirSlotsAndAreNeverFewerThanThree() {
        let some = ScalingReport([queue(arrivals: 600, run: .seconds(1))], workers(), at: Self.now)
        #expect(some.slots == 12 && some.nodes == 3)
        #expect((14...16).contains(some.desiredSlots) && some.desiredNodes == 4)
        #expect(ScalingReport([], workers(1), at: Self.now).desiredNodes == 3)
        var silent = workers()
        silent[1].isReachable = false
        #expect(ScalingReport([], silent, at: Self.now).missing == [Samples.node(2)])
    }

    @Test func theAnswerHasItAll() async throws {
        let routes = Routes()
        routes.service.update { $0.workers = Samples.workers.filter(\.isReachable) }
        let document = try await routes(.get, "/api/scaling").decoded(as: ScalingDocument.self)
        #expect(document.slots == 2 && document.nodes == 1 && document.missing == [])
        #expect(document.queues.map(\.name) == ["mail"] && document.queues[0].ready == 3)
    }

    @Test func aNamedQueueIsListedEvenIfItWasNeverUsed() async throws {
        let routes = Routes()
        routes.service.update { $0.workers = Samples.workers.filter(\.isReachable) }
        for (name, ready) in [("mail", 3), ("unused", 0)] {
            let document = try await routes(.get, "/api/scaling?queue=\(name)").decoded(as: ScalingDocument.self)
            #expect(document.queues.map(\.name) == [name] && document.queues.map(\.ready) == [ready])
            #expect(document.queues.map { $0.slotsWanted > 0 } == [ready > 0])
        }
        #expect(try await routes(.get, "/api/scaling?queue=Mail").status == 422)
        #expect(try await routes(.get, "/api/scaling?other=1").status == 200)
    }

    /// Else whoever asks takes workers away from nodes that are too busy to answer.
    @Test func thereIsNoAnswerWhileANodeIsSilent() async throws {
        let answer = try await Routes()(.get, "/api/scaling")
        #expect(answer.status == 503 && answer.headers[.retryAfter] != nil)
        #expect(try answer.decoded(as: ProblemDocument.self).detail.contains("node-2"))
    }
}
