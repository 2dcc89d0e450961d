import ApusAPIModel
import ApusPrimitives

/// An entry of `GET /api/alerts`, reduced to the fields that `status` shows.
struct Alert: Decodable, Equatable, Sendable {
    var name: String
    var text: String
    var since: Timestamp?

    /// The response of either route.
    private struct Response: Decodable {
        var alerts: [Alert]?
        var troubles: [Alert]?
    }

    /// Falls back to the deprecated route, which is the only one on nodes of earlier releases.
    static func fetch(_ get: (String) async throws -> ClusterClient.Answer) async throws -> [Alert] {
        var answer = try await get("/api/alerts")
        if answer.status == 404 { answer = try await get("/api/troubles") }
        let response = try answer.document(as: Response.self)
        return response.alerts ?? response.troubles ?? []
    }

    static func fetch(from client: ClusterClient) async throws -> [Alert] {
        try await fetch { path in try await client.first(path) { $0.status < 500 } }
    }
}
