import ApusDigests
public import ApusViews

/// The credentials with which an AWS client signs its requests. See `APITokenSettings.accessKeySalt`.
public enum AccessKey {
    /// The prefix of every access key ID. It differs from that of API tokens, because clients print the ID in logs.
    public static let prefix = "APUS"

    /// Returns an access key ID that contains the first 16 of `randomBytes`.
    public static func makeID(randomBytes: [UInt8]) -> String {
        prefix + Hex.encode(randomBytes.prefix(16)).uppercased()
    }

    /// Derives the secret access key, which has 40 characters like those of AWS and needs no escaping in a URL.
    public static func secret(forID id: String, salt: [UInt8]) -> String {
        Hex.encode(SHA256.authenticationCode(of: Array(id.utf8), key: salt).prefix(20))
    }
}

/// Applies the rules of API tokens to access keys: revocation, expiry, scopes and rate limits.
public protocol AccessKeyAuthority: Sendable {
    /// Returns the token with this access key ID, or nil if the client may continue without one. The caller must then
    /// verify the request's signature.
    func token(forAccessKeyID id: String, from host: String?) throws(AccessDenial) -> APITokenSettings?

    /// Throws unless the token has one of `scopes`. The request counts toward the token's rate limit.
    func authorize(_ token: APITokenSettings, anyOf scopes: TokenScopes) throws(AccessDenial)

    /// Throws if the holder of `token`, or an anonymous client if it is nil, may no longer receive data.
    func requireStillAuthorized(_ token: APITokenSettings?) throws(AccessDenial)

    /// Registers a long poll. `end` is called if the token expires or is revoked.
    func registerLongPoll(_ id: ObjectIdentifier, of token: APITokenSettings, end: @escaping @Sendable () -> Void)
        throws(AccessDenial)

    func unregisterLongPoll(_ id: ObjectIdentifier, of token: APITokenSettings)

    /// Counts a rejected request, and returns whether the audit log's rate limit allows logging it.
    func mayLogRejection() -> Bool
}

public struct AccessDenial: Error, Sendable {
    public enum Reason: Sendable {
        case invalidKey, forbidden, throttled
        /// The node cannot verify keys now, but another node may be able to.
        case unavailable
    }

    public let reason: Reason
    public let message: String

    public init(_ reason: Reason, _ message: String) {
        self.reason = reason
        self.message = message
    }
}
