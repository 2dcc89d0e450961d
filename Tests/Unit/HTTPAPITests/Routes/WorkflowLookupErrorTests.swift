import ApusAPIModel
import ApusPrimitives
import ApusService
import HTTPTypes
import Testing

@Suite struct WorkflowLookupErrorTests {
    let api = RouteHarness()
    let path = "/api/workflows/\(Samples.id)"

    @Test(arguments: [
        (TaskLookupError.unknown, 404, 404), (.expired, 410, 409), (.archived(Array("{}".utf8)), 200, 409),
        (.unavailable("the workflow is away"), 503, 503),
    ])
    func workflowLookupErrorsMapToHTTPStatuses(lookupError: TaskLookupError, readStatus: Int, changeStatus: Int)
        async throws
    {
        api.service.update { $0.workflow = .failure(lookupError) }
        #expect(try await api(.get, path).status == readStatus)
        for response in [try await api(.delete, path), try await api(.post, path + "/tasks", body: "{}")] {
            #expect(response.status == changeStatus)
            #expect(try response.problem().detail.contains("workflow"))
        }
    }
}
