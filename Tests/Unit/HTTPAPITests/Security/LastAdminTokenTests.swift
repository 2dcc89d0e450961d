import ApusAPIReports
import ApusViews
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct LastAdminTokenTests {
    @Test func lastAdminTokenCannotBeRevokedWithoutARootToken() async throws {
        let api = AuthenticatedRouteHarness()
        let admin = try await api.createToken("first", "admin")
        _ = try await api.createToken("second", "admin")
        _ = try await api.createToken("brief", "admin", #","expires_in":60"#)
        api.authenticator.setRootTokens([])
        api.advanceClock(by: .seconds(61))
        #expect(await api(.delete, "/api/tokens/second", as: admin).status == 204)
        let rejection = await api(.delete, "/api/tokens/first", as: admin)
        #expect(rejection.status == 409 && rejection.text.contains("is the last admin token"))
        api.authenticator.setRootTokens([AuthenticatedRouteHarness.root])
        #expect(await api(.delete, "/api/tokens/first", as: admin).status == 204)
    }
}
