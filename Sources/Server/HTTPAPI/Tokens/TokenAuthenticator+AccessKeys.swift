import ApusAPIModel
public import ApusService
public import ApusViews

/// Lets the SQS endpoint share the token rules, rate limits and long poll limits of the HTTP API.
extension TokenAuthenticator: AccessKeyAuthority {
    public func token(forAccessKeyID id: String, from host: String?) throws(AccessDenial) -> APITokenSettings? {
        do { return try authenticate(accessKeyID: id, from: host)?.token } catch { throw error.accessDenial }
    }

    public func authorize(_ token: APITokenSettings, anyOf scopes: TokenScopes) throws(AccessDenial) {
        let scope = [Scope.submit, .work, .contribute].first { $0.grantingScopes == scopes } ?? .admin
        do { try authorize(Caller(token: token), for: scope) } catch { throw error.accessDenial }
    }

    public func requireStillAuthorized(_ token: APITokenSettings?) throws(AccessDenial) {
        if let problem = authorizationProblem(for: token.map(Caller.init), scope: .work) { throw problem.accessDenial }
    }

    public func registerLongPoll(
        _ id: ObjectIdentifier, of token: APITokenSettings, end: @escaping @Sendable () -> Void
    )
        throws(AccessDenial)
    {
        do {
            try longPolls.registerPoll(id, of: Caller(token: token), end: end) {
                self.invalidTokenProblem(for: $0) != nil
            }
        } catch {
            throw error.accessDenial
        }
    }

    public func unregisterLongPoll(_ id: ObjectIdentifier, of token: APITokenSettings) {
        longPolls.unregisterPoll(id, of: Caller(token: token))
    }
}

extension Problem {
    fileprivate var accessDenial: AccessDenial {
        let reasons: [Int: AccessDenial.Reason] = [401: .invalidKey, 403: .forbidden, 429: .throttled]
        return AccessDenial(reasons[document.status] ?? .unavailable, document.detail)
    }
}
