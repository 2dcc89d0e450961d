import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// Protects the API against cross-site request forgery and DNS rebinding.
///
/// A browser sends requests for any web page to any address that it can reach, including loopback. Pages served by
/// cluster members are trusted, so that the dashboard can fail over to another node.
///
/// | Request | Rejected with |
/// | --- | --- |
/// | A change from a page whose origin is not a cluster member | 403 |
/// | A `Host` that is a registrable domain, on a node that listens only on loopback | 421 |
///
/// The second rule stops DNS rebinding, in which a site points its domain at this machine so that its page can read the
/// response. Non-browser clients pass both rules, because they send no `Origin`, and address this machine by a name
/// that cannot be registered.
///
/// Behind a proxy, a browser reaches the node under another origin. That origin is accepted if it is in
/// `publicOrigins`, or if the browser declares the request same-origin in `Sec-Fetch-Site`, which pages cannot set.
/// Browsers send that header only over TLS and to loopback, so a rebound domain never has it. Headers that any page can
/// send, such as `X-Forwarded-Host`, are not trusted.
struct OriginGuard: Sendable {
    /// The kind of web page that a request comes from.
    enum RequestOrigin: Hashable {
        /// The request comes from a page of this node, or from no web page at all.
        case sameOrigin
        /// The request comes from a page served by another cluster member, or by this node through a proxy. The
        /// response gets CORS headers so that the page can read it.
        case trusted(origin: String)
        /// The request comes from a web page of an unknown origin. The response gets no CORS headers, so the browser
        /// does not let that page read it.
        case untrusted
    }

    /// Whether the node listens only on loopback.
    var isOnLoopback = false

    /// The origins under which browsers reach the node through proxies.
    var publicOrigins: [WebOrigin] = []

    init() {}

    init(listeningOn address: Address, publicOrigins: [WebOrigin] = []) {
        isOnLoopback = Self.isLoopback(address.host)
        self.publicOrigins = publicOrigins
    }

    /// Classifies the request's origin, or throws if the request is not allowed.
    ///
    /// - Parameter memberAddresses: Returns the HTTP addresses of the cluster's members. Called only for a cross-origin
    ///   request.
    func validateOrigin(of request: RequestHead, memberAddresses: () async -> [Address]) async throws(Problem)
        -> RequestOrigin
    {
        let host = request.host ?? ""
        if isOnLoopback, !Self.isIPv4Literal(host), Self.isRegistrableDomain(host.lowercased()),
            !isHostOfPublicOrigin(host)
        {
            throw Problem(
                .misdirected,
                "this node listens only on loopback and does not accept the Host \(quoted(host)); use 127.0.0.1 or "
                    + "localhost, or, behind a proxy, start the node with --public-url http://\(truncatedHost(host)) (or https://)"
            )
        }
        // A WebSocket upgrade counts as a mutating request, because browsers let any page read from a WebSocket.
        let isMutating =
            request.method != .get && request.method != .head && request.method != .options
            || request.headers[.upgrade] != nil
        guard let origin = request.headers[.origin] else {
            // Browsers mark a cross-site form submission with this header even if they send no `Origin`.
            guard isMutating, request.headers[.fetchSite] == "cross-site" else { return .sameOrigin }
            throw Problem(.crossOrigin, "cross-site browser requests are not allowed to make changes")
        }
        if request.headers[.fetchSite] == "same-origin" { return .sameOrigin }
        let site = WebOrigin(origin)
        if let site {
            if site.matches(hostHeader: host) { return .sameOrigin }
            if publicOrigins.contains(site) { return .trusted(origin: origin) }
            for memberAddress in await memberAddresses() where Self.isOrigin(site, servedBy: memberAddress) {
                return .trusted(origin: origin)
            }
        }
        guard isMutating else { return .untrusted }
        let advice = site.map {
            "; if this node is behind a proxy, start it with --public-url \($0) or configure the proxy to forward the Host header"
        }
        throw Problem(
            .crossOrigin,
            "browser requests from origin \(quoted(origin)) are not allowed to make changes on host \(quoted(host))"
                + (advice ?? ""))
    }

    /// Returns whether the host belongs to one of `publicOrigins`. The port is ignored, because some proxies omit it.
    private func isHostOfPublicOrigin(_ host: String) -> Bool {
        guard !publicOrigins.isEmpty, let (name, _) = WebOrigin.splitHostAndPort(host.lowercased()[...]) else {
            return false
        }
        return publicOrigins.contains { $0.host == name }
    }

    private func truncatedHost(_ host: String) -> String { String(host.prefix(APILimits.quotedBytes)) }

    /// Returns whether the origin refers to the member's address. All loopback names are equivalent, because people
    /// type `localhost` while nodes advertise an IP address.
    private static func isOrigin(_ site: WebOrigin, servedBy memberAddress: Address) -> Bool {
        guard site.port == memberAddress.port else { return false }
        let host = memberAddress.host.contains(":") ? "[\(memberAddress.host)]" : memberAddress.host
        return site.host == host.lowercased() || isLoopback(memberAddress.host) && isLoopback(site.host)
    }

    static func isLoopback(_ host: String) -> Bool {
        host == "localhost" || host.hasSuffix(".localhost") || host == "::1" || host == "[::1]"
            || host.hasPrefix("127.") && isIPv4Literal(host)
    }

    /// Returns whether the host is an IPv4 address, with or without a port. This is a fast path for nearly all
    /// requests.
    private static func isIPv4Literal(_ host: String) -> Bool {
        host.utf8.allSatisfy { (0x30...0x39).contains($0) || $0 == UInt8(ascii: ".") || $0 == UInt8(ascii: ":") }
    }

    /// Returns whether the host could be a registered domain: it contains a dot, is not an IP address, and is not under
    /// a domain reserved for private networks (RFC 2606, 6761, 6762, 8375).
    private static func isRegistrableDomain(_ authority: String) -> Bool {
        guard !authority.hasPrefix("[") else { return false }
        var name = authority.prefix { $0 != ":" }
        if name.hasSuffix(".") { name = name.dropLast() }
        guard let last = name.split(separator: ".").last, name.contains(".") else { return false }
        return !last.allSatisfy(\.isNumber)
            && !["localhost", "local", "test", "internal", "arpa", "lan"].contains(last)
    }
}

extension Response {
    /// Returns the response with a default `Cache-Control` header and, for a trusted origin, with CORS headers.
    func withCacheAndCORSHeaders(for requestOrigin: OriginGuard.RequestOrigin) -> Response {
        var response = self
        // Forbid caching by default, because API responses go stale immediately. Without this header, HTTP caches would
        // be allowed to store them.
        if response.headers[.cacheControl] == nil { response.headers[.cacheControl] = "no-store" }
        guard case .trusted(let origin) = requestOrigin else { return response }
        return response.withCORSHeaders(allowing: origin)
    }

    /// Returns the response with the CORS headers that let a page from `origin` read it.
    func withCORSHeaders(allowing origin: String) -> Response {
        var response = self
        response.headers[.accessControlAllowOrigin] = origin
        // Append to `Vary` instead of replacing it, because dashboard assets already set `Vary: Accept-Encoding`.
        response.headers[.vary] = response.headers[.vary].map { $0 + ", Origin" } ?? "Origin"
        response.headers[.exposeHeaders] = "Location, Retry-After, Server-Timing"
        return response
    }

    /// Returns the response to a CORS preflight request from a trusted origin.
    static func preflightResponse(allowedMethods: String) -> Response {
        Response(
            status: .noContent,
            headers: [
                .accessControlAllowMethods: allowedMethods,
                .accessControlAllowHeaders: "Authorization, Content-Type, Idempotency-Key, Prefer",
                .accessControlMaxAge: "600",
            ])
    }
}

extension HTTPField.Name {
    fileprivate static let fetchSite = fromLiteral("Sec-Fetch-Site")
    fileprivate static let exposeHeaders = fromLiteral("Access-Control-Expose-Headers")
}
