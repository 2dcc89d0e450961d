import ApusAPIModel
import ApusAPIReports
import ApusHistory
import ApusPrimitives
import ApusService
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests which requests the history and archive routes reject. The Python tests cover their responses.
@Suite struct HistoryAndArchiveRouteTests {
    private static let span = "/api/history?from=2027-01-01T00:00:00Z&step=60&until=2027-01-02T"

    @Test(
        arguments: [
            (span + "09:20:00Z", nil), (span + "09:20:01Z", "?from"), ("/api/history?step=30", "?step"),
            ("/api/history?by=node", "?by"), ("/api/history?seconds=5&step=60", "?seconds"),
            ("/api/history?from=yesterday", "?from"), ("/api/history?from=2999-01-01T00:00:00Z", "?from"),
            ("/api/history?until=1970-01-01T00:00:01Z", nil), ("/api/history?until=9999-12-31T23:59:59Z", nil),
            ("/api/tasks/ended?status=pending", "?status"), ("/api/tasks/ended?cursor=7", "?cursor"),
            ("/api/tasks/ended?limit=1000", nil), ("/api/tasks/ended?limit=1001", "?limit"),
            ("/api/tasks/ended?text=" + String(repeating: "x", count: 256), nil),
            ("/api/tasks/ended?text=" + String(repeating: "x", count: 257), "?text"),
        ] as [(String, String?)])
    func invalidQueryParameterIsNamed(path: String, pointer: String?) async throws {
        let response = try await RouteHarness()(.get, path)
        guard let pointer else { return #expect(response.status == 200) }
        #expect(try response.problem().errors.map(\.pointer) == [pointer])
    }

    @Test(arguments: ["/api/history?step=60", "/api/tasks/ended?limit=5", "/api/archive?limit=5"])
    func restrictedTokenMustFilterByAllowedQueueAndType(path: String) async throws {
        let api = AuthenticatedRouteHarness()
        let body = #"{"scopes":["read"],"queues":["post"],"types":["ec*"]}"#
        let token = try await api(.post, "/api/tokens/mailer", as: AuthenticatedRouteHarness.root, body: body)
            .decoded(as: NewTokenDocument.self).token
        let deploy = HistoryAnnotation(.deploy, key: "v", text: "v", at: Samples.time, taskTypes: ["echo", "secret"])
        api.service.update { $0.historyReport.annotations = [deploy] }
        for filter in ["", "&queue=post", "&queue=mail&task_type=echo"] {
            #expect(await api(.get, path + filter, as: token).status == 403)
        }
        let response = await api(.get, path + "&queue=post&task_type=echo", as: token)
        #expect(response.status == 200 && !String(decoding: response.body, as: UTF8.self).contains("secret"))
    }
}
