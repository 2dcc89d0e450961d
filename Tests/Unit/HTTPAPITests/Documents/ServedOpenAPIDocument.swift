import ApusService
import HTTPTypes

/// The response to `GET /openapi.json`. It is decoded once for all tests, because that takes a second in a debug build.
let servedOpenAPIDocument: Task<JSONValue, any Error> = Task {
    try await RouteHarness()(.get, "/openapi.json").decoded(as: JSONValue.self)
}
