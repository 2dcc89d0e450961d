public import ApusPrimitives
public import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes
import Synchronization

/// Decides who may ask a node. One for all its addresses, and for any thread.
///
/// | the node listens | it wants a token |
/// | --- | --- |
/// | on loopback only | if it was told to |
/// | elsewhere, too | also if the cluster requires them, or if it has a key and no view yet. From loopback as well: proxies come from there |
///
/// A token that is sent is checked even where none is wanted, unless the node knows no token at all.
///
/// A revocation is answered once every node has the view with it, or has no permit any more. So a node without a permit cannot
/// tell whether a token holds. It answers only what `watch` allows then, and everything to the operator's token.
public final class TokenAuthenticator: Sendable {
    /// Counts by names within one second of the clock.
    private struct RateCounter {
        private var second: Int64 = 0
        private var counts: [String: Int] = [:]  // Bound: the requests of one second.

        /// - Returns: whether this one is within the limit.
        mutating func incrementAndCheck(_ name: String, upTo limit: Int, at now: Timestamp) -> Bool {
            if now.milliseconds / 1000 != second { (second, counts) = (now.milliseconds / 1000, [:]) }
            counts[name, default: 0] += 1
            return counts[name, default: 0] <= limit
        }
    }

    private struct State {
        var rootDigests: Set<[UInt8]> = []  // Bound: the keys of a node.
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

    /// - Parameters:
    ///   - addresses: all that the node listens at, those for other nodes included.
    ///   - isAlwaysRequired: whatever the cluster says, and on loopback, too.
    public convenience init(_ service: any ClusterService, addresses: [Address], isAlwaysRequired: Bool = false) {
        self.init(service, addresses: addresses, isAlwaysRequired: isAlwaysRequired, clock: wallClock)
    }

    init(
        _ service: any ClusterService, addresses: [Address], isAlwaysRequired: Bool,
        clock: @escaping @Sendable () -> Timestamp
    ) {
        self.service = service
        isOnLoopback = addresses.allSatisfy { OriginGuard.isLoopback($0.host) }
        self.isAlwaysRequired = isAlwaysRequired
        self.clock = clock
    }

    /// The operator's tokens, one for each cluster key that the node accepts. Those of before hold no more.
    public func setRootTokens(_ tokens: [String]) {
        let digests = Set(tokens.map { Caller.digest(of: $0) })
        state.withLock { $0.rootDigests = digests }
    }

    var hasRootToken: Bool { state.withLock { !$0.rootDigests.isEmpty } }

    private var isRequired: Bool {
        isAlwaysRequired || !isOnLoopback && (service.tokenRules?.isRequired ?? hasRootToken)
    }

    // MARK: A request

    /// - Returns: who asks; nil: somebody without a token, who needs none.
    func authenticate(_ request: Request, for scope: Scope) throws(Problem) -> Caller? {
        guard scope != .none else { return nil }
        guard let text = Caller.token(in: request.headers), isRequired || hasTokens(ofSameKindAs: text) else {
            guard !isRequired else { throw .missingToken(at: service.nodeName) }
            if !isOnLoopback, let host = request.client.host { service.recordUnauthenticatedRequest(from: host) }
            return nil
        }
        let digest = Caller.digest(of: text)
        if state.withLock({ $0.rootDigests.contains(digest) }) { return .root(digest) }
        let hasCurrentSettings = service.hasLatestSettings
        let now = clock()
        let known = service.tokenRules?.token(withDigest: digest)
        if let known, !known.hasExpired(at: now) { return Caller(token: known) }
        let isRoot = Caller.hasRootPrefix(text)
        // It may be one that was added a moment ago.
        if known == nil, !hasCurrentSettings, !isRoot, Caller.hasValidChecksum(text) {
            throw .cannotVerifyToken(service.nodeName)
        }
        let host = request.client.host ?? ""
        guard state.withLock({ $0.invalidTokens.incrementAndCheck(host, upTo: Limits.invalidTokensPerSecond, at: now) })
        else {
            throw .rateLimited(
                "this address has sent more than \(Limits.invalidTokensPerSecond) invalid tokens per second; try again later"
            )
        }
        if let known { throw .tokenExpired(known) }
        guard Caller.hasValidChecksum(text) else {
            throw .unauthorized("this token is truncated or mistyped; copy it again")
        }
        throw .unauthorized(
            isRoot
                ? "this root token is derived from a cluster key that \(service.nodeName) does not have"
                : "this token was revoked or belongs to another cluster")
    }

    /// Who has a token for another cluster in his environment is not kept from one that has none.
    private func hasTokens(ofSameKindAs text: Substring) -> Bool {
        Caller.hasRootPrefix(text) ? hasRootToken : service.tokenRules?.tokens.isEmpty == false
    }

    /// Whether he may ask a route of this scope now. It counts towards his rate.
    func authorize(_ caller: Caller, for scope: Scope) throws(Problem) {
        let token = caller.token
        guard !token.scopes.implied.isDisjoint(with: scope.grantingScopes) else { throw .missingScope(token, scope) }
        if let problem = authorizationProblem(for: caller, scope) { throw problem }
        guard let rate = token.rate else { return }
        let now = clock()
        guard state.withLock({ $0.requests.incrementAndCheck(token.name, upTo: Int(rate), at: now) }) else {
            throw .rateLimited(
                "token \(token.name) is limited to \(rate) \(rate == 1 ? "request" : "requests") per second on each node"
            )
        }
    }

    /// Why somebody who was let in is told nothing more; nil: he still is. Asked again before each answer that took time.
    func authorizationProblem(for caller: Caller?, _ scope: Scope) -> Problem? {
        guard scope != .none else { return nil }
        guard let caller else { return isRequired ? .missingToken(at: service.nodeName) : nil }
        if let problem = invalidTokenProblem(for: caller) { return problem }
        let isSafe = caller.isRoot || scope == .watch || scope == .any || service.hasLatestSettings
        return isSafe ? nil : .cannotVerifyToken(service.nodeName)
    }

    /// Why his token holds no more; nil: as far as this node knows, it does.
    func invalidTokenProblem(for caller: Caller) -> Problem? {
        let token = caller.token
        let isKnown =
            caller.isRoot
            ? state.withLock { $0.rootDigests.contains(token.digest) }
            : service.tokenRules?.token(withDigest: token.digest) != nil
        guard isKnown else { return .unauthorized("token \(token.name) was revoked") }
        return token.hasExpired(at: clock()) ? .tokenExpired(token) : nil
    }

    /// Whether one more refusal may be written into the log.
    func mayLogRejection() -> Bool {
        let now = clock()
        return state.withLock { $0.rejections.incrementAndCheck("", upTo: Limits.auditedRejectionsPerSecond, at: now) }
    }
}

extension Problem {
    fileprivate static func unauthorized(_ detail: String) -> Problem {
        Problem(.unauthorized, detail, headers: [.wwwAuthenticate: "Bearer realm=\"apus\""])
    }

    fileprivate static func missingToken(at node: NodeName) -> Problem {
        .unauthorized(
            "\(node) requires an API token; send Authorization: Bearer apus_..., or set "
                + "APUS_TOKEN for the CLI and client libraries; create a token with `apus tokens create`")
    }

    fileprivate static func tokenExpired(_ token: APITokenSettings) -> Problem {
        .unauthorized("token \(token.name) expired at \(token.expiresAt?.rfc3339 ?? "")")
    }

    fileprivate static func cannotVerifyToken(_ node: NodeName) -> Problem {
        .unavailable(
            "\(node) cannot reach a quorum, so it cannot verify this token; try "
                + "another node, or use the root token derived from the cluster key")
    }

    static func missingScope(_ token: APITokenSettings, _ scope: Scope) -> Problem {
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
    /// Wrong tokens in a second from one address that are told why.
    static let invalidTokensPerSecond = 10
    /// Refusals in a second that the log tells of.
    static let auditedRejectionsPerSecond = 10
}
