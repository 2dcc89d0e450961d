import ApusCCrypto
public import ApusEventLoop
public import ApusPrimitives

/// The period in which one certificate of a chain is valid.
public struct CertificateValidity: Sendable {
    public let subject: String
    public let notBefore: Timestamp
    public let notAfter: Timestamp
}

/// A certificate and its key, ready to serve HTTPS: TLS 1.2 and 1.3, with forward secrecy.
public struct ServerCertificate: Sendable {
    /// The server's own certificate, followed by its intermediate certificates. Clients require all of them to be valid.
    public let chain: [CertificateValidity]
    let context: TLSContext

    /// The dates are not looked at.
    /// - Parameters:
    ///   - chain: PEM: the own certificate, then those that lead to its authority.
    ///   - key: PEM, not encrypted.
    public init(chain: [UInt8], key: [UInt8]) throws(TLSFailure) {
        context = try TLSContext(minimumVersion: TLS1_2_VERSION, groups: "X25519:P-256:P-384")
        try TLSFailure.check(SSL_CTX_set_cipher_list(context.pointer, "ECDHE+AESGCM:ECDHE+CHACHA20"))
        self.chain = try context.useCertificateChain(chain, key: key)
        SSL_CTX_set_alpn_select_cb(
            context.pointer,
            { _, chosen, length, offered, count, _ in
                // Each name has its length before it (RFC 7301).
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
    /// For HTTPS. It only listens.
    /// - Parameter certificate: asked on the loop for each handshake. Connections keep the one that they began with.
    public convenience init(
        serving certificate: @escaping @Sendable () -> ServerCertificate, over transport: any StreamNetwork,
        scheduler: any Scheduler
    ) {
        self.init(TLSServerRole(certificate, scheduler: scheduler), over: transport, scheduler: scheduler)
    }
}

/// The role of a server for clients.
///
/// A handshake takes the loop 1 to 4 ms, and anybody can ask for one. So they begin at a bounded pace, in the order of their coming.
///
/// `@unchecked`: only touched on the loop.
final class TLSServerRole: TLSRole, @unchecked Sendable {
    /// 100 handshakes a second.
    static let handshakeInterval = Duration.milliseconds(10)
    /// So many may begin at once after a rest.
    static let handshakeBurst = 10

    let handshakeTimeout: Duration? = .seconds(10)
    private let certificate: @Sendable () -> ServerCertificate
    private let scheduler: any Scheduler
    /// When the handshakes so far would all have begun, at the pace.
    private var theoreticalArrivalTime = Instant.zero
    private var waiting: [SecureStream] = []
    private var isTimerSet = false

    init(_ certificate: @escaping @Sendable () -> ServerCertificate, scheduler: any Scheduler) {
        self.certificate = certificate
        self.scheduler = scheduler
    }

    func accept() throws(TLSFailure) -> TLSSession { try TLSSession(certificate().context, isClient: false) }

    func acceptPlain(from remote: Address?) -> PlaintextDecision {
        let body =
            #"{"type":"/docs#malformed-request","title":"TLS required","status":400,"#
            + #""detail":"this port requires TLS; use an https:// URL"}"#
        let head =
            "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\nCache-Control: no-store\r\n"
            + "Content-Length: \(body.utf8.count)\r\nConnection: close\r\n\r\n"
        return .respond(Array((head + body).utf8))
    }

    func admitHandshake(_ stream: SecureStream) -> Bool {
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
            // Slow handshakes earn further turns while they run, and would never let the loop go on.
            for _ in 0..<Self.handshakeBurst where !waiting.isEmpty && tryAcquireHandshakeSlot() {
                waiting.removeFirst().resumeHandshake()
            }
            scheduleWaitingHandshakes()
        }
    }
}
