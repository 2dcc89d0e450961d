import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// Keeps out web pages of others: a browser sends what any page wants to every address that it reaches, those of its own
/// machine included. Pages of members may do all: the dashboard goes on at another node when its own is gone.
///
/// | a request | is refused with |
/// | --- | --- |
/// | that changes something, from a page of nobody in the cluster | 403 |
/// | for a `Host` that may be a web site, at a node that listens on loopback only | 421: the site's name was pointed at this machine, and its page would read the answer |
///
/// Programs send no `Origin`, and name this machine by what no web site can be called.
///
/// Behind a proxy a browser knows the node by another address. The node is told of it (`sites`), or the browser says itself that page
/// and request have the same: `Sec-Fetch-Site`, which no page can set. It comes over TLS and on one's own machine only, so no name that
/// was pointed here by others has it. What any page may send, such as `X-Forwarded-Host`, proves nothing.
struct OriginGuard: Sendable {
    /// Whose page a request comes from.
    enum RequestOrigin: Hashable {
        /// Of none, or of this node.
        case sameOrigin
        /// Of another node, or of this one behind a proxy: it may read the answer.
        case trusted(origin: String)
        /// The browser does not show it the answer.
        case untrusted
    }

    /// Only the node's own machine reaches it.
    var isOnLoopback = false

    /// What browsers call the node behind its proxies.
    var publicOrigins: [WebOrigin] = []

    init() {}

    init(listeningOn address: Address, publicOrigins: [WebOrigin] = []) {
        isOnLoopback = Self.isLoopback(address.host)
        self.publicOrigins = publicOrigins
    }

    /// - Parameter members: where nodes of the cluster answer clients; asked for only if a page of another place asks.
    func checkOrigin(of request: RequestHead, members: () async -> [Address]) async throws(Problem) -> RequestOrigin {
        let host = request.host ?? ""
        if isOnLoopback, !Self.isIPv4Literal(host), Self.isRegistrableDomain(host.lowercased()), !isPublicHost(host) {
            throw Problem(
                .misdirected,
                "this node listens only on loopback and does not accept the Host \(quoted(host)); use 127.0.0.1 or "
                    + "localhost, or, behind a proxy, start the node with --public-url http://\(truncatedHost(host)) (or https://)"
            )
        }
        // Over a WebSocket a browser gives any page the answer.
        let isMutating =
            request.method != .get && request.method != .head && request.method != .options
            || request.headers[.upgrade] != nil
        guard let origin = request.headers[.origin] else {
            // Browsers say so of forms that come without an origin.
            guard isMutating, request.headers[.fetchSite] == "cross-site" else { return .sameOrigin }
            throw Problem(.crossOrigin, "cross-site browser requests are not allowed to make changes")
        }
        if request.headers[.fetchSite] == "same-origin" { return .sameOrigin }
        let site = WebOrigin(origin)
        if let site {
            if site.matches(hostHeader: host) { return .sameOrigin }
            if publicOrigins.contains(site) { return .trusted(origin: origin) }
            for member in await members() where Self.isSameAddress(site, member) { return .trusted(origin: origin) }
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

    /// Some proxies leave the port out.
    private func isPublicHost(_ host: String) -> Bool {
        guard !publicOrigins.isEmpty, let (name, _) = WebOrigin.splitHostAndPort(host.lowercased()[...]) else {
            return false
        }
        return publicOrigins.contains { $0.host == name }
    }

    private func truncatedHost(_ host: String) -> String { String(host.prefix(APILimits.quotedBytes)) }

    /// Every name of this machine counts as the same: people type `localhost`, and nodes name an address.
    private static func isSameAddress(_ site: WebOrigin, _ member: Address) -> Bool {
        guard site.port == member.port else { return false }
        let host = member.host.contains(":") ? "[\(member.host)]" : member.host
        return site.host == host.lowercased() || isLoopback(member.host) && isLoopback(site.host)
    }

    static func isLoopback(_ host: String) -> Bool {
        host == "localhost" || host.hasSuffix(".localhost") || host == "::1" || host == "[::1]"
            || host.hasPrefix("127.") && isIPv4Literal(host)
    }

    /// An IPv4 address, with or without a port: what nearly all requests have.
    private static func isIPv4Literal(_ host: String) -> Bool {
        host.utf8.allSatisfy { (0x30...0x39).contains($0) || $0 == UInt8(ascii: ".") || $0 == UInt8(ascii: ":") }
    }

    /// Whether somebody could have registered the name: it has a dot, and is neither an address nor under a name that is
    /// reserved for networks of one's own (RFC 2606, 6761, 6762, 8375).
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
    /// As it goes out to a page of that kind.
    func withCacheAndCORSHeaders(for requestOrigin: OriginGuard.RequestOrigin) -> Response {
        var response = self
        // Each answer is one of its moment, and caches may keep what does not say so.
        if response.headers[.cacheControl] == nil { response.headers[.cacheControl] = "no-store" }
        guard case .trusted(let origin) = requestOrigin else { return response }
        return response.withCORSHeaders(allowing: origin)
    }

    /// Lets a page of that origin read the answer.
    func withCORSHeaders(allowing origin: String) -> Response {
        var response = self
        response.headers[.accessControlAllowOrigin] = origin
        // Dashboard assets already vary by Accept-Encoding.
        response.headers[.vary] = response.headers[.vary].map { $0 + ", Origin" } ?? "Origin"
        response.headers[.exposeHeaders] = "Location, Retry-After, Server-Timing"
        return response
    }

    /// What a browser asks before it sends a request of such a page.
    static func preflight(_ allowed: String) -> Response {
        Response(
            status: .noContent,
            headers: [
                .accessControlAllowMethods: allowed,
                .accessControlAllowHeaders: "Authorization, Content-Type, Idempotency-Key, Prefer",
                .accessControlMaxAge: "600",
            ])
    }
}

extension HTTPField.Name {
    fileprivate static let fetchSite = constant("Sec-Fetch-Site")
    fileprivate static let exposeHeaders = constant("Access-Control-Expose-Headers")
}
