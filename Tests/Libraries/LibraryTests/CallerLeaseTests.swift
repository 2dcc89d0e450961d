import Testing

@testable import Apus

@Suite struct CallerLeaseTests {
    @Test func aHandlersSubmissionsCarryItsLease() async throws {
        let request = ClusterRequest("POST", "/api/tasks")
        let outcomes = try await ScriptedNode().run(
            handlers { _ in request.identifyingCaller.headers["Apus-Caller-Lease"] ?? "none" }, "")
        #expect("\(outcomes)".contains(#""result":"1""#), "\(outcomes)")
        #expect(request.identifyingCaller.headers.isEmpty)
    }
}
