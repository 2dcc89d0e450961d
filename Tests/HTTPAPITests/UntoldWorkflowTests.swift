import ApusAPIModel
import ApusPrimitives
import ApusService
import HTTPTypes
import Testing

@Suite struct UntoldWorkflowTests {
    let api = Routes()
    let path = "/api/workflows/\(Samples.id)"

    @Test(arguments: [
        (TaskLookupError.unknown, 404, 404), (.expired, 410, 409), (.archived(Array("{}".utf8)), 200, 409),
        (.unavailable("the workflow is away"), 503, 503),
    ])
    func what_no_owner_tells_is_said_of_a_workflow(untold: TaskLookupError, reading: Int, changing: Int) async throws {
        api.service.update { $0.workflow = .failure(untold) }
        #expect(try await api(.get, path).status == reading)
        for answer in [try await api(.delete, path), try await api(.post, path + "/tasks", body: "{}")] {
            #expect(answer.status == changing)
            #expect(try answer.problem().detail.contains("workflow"))
        }
    }
}
