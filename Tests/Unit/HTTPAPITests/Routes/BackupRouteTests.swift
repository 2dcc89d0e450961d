import ApusService
import HTTPTypes
import Testing

@Suite struct BackupRouteTests {
    @Test func backupFailuresMapToHTTPStatuses() async throws {
        let api = RouteHarness()
        let failures: [(BackupFailure, Int)] = [
            (.invalid("line 1", "is wrong"), 422),
            (.rejected(.tooManySchedules), 409), (.full("no room"), 503), (.unavailable("away"), 503),
        ]
        for (failure, status) in failures {
            api.service.update { $0.backupFailure = failure }
            for response in [try await api(.get, "/api/export"), try await api(.post, "/api/import", body: "{}")] {
                #expect(response.status == status && (response.headers[.retryAfter] != nil) == (status == 503))
            }
        }
    }

    @Test(arguments: ["after=1&only_settings=true", "only_settings=1", "cursor=1"])
    func invalidExportQueryIsRejected(query: String) async throws {
        #expect(try await RouteHarness()(.get, "/api/export?" + query).status == 422)
    }
}
