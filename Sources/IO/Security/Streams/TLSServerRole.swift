import ApusCCrypto
public import ApusEventLoop
public import ApusPrimitives

/// The period in which one certificate of a chain is valid.
public struct CertificateValidity: Sendable {
    public let subject: String
    public let notBefore: Timestamp
    public let notAfter: Timestamp
}

/// A certificate and its private key, configured to serve HTTPS with TLS 1.2 and 1.3 and forward secrecy.
public struct ServerCertificate: Sendable {
    /// The server's own certificate, followed by its intermediate certificates. Clients require all of them to be valid.
    public let chain: [CertificateValidity]
    let context: TLSContext

    /// Loads a certificate chain and its key. Does not check the validity dates.
    ///
    /// - Parameters:
    ///   - chain: The server's certificate followed by its intermediate certificates, in PEM format.
    ///   - key: The unencrypted private key, in PEM format.
    public init(chain: [UInt8], key: [UInt8]) throws(TLSFailure) {
        context = try TLSContext(minimumVersion: TLS1_2_VERSION, groups: "X25519:P-256:P-384")
        try TLSFailure.throwUnlessSuccess(SSL_CTX_set_cipher_list(context.pointer, "ECDHE+AESGCM:ECDHE+CHACHA20"))
        self.chain = try context.useCertificateChain(chain, key: key)
        SSL_CTX_set_alpn_select_cb(
            context.pointer,
            { _, chosen, length, offered, count, _ in
                // Each ALPN protocol name is prefixed with its length (RFC 7301).
                var remaining = UnsafeBufferPointer(start: offered, count: Int(count))[...]
                while let size = remaining.popFirst() {
                    if remaining.prefix(Int(size)).elementsEqual("http/1.1".utf8) {
                        chosen?.pointee = offered?.advanced(by: remaining.startIndex)
                        length?.pointee = size
                        return SSL_TLSEXT_ERR_OK
                    }
                    remaining = remaining.dropFirst(Int(size))
                }
                return SSL_TLSEXT_ERR_NOACK
            }, nil)
    }
}

extension SecureNetwork {
    /// Creates a listen-only network for HTTPS.
    ///
    /// - Parameter certificate: Called on the loop for each handshake. Existing connections keep their original
    ///   certificate.
    public convenience init(
        serving certificate: @escaping @Sendable () -> ServerCertificate, over transport: any StreamNetwork,
        scheduler: any Scheduler
    ) {
        self.init(TLSServerRole(certificate, scheduler: scheduler), over: transport, scheduler: scheduler)
    }
}

/// The TLS role of the HTTPS server.
///
/// A handshake blocks the loop for 1 to 4 ms, and any client can start one. Handshakes are therefore rate-limited, and
/// start in arrival order.
final class TLSServerRole: TLSRole {
    /// The average time between handshakes, which allows 100 per second.
    static let handshakeInterval = Duration.milliseconds(10)
    /// The number of handshakes that can start at once after an idle period.
    static let handshakeBurst = 10

    let handshakeTimeout: Duration? = .seconds(10)
    private let certificate: @Sendable () -> ServerCertificate
    private let scheduler: any Scheduler
    /// The rate limiter's state. Each handshake advances this time by `handshakeInterval`, and new handshakes must wait
    /// while the time is too far in the future.
    private var theoreticalArrivalTime = Instant.zero
    private var waiting: [SecureStream] = []
    private var isTimerSet = false

    init(_ certificate: @escaping @Sendable () -> ServerCertificate, scheduler: any Scheduler) {
        self.certificate = certificate
        self.scheduler = scheduler
    }

    func makeInboundSession() throws(TLSFailure) -> TLSSession {
        try TLSSession(certificate().context, isClient: false)
    }

    func decisionForPlaintextConnection(from remote: Address?) -> PlaintextDecision {
        let body =
            #"{"type":"/docs#malformed-request","title":"TLS required","status":400,"#
            + #""detail":"this port requires TLS; use an https:// URL"}"#
        let head =
            "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\nCache-Control: no-store\r\n"
            + "Content-Length: \(body.utf8.count)\r\nConnection: close\r\n\r\n"
        return .respond(Array((head + body).utf8))
    }

    func tryAdmitHandshake(of stream: SecureStream) -> Bool {
        if waiting.isEmpty, tryAcquireHandshakeSlot() { return true }
        waiting.append(stream)
        scheduleWaitingHandshakes()
        return false
    }

    private func tryAcquireHandshakeSlot() -> Bool {
        let now = scheduler.now
        guard theoreticalArrivalTime <= now + Self.handshakeInterval * (Self.handshakeBurst - 1) else { return false }
        theoreticalArrivalTime = max(theoreticalArrivalTime, now) + Self.handshakeInterval
        return true
    }

    private func scheduleWaitingHandshakes() {
        guard !isTimerSet, !waiting.isEmpty else { return }
        isTimerSet = true
        _ = scheduler.schedule(after: Self.handshakeInterval) { [self] in
            isTimerSet = false
            waiting.removeAll { !$0.isWaiting }
            // Start at most `handshakeBurst` handshakes per timer callback. The rate limiter admits more handshakes as
            // time passes, so with slow handshakes this loop could otherwise block the event loop indefinitely.
            for _ in 0..<Self.handshakeBurst where !waiting.isEmpty && tryAcquireHandshakeSlot() {
                waiting.removeFirst().resumeHandshake()
            }
            scheduleWaitingHandshakes()
        }
    }
}
