import HTTPTypes
import Logging
import Testing

@testable import ApusHTTPAPI
@testable import ApusWebServer

@Suite struct PageMemoryTests {
    @Test(arguments: ["/api/tasks", "/api/dead-letters"], [(100, false, 200), (101, false, 503), (101, true, 200)])
    func onlyLongPagesNeedResponseMemory(path: String, page: (limit: Int, hasMemory: Bool, status: Int)) async {
        let api = API(service: FakeService(), clock: { Samples.time }, logger: Logger(label: "test"))
        let client = ClientPresence(host: nil) { _, grant in grant(page.hasMemory) }
        let response = await APIResponder(api: api, routes: RouteTable(Route.all)).respond(
            to: Request(RequestHead(.get, "\(path)?limit=\(page.limit)", headers: [:]), body: [], client: client))
        #expect(response.status.code == page.status)
    }
}
