import ApusDigests
import ApusPrimitives
import ApusSecurity
import ApusService
import ApusTaskLedger
import ApusViews
import HTTPTypes

/// An authenticated client: the holder of an API token that the node has verified.
struct Caller: Sendable {
    let token: APITokenSettings

    /// The name of the operator's root token, which is derived from the cluster key and is not stored in the cluster
    /// settings.
    static let rootName = "root"
    static let prefix = "apus_"
    /// The name of the event stream's WebSocket subprotocol. Browsers cannot set an `Authorization` header on a
    /// WebSocket. A web page therefore offers two subprotocols: this one, and a second one whose name contains the API
    /// token.
    static let webSocketProtocol = "apus"
    private static let tokenProtocol = "apus.token."

    var isRoot: Bool { token.name == Self.rootName }

    static func rootCaller(tokenDigest digest: [UInt8]) -> Caller {
        Caller(
            token: APITokenSettings(
                name: rootName, digest: digest, scopes: .admin, createdAt: Timestamp(milliseconds: 0)))
    }

    static func generateTokenSecret(named name: String) -> String {
        Secret.encode(prefix: "\(prefix)\(name)_", secret: Secret.randomBytes())
    }

    static func digest(of token: some StringProtocol) -> [UInt8] { SHA256.digest(of: Array(token.utf8)) }

    static func hasRootPrefix(_ token: Substring) -> Bool {
        token.dropLast(Secret.characters) == "\(prefix)\(rootName)_"
    }

    /// Returns whether the token's checksum is valid. An invalid checksum means that the token was truncated or
    /// mistyped.
    static func hasValidChecksum(_ token: Substring) -> Bool {
        Secret.decode(String(token), expectedPrefix: String(token.dropLast(Secret.characters))) != nil
    }

    /// Returns the request's API token, or nil if it has none. An `Authorization` header that holds no Apus token is
    /// ignored, because it may be meant for a proxy.
    static func token(in headers: HTTPFields) -> Substring? {
        if let value = headers[.authorization] {
            let parts = value.split(separator: " ")
            if parts.count == 2, parts[0].lowercased() == "bearer", parts[1].hasPrefix(prefix) { return parts[1] }
        }
        return webSocketProtocols(in: headers).first { $0.hasPrefix(tokenProtocol + prefix) }?.dropFirst(
            tokenProtocol.count)
    }

    static func webSocketProtocols(in headers: HTTPFields) -> [Substring] {
        headers[.secWebSocketProtocol]?.split { $0 == "," || $0 == " " } ?? []
    }

    /// Mixes the API token's name into the request digest that is stored with the idempotency key. If a client with a
    /// different token sends the same request and key, it gets a conflict error instead of the existing task.
    func bindIdempotencyToToken(_ idempotency: inout TaskSpec.Idempotency?) {
        guard !isRoot, let body = idempotency?.body else { return }
        idempotency?.body = Fingerprint.digest(ofBytes: Array("\(token.name) \(body.high) \(body.low)".utf8))
    }

    func applyIdentity(to spec: inout TaskSpec) {
        bindIdempotencyToToken(&spec.idempotency)
        if spec.submittedBy == nil { spec.submittedBy = token.name }
    }

    func applyIdentity(to draft: inout WorkflowDraft) {
        bindIdempotencyToToken(&draft.idempotency)
        for step in draft.steps.indices { applyIdentity(to: &draft.steps[step].spec) }
    }
}
