public import ApusPrimitives
public import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes
import Synchronization

/// Authenticates and authorizes API requests. One thread-safe instance serves all listening addresses of a node.
///
/// | The node listens on | A token is required |
/// | --- | --- |
/// | Loopback only | If `isAlwaysRequired` is set |
/// | Other addresses too | Also if the cluster requires tokens, or the node has a cluster key but no view yet |
///
/// In the second case, requests from loopback need a token too, because proxies connect from there. A token that a
/// client sends is verified even if none is required, unless the node knows no tokens at all.
///
/// A revocation is confirmed once every node has either installed the new view or lost its permit. A node without a
/// permit therefore cannot know whether a token is still valid. Such a node serves only routes with the `watch` or
/// `any` scope, except that the root token keeps full access.
public final class TokenAuthenticator: Sendable {
    /// A rate limiter that counts events per name in fixed one-second windows.
    private struct RateCounter {
        private var second: Int64 = 0
        private var counts: [String: Int] = [:]  // Bound: at most one entry per request in the current second.

        /// Counts one event, and returns whether the count for the current second is still within `limit`.
        mutating func isWithinLimitAfterCountingEvent(for name: String, limitPerSecond limit: Int, at now: Timestamp)
            -> Bool
        {
            if now.milliseconds / 1000 != second { (second, counts) = (now.milliseconds / 1000, [:]) }
            counts[name, default: 0] += 1
            return counts[name, default: 0] <= limit
        }
    }

    private struct State {
        var rootDigests: Set<[UInt8]> = []  // Bound: at most one entry per cluster key of this node.
        var requests = RateCounter()
        var invalidTokens = RateCounter()
        var rejections = RateCounter()
    }

    private let service: any ClusterService
    private let isOnLoopback: Bool
    let isAlwaysRequired: Bool
    private let clock: @Sendable () -> Timestamp
    private let state = Mutex(State())
    let longPolls = LongPollTracker()
    let recentLeases = RecentLeases()

    /// Creates the authenticator for a node.
    ///
    /// - Parameters:
    ///   - addresses: All addresses that the node listens on, including its peer addresses.
    ///   - isAlwaysRequired: Whether to require a token regardless of the cluster setting, even on loopback.
    public convenience init(_ service: any ClusterService, addresses: [Address], isAlwaysRequired: Bool = false) {
        self.init(service, addresses: addresses, isAlwaysRequired: isAlwaysRequired, clock: currentWallClockTime)
    }

    package init(
        _ service: any ClusterService, addresses: [Address], isAlwaysRequired: Bool,
        clock: @escaping @Sendable () -> Timestamp
    ) {
        self.service = service
        isOnLoopback = addresses.allSatisfy { OriginGuard.isLoopback($0.host) }
        self.isAlwaysRequired = isAlwaysRequired
        self.clock = clock
    }

    /// Replaces the valid root tokens. There is one root token for each cluster key that the node accepts.
    public func setRootTokens(_ tokens: [String]) {
        let digests = Set(tokens.map { Caller.digest(of: $0) })
        state.withLock { $0.rootDigests = digests }
    }

    var hasRootToken: Bool { state.withLock { !$0.rootDigests.isEmpty } }

    private var isRequired: Bool {
        isAlwaysRequired || !isOnLoopback && (service.security.tokenRules?.isRequired ?? hasRootToken)
    }

    // MARK: Checking requests

    /// Verifies the request's token, and throws if the token is invalid, or missing but required.
    ///
    /// - Returns: The caller, or nil if the request has no token and needs none.
    func authenticate(_ request: Request, for scope: Scope) throws(Problem) -> Caller? {
        guard scope != .none else { return nil }
        guard let tokenText = Caller.token(in: request.headers), isRequired || hasTokens(ofSameKindAs: tokenText) else {
            guard !isRequired else { throw .missingToken(at: service.nodeName) }
            recordUnauthenticatedRequest(from: request.client.host)
            return nil
        }
        let digest = Caller.digest(of: tokenText)
        if state.withLock({ $0.rootDigests.contains(digest) }) { return .rootCaller(tokenDigest: digest) }
        let hasCurrentSettings = service.security.hasLatestSettings
        let now = clock()
        let known = service.security.tokenRules?.token(withDigest: digest)
        if let known, !known.hasExpired(at: now) { return Caller(token: known) }
        let isRoot = Caller.hasRootPrefix(tokenText)
        // This node's settings may be outdated, so an unknown token may just have been created on another node. Report
        // that the token cannot be verified, instead of rejecting it as invalid.
        if known == nil, !hasCurrentSettings, !isRoot, Caller.hasValidChecksum(tokenText) {
            throw .cannotVerifyToken(on: service.nodeName)
        }
        try countInvalidToken(from: request.client.host, at: now)
        if let known { throw .tokenExpired(known) }
        guard Caller.hasValidChecksum(tokenText) else {
            throw .unauthorized("this token is truncated or mistyped; copy it again")
        }
        throw .unauthorized(
            isRoot
                ? "this root token is derived from a cluster key that \(service.nodeName) does not have"
                : "this token was revoked or belongs to another cluster")
    }

    /// The equivalent of `authenticate` for an access key. AWS clients always send a key, so an ID that Apus did not
    /// generate counts as no key at all.
    func authenticate(accessKeyID id: String, from host: String?) throws(Problem) -> Caller? {
        guard id.hasPrefix(AccessKey.prefix) else {
            guard !isRequired else {
                throw .unauthorized(
                    "\(service.nodeName) requires an access key; create one with `apus tokens create NAME --aws`")
            }
            recordUnauthenticatedRequest(from: host)
            return nil
        }
        let (hasCurrentSettings, now) = (service.security.hasLatestSettings, clock())
        let known = service.security.tokenRules?.token(withDigest: Caller.digest(of: id))
        if let known, !known.hasExpired(at: now) { return Caller(token: known) }
        if known == nil, !hasCurrentSettings { throw .cannotVerifyToken(on: service.nodeName) }
        try countInvalidToken(from: host, at: now)
        throw known.map(Problem.tokenExpired)
            ?? .unauthorized("this access key was revoked or belongs to another cluster")
    }

    private func recordUnauthenticatedRequest(from host: String?) {
        if !isOnLoopback, let host { service.security.recordUnauthenticatedRequest(from: host) }
    }

    /// Throws if the host has sent too many invalid tokens.
    private func countInvalidToken(from host: String?, at now: Timestamp) throws(Problem) {
        let isWithinLimit = state.withLock {
            $0.invalidTokens.isWithinLimitAfterCountingEvent(
                for: host ?? "", limitPerSecond: Limits.invalidTokensPerSecond, at: now)
        }
        guard isWithinLimit else {
            throw .rateLimited(
                "this address has sent more than \(Limits.invalidTokensPerSecond) invalid tokens per second; try again later"
            )
        }
    }

    /// Returns whether this node knows any token of the same kind (root or regular) as `tokenText`.
    ///
    /// If the node knows none and tokens are optional, the client's token is ignored. A client that still sends a token
    /// of another cluster is then not locked out.
    private func hasTokens(ofSameKindAs tokenText: Substring) -> Bool {
        Caller.hasRootPrefix(tokenText) ? hasRootToken : service.security.tokenRules?.tokens.isEmpty == false
    }

    /// Throws unless the caller may use a route of this scope now. The request counts toward the token's rate limit.
    func authorize(_ caller: Caller, for scope: Scope) throws(Problem) {
        let token = caller.token
        guard !token.scopes.implied.isDisjoint(with: scope.grantingScopes) else {
            throw .missingScope(token, required: scope)
        }
        if let problem = authorizationProblem(for: caller, scope: scope) { throw problem }
        guard let rate = token.rate else { return }
        let now = clock()
        guard
            state.withLock({
                $0.requests.isWithinLimitAfterCountingEvent(for: token.name, limitPerSecond: Int(rate), at: now)
            })
        else {
            throw .rateLimited(
                "token \(token.name) is limited to \(rate) \(rate == 1 ? "request" : "requests") per second on each node"
            )
        }
    }

    /// Returns the error to send if an authenticated caller is no longer authorized, otherwise nil. This check is
    /// repeated before each delayed response.
    func authorizationProblem(for caller: Caller?, scope: Scope) -> Problem? {
        guard scope != .none else { return nil }
        guard let caller else { return isRequired ? .missingToken(at: service.nodeName) : nil }
        if let problem = invalidTokenProblem(for: caller) { return problem }
        let isSafe = caller.isRoot || scope == .watch || scope == .any || service.security.hasLatestSettings
        return isSafe ? nil : .cannotVerifyToken(on: service.nodeName)
    }

    /// Returns the error to send if the caller's token has expired or was revoked. Nil if the token is valid as far as
    /// this node knows.
    func invalidTokenProblem(for caller: Caller) -> Problem? {
        let token = caller.token
        let isKnown =
            caller.isRoot
            ? state.withLock { $0.rootDigests.contains(token.digest) }
            : service.security.tokenRules?.token(withDigest: token.digest) != nil
        guard isKnown else { return .unauthorized("token \(token.name) was revoked") }
        return token.hasExpired(at: clock()) ? .tokenExpired(token) : nil
    }

    /// Counts a rejected request, and returns whether the audit log's rate limit allows logging it.
    public func mayLogRejection() -> Bool {
        let now = clock()
        return state.withLock {
            $0.rejections.isWithinLimitAfterCountingEvent(
                for: "", limitPerSecond: Limits.auditedRejectionsPerSecond, at: now)
        }
    }
}

extension Problem {
    fileprivate static func unauthorized(_ detail: String) -> Problem {
        Problem(.unauthorized, detail, headers: [.wwwAuthenticate: "Bearer realm=\"apus\""])
    }

    fileprivate static func missingToken(at node: NodeName) -> Problem {
        .unauthorized(
            "\(node) requires an API token; send Authorization: Bearer apus_..., or set "
                + "APUS_TOKEN for the CLI and client libraries; to create the first token, set APUS_CLUSTER_KEY to "
                + "the path of the cluster key file and run `apus tokens create`")
    }

    fileprivate static func tokenExpired(_ token: APITokenSettings) -> Problem {
        .unauthorized("token \(token.name) expired at \(token.expiresAt?.rfc3339 ?? "")")
    }

    fileprivate static func cannotVerifyToken(on node: NodeName) -> Problem {
        .unavailable(
            "\(node) cannot reach a quorum, so it cannot verify this token; try "
                + "another node, or use the root token derived from the cluster key")
    }

    static func missingScope(_ token: APITokenSettings, required scope: Scope) -> Problem {
        Problem(
            .forbidden,
            "this request requires the \(scope.text) scope; token \(token.name) has only \(token.scopes.names.joined(separator: ", "))"
        )
    }

    static func rateLimited(_ detail: String) -> Problem {
        Problem(.tooManyRequests, detail, headers: [.retryAfter: "1"])
    }
}

extension Limits {
    /// The number of invalid tokens that one client address may send per second. Further requests with invalid tokens
    /// get status 429 instead of a specific error.
    static let invalidTokensPerSecond = 10
    /// The maximum number of rejected requests per second that are written to the audit log.
    static let auditedRejectionsPerSecond = 10
}
