import ApusAPIReports
import ApusService
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct NodeRouteTests {
    let api = RouteHarness()

    @Test func reportRoutesReturnServiceReports() async throws {
        #expect(
            try await api(.get, "/api/cluster").decoded(as: ClusterDocument.self) == ClusterDocument(Samples.cluster))
        #expect(
            try await api(.get, "/workers").decoded(as: WorkersDocument.self) == WorkersDocument(Samples.workerList))
        #expect(
            try await api(.get, "/queues").decoded(as: QueuesDocument.self)
                == QueuesDocument(Samples.queues.map { QueueDocument($0) }))
        #expect(try await api(.get, "/api/queues/mail").decoded(as: QueueDocument.self).depth["pending"] == 3)
        #expect(try await api(.get, "/api/queues/none").problem().status == 404)
        #expect(try await api(.get, "/health").decoded(as: HealthDocument.self) == Samples.health)
    }

    @Test func probesReportLivenessAndReadiness() async throws {
        #expect(try await api(.get, "/livez").status == 200)
        #expect(try await api(.get, "/readyz").status == 200)
        api.service.update { $0.rollingRestartBlocker = "copies are being made" }
        #expect(try await api(.get, "/readyz").problem().detail == "copies are being made")
        api.service.update { state in
            state.isLive = false
            state.notReadyReason = "it drains"
        }
        #expect(try await api(.get, "/livez").problem().status == 503)
        #expect(try await api(.get, "/readyz").problem().detail == "it drains")
    }

    @Test func recoveryCanBeInspectedAndForced() async throws {
        let report = try await api(.get, "/api/cluster/recovery").decoded(as: RecoveryDocument.self)
        #expect(report == RecoveryDocument(Samples.recovery, respondingNode: Samples.node(1)))
        #expect(report.missingVoters.map(\.hasOtherDisk) == [false, true])
        #expect(report.lostLedgers.map(\.founder) == ["node-3"])
        #expect(report.forcedView == nil)
        let forced = try await api(.post, "/api/cluster/recover").decoded(as: RecoveryDocument.self)
        #expect(forced == RecoveryDocument(Samples.recovery, respondingNode: Samples.node(1), forcedView: 1_500_000))
        #expect(api.service.update { $0.abandonsLedgers } == false)
        _ = try await api(.post, "/api/cluster/recover?give_up=true").decoded(as: RecoveryDocument.self)
        #expect(api.service.update { $0.abandonsLedgers } == true)
        let problem = try await api(.post, "/api/cluster/recover?give_up=yes").problem()
        #expect(problem.status == 422 && problem.errors.map(\.pointer) == ["?give_up"])
    }

    @Test(arguments: [
        (RecoveryOutcome.rejected("2 of 3 voters are there"), 409, nil as String?), (.unavailable("not yet"), 503, "1"),
    ])
    func failedRecoveryReportsTheReason(outcome: RecoveryOutcome, status: Int, retryAfter: String?) async throws {
        api.service.update { $0.recoveryOutcome = outcome }
        let response = try await api(.post, "/api/cluster/recover")
        #expect(response.status == status)
        #expect(response.headers[.retryAfter] == retryAfter)
        switch outcome {
        case .rejected(let reason), .unavailable(let reason): #expect(try response.problem().detail == reason)
        case .forced: break
        }
    }

    @Test func recoveryReportIsUnavailableBeforeJoiningACluster() async throws {
        api.service.update { $0.recovery = nil }
        let response = try await api(.get, "/api/cluster/recovery")
        #expect(response.status == 503)
        #expect(try response.problem().detail.contains("has not joined a cluster"))
    }

    @Test(arguments: [("drain", false), ("leave", true)])
    func drainAndLeaveStartDraining(action: String, leaves: Bool) async throws {
        #expect(try await api(.post, "/api/cluster/\(action)").status == 202)
        _ = try await eventually { api.service.update { $0.drains == [leaves] } ? true : nil }
    }

    @Test(arguments: ["/nothing", "/api", "/api/tasks/a/b", "///", "/api/queues/", "/API/tasks", "/api/tasks/../tasks"])
    func unknownPathsReturnNotFound(path: String) async throws {
        let response = try await api(.get, path)
        guard path != "/api/queues/" else { return #expect(response.status == 200) }
        #expect(try response.problem().status == 404)
    }

    @Test(arguments: [
        (HTTPRequest.Method.put, "/api/tasks", "DELETE, GET, HEAD, OPTIONS, POST"),
        (.post, "/health", "GET, HEAD, OPTIONS"),
        (.get, "/api/tasks/batch", "OPTIONS, POST"),
        (.put, "/tasks/\(Samples.id)", "DELETE, GET, HEAD, OPTIONS, PATCH"),
        (.head, "/api/cluster/drain", "OPTIONS, POST"),
    ])
    func unsupportedMethodReturnsAllowHeader(method: HTTPRequest.Method, path: String, allow: String) async throws {
        let response = try await api(method, path)
        #expect(response.status == 405)
        #expect(response.headers[.allow] == allow)
        #expect(try await api(.options, path).headers[.allow] == allow)
        #expect(try await api(.options, path).status == 204)
    }

    @Test(arguments: ["/api/cluster", "/docs", "/api/tasks/\(Samples.id)"])
    func headMatchesGet(path: String) async throws {
        let (get, head) = (try await api(.get, path), try await api(.head, path))
        #expect(head.status == get.status)
        #expect(head.headers[.contentType] == get.headers[.contentType])
        // The route returns the full body; the server omits it and sends only its length.
        #expect(head.body.count == get.body.count)
    }
}
