import ApusCCrypto
public import ApusEventLoop
import ApusPrimitives

/// Whom a client believes, and what it shows of itself: TLS 1.2 and 1.3.
public struct ClientTrust: Sendable {
    let context: TLSContext

    /// Reading the system's authorities takes long: not on a loop.
    /// - Parameters:
    ///   - authorities: PEM; nil: those of the system.
    ///   - own: for servers that ask for a certificate, as in `ServerCertificate`.
    public init(authorities: [UInt8]?, clientCertificate: (chain: [UInt8], key: [UInt8])?) throws(TLSFailure) {
        context = try TLSContext(minimumVersion: TLS1_2_VERSION, groups: "X25519:P-256:P-384:P-521")
        try context.trustAuthorities(authorities)
        if let clientCertificate {
            _ = try context.useCertificateChain(clientCertificate.chain, key: clientCertificate.key)
        }
    }
}

extension SecureNetwork {
    /// For a client of a server that has to prove its name. It only dials.
    /// - Parameter name: a host's name, or a numeric address.
    public convenience init(
        expecting name: String, trust: ClientTrust, over transport: any StreamNetwork, scheduler: any Scheduler
    ) {
        self.init(TLSClientRole(name: name, trust: trust), over: transport, scheduler: scheduler)
    }
}

/// The role of a client.
private final class TLSClientRole: TLSRole {
    private let name: String
    private let trust: ClientTrust

    init(name: String, trust: ClientTrust) {
        // Certificates have no dot at the end of a name.
        self.name = name.hasSuffix(".") ? String(name.dropLast()) : name
        self.trust = trust
    }

    func dial(_ address: Address) throws(TLSFailure) -> TLSSession? {
        // OpenSSL takes an empty name for the wish to check none.
        guard !name.isEmpty else {
            throw TLSFailure("no host name was given to verify the server's certificate against")
        }
        let session = try TLSSession(trust.context, isClient: true)
        guard X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session.ssl), name) != 1 else { return session }
        // By default OpenSSL falls back to the common name, which RFC 9525 forbids.
        SSL_set_hostflags(session.ssl, UInt32(X509_CHECK_FLAG_NEVER_CHECK_SUBJECT))
        try TLSFailure.check(SSL_set1_host(session.ssl, name))
        // Only names are announced (RFC 6066, 3).
        try TLSFailure.check(apus_tls_set_server_name(session.ssl, name))
        return session
    }
}
