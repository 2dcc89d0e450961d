import ApusService
import HTTPTypes
import Testing

@Suite struct BackupRouteTests {
    @Test func eachFailureHasItsStatus() async throws {
        let api = Routes()
        let failures: [(BackupFailure, Int)] = [
            (.invalid("line 1", "is wrong"), 422), (.memberTooOld(Samples.cluster.respondingNode), 409),
            (.rejected(.tooManySchedules), 409), (.full("no room"), 503), (.unavailable("away"), 503),
        ]
        for (failure, status) in failures {
            api.service.update { $0.backupFailure = failure }
            for answer in [try await api(.get, "/api/export"), try await api(.post, "/api/import", body: "{}")] {
                #expect(answer.status == status && (answer.headers[.retryAfter] != nil) == (status == 503))
            }
        }
    }

    @Test(arguments: ["after=1&only_settings=true", "only_settings=1", "cursor=1"])
    func aWrongQueryIsRefused(query: String) async throws {
        #expect(try await Routes()(.get, "/api/export?" + query).status == 422)
    }
}
