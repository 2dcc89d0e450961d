import ApusPrimitives

/// An entry of `GET /api/alerts`, reduced to the fields that `status` shows.
struct Alert: Decodable, Equatable, Sendable {
    var name: String
    var text: String
    var since: Timestamp?

    /// The response body of `/api/alerts` or of its deprecated predecessor.
    private struct ResponseBody: Decodable {
        var alerts: [Alert]?
        var legacyAlerts: [Alert]?

        enum CodingKeys: String, CodingKey {
            case alerts
            case legacyAlerts = "troubles"
        }
    }

    /// Fetches the alerts. Falls back to the deprecated route, which is the only one on nodes of earlier releases.
    static func fetchAlerts(using sendGetRequest: (String) async throws -> ClusterClient.Response) async throws
        -> [Alert]
    {
        var response = try await sendGetRequest("/api/alerts")
        if response.status == 404 { response = try await sendGetRequest("/api/troubles") }
        let body = try response.decodeSuccessBody(as: ResponseBody.self)
        return body.alerts ?? body.legacyAlerts ?? []
    }

    static func fetchAlerts(from client: ClusterClient) async throws -> [Alert] {
        try await fetchAlerts { path in try await client.fetchFirstAcceptableResponse(path) { $0.status < 500 } }
    }
}
