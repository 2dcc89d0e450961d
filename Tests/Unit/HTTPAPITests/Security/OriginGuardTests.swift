import ApusAPIModel
import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests that cross-origin browser requests are rejected while requests from non-browser clients are accepted.
@Suite struct OriginGuardTests {
    private static let members = [
        Address(host: "127.0.0.1", port: 8001), Address(host: "10.0.0.7", port: 8000),
    ]

    private static func status(
        _ method: HTTPRequest.Method, host: String? = "127.0.0.1:8000", origin: String? = nil,
        listeningOn address: String = "127.0.0.1", site: String? = nil, publicURLs: [String] = [],
        forwarded: String? = nil
    ) async -> Int? {
        await problem(
            method, host: host, origin: origin, listeningOn: address, site: site, publicURLs: publicURLs,
            forwarded: forwarded)?
            .status
    }

    private static func problem(
        _ method: HTTPRequest.Method, host: String? = "127.0.0.1:8000", origin: String? = nil,
        listeningOn address: String = "127.0.0.1", site: String? = nil, publicURLs: [String] = [],
        forwarded: String? = nil
    ) async -> ProblemDocument? {
        var request = RequestHead(method, "/api/tasks")
        request.host = host
        request.headers[.origin] = origin
        if let field = HTTPField.Name("Sec-Fetch-Site") { request.headers[field] = site }
        if let field = HTTPField.Name("X-Forwarded-Host") { request.headers[field] = forwarded }
        let listening = Address(host: address, port: 8000)
        do {
            _ = try await OriginGuard(listeningOn: listening, publicOrigins: publicURLs.compactMap(WebOrigin.init))
                .validateOrigin(of: request) {
                    members
                }
            return nil
        } catch {
            return error.document
        }
    }

    @Test(arguments: [
        "127.0.0.1:8000", "127.0.0.1", "localhost:8000", "node-1.localhost:8000", "[::1]:8000", "::1", "worker-3",
        "build.local", "10.0.0.7:8000",
    ])
    func localHostNamesAndIPAddressesAreAccepted(host: String) async {
        #expect(await Self.status(.post, host: host) == nil)
        #expect(await Self.status(.get, host: host) == nil)
    }

    @Test(arguments: ["evil.example", "evil.example:8000", "127.0.0.1.evil.example", "EVIL.example.:80", "1.2.3.com"])
    func dnsRebindingHostIsRejectedOnLoopback(host: String) async {
        #expect(await Self.status(.get, host: host) == 421)
        #expect(
            await Self.status(.get, host: host, listeningOn: "0.0.0.0") == nil,
            "a server on all interfaces accepts any host name")
    }

    @Test(arguments: [
        "http://evil.example", "https://127.0.0.1:8000.evil.example", "null", "http://localhost:3000", "",
    ])
    func foreignOriginCannotMakeChanges(origin: String) async {
        for method in [.post, .put, .patch, .delete] as [HTTPRequest.Method] {
            #expect(await Self.status(method, origin: origin) == 403)
        }
        #expect(await Self.status(.get, origin: origin) == nil, "the page cannot read the response")
    }

    @Test func crossSiteFormWithoutOriginIsRejected() async {
        #expect(await Self.status(.post, site: "cross-site") == 403)
        #expect(await Self.status(.post, site: "same-origin") == nil)
        #expect(await Self.status(.get, site: "cross-site") == nil, "a link")
    }

    /// The dashboard can fail over to another node, and the local machine has several host names.
    @Test(arguments: [
        "http://127.0.0.1:8001", "http://localhost:8001", "http://[::1]:8001", "http://node-2.localhost:8001",
        "http://10.0.0.7:8000",
    ])
    func memberOriginsAreAllowed(origin: String) async throws {
        #expect(await Self.status(.delete, origin: origin) == nil)
        let api = RouteHarness()
        api.service.update { $0.liveStats.members[0].http = Address(host: "127.0.0.1", port: 8001) }
        api.service.update { $0.liveStats.members[1].http = Address(host: "10.0.0.7", port: 8000) }
        let response = try await api(.get, "/api/cluster", headers: [.origin: origin])
        #expect(response.headers[.accessControlAllowOrigin] == origin)
        let preflight = try await api(
            .options, "/api/tasks", headers: [.origin: origin, .accessControlRequestMethod: "POST"])
        #expect(preflight.status == 204)
        #expect(preflight.headers[.accessControlAllowMethods]?.contains("POST") == true)
        #expect(preflight.headers[.accessControlAllowHeaders]?.contains("Content-Type") == true)
        let problem = try await api(.get, "/nothing", headers: [.origin: origin])
        #expect(problem.status == 404 && problem.headers[.accessControlAllowOrigin] == origin)
    }

    @Test func foreignOriginGetsNoCORSHeader() async throws {
        let response = try await RouteHarness()(.get, "/api/cluster", headers: [.origin: "http://localhost:3000"])
        #expect(response.status == 200)
        #expect(response.headers[.accessControlAllowOrigin] == nil)
    }

    @Test func sameOriginRequestsAreAllowed() async {
        #expect(await Self.status(.post, host: "localhost:8000", origin: "http://localhost:8000") == nil)
        #expect(
            await Self.status(.post, host: "apus.example", origin: "https://apus.example", listeningOn: "::") == nil)
    }

    // MARK: Behind a proxy

    /// A proxy may forward `Host` unchanged, strip its port, or replace it with the node's address.
    @Test(arguments: ["queue.example", "queue.example:8443", "127.0.0.1:8000", "Queue.Example"])
    func publicURLHostAndOriginAreAllowed(host: String) async {
        let (publicURLs, origin) = (
            ["http://other.example", "https://queue.example:8443/apus/"], "https://queue.example:8443"
        )
        for method in [.get, .post, .delete] as [HTTPRequest.Method] {
            #expect(await Self.status(method, host: host, origin: origin, publicURLs: publicURLs) == nil)
            #expect(await Self.status(method, host: host, publicURLs: publicURLs) == nil, "a program")
        }
        for foreign in ["http://queue.example:8443", "https://queue.example", "https://evil.example", "null"] {
            #expect(
                await Self.status(.post, host: "127.0.0.1:8000", origin: foreign, publicURLs: publicURLs) == 403,
                "\(foreign)")
        }
        #expect(await Self.status(.get, host: "evil.example", publicURLs: publicURLs) == 421)
    }

    /// Browsers send `Sec-Fetch-Site` only over TLS or to the local machine, so a DNS rebinding site cannot send it.
    @Test func secFetchSiteSameOriginIsTrusted() async {
        for (site, status) in [("same-origin", nil), ("same-site", 403), ("cross-site", 403), (nil, 403)]
            as [(String?, Int?)]
        {
            #expect(await Self.status(.post, origin: "https://queue.example", site: site) == status)
        }
        #expect(
            await Self.status(.post, host: "evil.example", origin: "https://evil.example", site: "same-origin") == 421)
    }

    /// Any page can set `X-Forwarded-Host` on a request to its own origin.
    @Test func forwardedHostHeaderIsNotTrusted() async {
        for host in ["127.0.0.1:8000", "evil.example"] {
            let status = await Self.status(.post, host: host, origin: "http://evil.example", forwarded: "evil.example")
            #expect(status == (host == "evil.example" ? 421 : 403))
        }
    }

    @Test func originIsAddedToAnExistingVaryHeader() {
        let asset = Response(status: .ok, headers: [.vary: "Accept-Encoding"], body: [])
        #expect(asset.withCORSHeaders(allowing: "http://127.0.0.1:8001").headers[.vary] == "Accept-Encoding, Origin")
    }

    @Test func rejectionNamesTheHostAndPublicURLOption() async throws {
        let foreign = try #require(await Self.problem(.post, origin: "http://queue.example:81")).detail
        #expect(
            foreign.contains("on host \"127.0.0.1:8000\"") && foreign.contains("--public-url http://queue.example:81 "))
        let misdirected = try #require(await Self.problem(.get, host: "queue.example:81")).detail
        #expect(
            misdirected.contains("does not accept the Host")
                && misdirected.contains("--public-url http://queue.example:81"))
    }

    @Test func originsAreParsedAndNormalized() {
        for (text, site) in [
            ("https://Queue.example", "https://queue.example"), ("http://a:80/", "http://a"),
            ("https://a:443", "https://a"),
            ("https://[::1]:8443/x/y", "https://[::1]:8443"), ("http://10.0.0.7:8080", "http://10.0.0.7:8080"),
        ] {
            #expect(WebOrigin(text)?.description == site)
            #expect(WebOrigin(site) == WebOrigin(text))
        }
        for text in [
            "", "queue.example", "ftp://a", "http://", "http://:80", "http://a:0", "http://a:65536", "http://a:b",
            "http://u@a",
            "http://[::1", "http://[::1]x", "http://a b", "https://a?b", "http://a:1:2",
        ] {
            #expect(WebOrigin(text) == nil, "\(text)")
        }
    }

    /// Sends the request as a browser would: over a real connection, to a route that takes no body.
    @Test func foreignOriginIsRejectedOverARealConnection() async throws {
        try await withServer { server in
            try await server.withConnection { client in
                try await client.send(
                    "POST /api/cluster/leave HTTP/1.1\r\nHost: 127.0.0.1:\(server.port)\r\nOrigin: http://evil.example\r\n"
                        + "Content-Length: 0\r\n\r\n")
                let response = try await client.response()
                #expect(response.status == 403)
            }
        }
    }
}
