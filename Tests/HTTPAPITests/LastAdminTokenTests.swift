import ApusAPIReports
import ApusViews
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct LastAdminTokenTests {
    @Test func theLastAdminTokenIsKeptWhileNothingElseGivesAccess() async throws {
        let api = GuardedRoutes()
        let admin = try await api.add("first", "admin")
        _ = try await api.add("second", "admin")
        _ = try await api.add("brief", "admin", #","expires_in":60"#)
        api.gate.setRootTokens([])
        api.pass(.seconds(61))
        #expect(await api(.delete, "/api/tokens/second", as: admin).status == 204)
        let refusal = await api(.delete, "/api/tokens/first", as: admin)
        #expect(refusal.status == 409 && refusal.text.contains("is the last admin token"))
        api.gate.setRootTokens([GuardedRoutes.root])
        #expect(await api(.delete, "/api/tokens/first", as: admin).status == 204)
    }
}
