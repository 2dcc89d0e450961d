import ApusCCrypto
public import ApusEventLoop
import ApusPrimitives

/// The TLS 1.2 and 1.3 configuration of a client: its trusted certificate authorities and its optional client
/// certificate.
public struct ClientTrust: Sendable {
    let context: TLSContext

    /// Loads the certificates. Reading the system's CA certificates is slow, so do not call this on an event loop.
    ///
    /// - Parameters:
    ///   - authorities: The trusted CA certificates in PEM format. Nil uses those of the system.
    ///   - clientCertificate: The certificate for servers that require one, in the same format as for
    ///     `ServerCertificate`.
    public init(authorities: [UInt8]?, clientCertificate: (chain: [UInt8], key: [UInt8])?) throws(TLSFailure) {
        context = try TLSContext(minimumVersion: TLS1_2_VERSION, groups: "X25519:P-256:P-384:P-521")
        try context.trustCertificateAuthorities(inPEM: authorities)
        if let clientCertificate {
            _ = try context.useCertificateChain(clientCertificate.chain, key: clientCertificate.key)
        }
    }
}

extension SecureNetwork {
    /// Creates an outbound-only network that verifies the server's certificate against `name`.
    ///
    /// - Parameter name: A host name or a numeric address.
    public convenience init(
        expecting name: String, trust: ClientTrust, over transport: any StreamNetwork, scheduler: any Scheduler
    ) {
        self.init(TLSClientRole(name: name, trust: trust), over: transport, scheduler: scheduler)
    }
}

/// The TLS role of a client that verifies the server's certificate.
private final class TLSClientRole: TLSRole {
    private let name: String
    private let trust: ClientTrust

    init(name: String, trust: ClientTrust) {
        // Names in certificates have no trailing dot.
        self.name = name.hasSuffix(".") ? String(name.dropLast()) : name
        self.trust = trust
    }

    func makeOutboundSession(to address: Address) throws(TLSFailure) -> TLSSession? {
        // OpenSSL disables host name verification if the name is empty.
        guard !name.isEmpty else {
            throw TLSFailure("no host name was given to verify the server's certificate against")
        }
        let session = try TLSSession(trust.context, isClient: true)
        guard X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session.ssl), name) != 1 else { return session }
        // By default OpenSSL falls back to the common name, which RFC 9525 forbids.
        SSL_set_hostflags(session.ssl, UInt32(X509_CHECK_FLAG_NEVER_CHECK_SUBJECT))
        try TLSFailure.throwUnlessSuccess(SSL_set1_host(session.ssl, name))
        // SNI is sent only for host names, not for IP addresses (RFC 6066, section 3).
        try TLSFailure.throwUnlessSuccess(apus_tls_set_server_name(session.ssl, name))
        return session
    }
}
