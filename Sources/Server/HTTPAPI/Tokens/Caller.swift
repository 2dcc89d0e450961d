import ApusDigests
import ApusPrimitives
import ApusSecurity
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

/// Who asks: the holder of a token that the node has found right.
struct Caller: Sendable {
    let token: APITokenSettings

    /// Of the operator's token, which is made of the cluster key and stands in no view.
    static let rootName = "root"
    static let prefix = "apus_"
    /// A page cannot give a WebSocket a header, so it offers this protocol, and one more that has the token.
    static let webSocketProtocol = "apus"
    private static let tokenProtocol = "apus.token."

    var isRoot: Bool { token.name == Self.rootName }

    static func root(_ digest: [UInt8]) -> Caller {
        Caller(
            token: APITokenSettings(
                name: rootName, digest: digest, scopes: .admin, createdAt: Timestamp(milliseconds: 0)))
    }

    static func newToken(named name: String) -> String { Secret.encode("\(prefix)\(name)_", Secret.random()) }

    static func digest(of token: some StringProtocol) -> [UInt8] { SHA256.digest(of: Array(token.utf8)) }

    static func hasRootPrefix(_ token: Substring) -> Bool {
        token.dropLast(Secret.characters) == "\(prefix)\(rootName)_"
    }

    /// Whether its checksum holds: if not, it was cut or mistyped.
    static func hasValidChecksum(_ token: Substring) -> Bool {
        Secret.decode(String(token), after: String(token.dropLast(Secret.characters))) != nil
    }

    /// The token of a request. What else stands in `Authorization` may be meant for a proxy, and is none.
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

    /// Makes a request under an idempotency key this token's own. Another token that repeats it is told a conflict, not the task.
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
