public import ApusPrimitives
public import ApusSecurity

/// The validity of the node's HTTPS certificate.
public struct CertificateState: Sendable {
    /// The node's own certificate, followed by its intermediate certificates.
    private let chain: [CertificateValidity]
    /// Why the current certificate files were rejected, or nil if they were loaded.
    private let rejection: String?

    public init(_ certificate: ServerCertificate, rejection: String? = nil) {
        chain = certificate.chain
        self.rejection = rejection
    }

    /// The earliest expiry time of any certificate in the chain.
    public var expiresAt: Timestamp { chain.reduce(chain[0].notAfter) { min($0, $1.notAfter) } }

    func warnings(for node: NodeName, at now: Timestamp) -> [String] {
        let renew = "replace the files given by --http-certificate and --http-certificate-key"
        let dates = chain.enumerated().map { index, certificate -> String? in
            let (begins, ends) = (certificate.notBefore, certificate.notAfter)
            let name =
                "the \(index == 0 ? "TLS certificate" : "intermediate certificate \(certificate.subject)") of \(node)"
            if now >= ends { return "\(name) expired at \(ends.rfc3339), so clients reject it; \(renew)" }
            if now < begins {
                return "\(name) is not valid until \(begins.rfc3339), so clients reject it; check the system clock"
            }
            // Skip the expiry warning for an intermediate certificate that outlives the node's own certificate. The
            // intermediate certificate is replaced anyway when the node's certificate is renewed.
            guard index == 0 || ends < chain[0].notAfter else { return nil }
            // Warn about the node's own certificate only in the last quarter of its lifetime. Automatic renewal tools
            // replace a certificate when a third of its lifetime is left, even a one-day certificate, so an earlier
            // warning would be a false alarm.
            let warning =
                index == 0 ? min(Limits.certificateWarningPeriod, (ends - begins) / 4) : Limits.certificateWarningPeriod
            return ends - now <= warning ? "\(name) expires at \(ends.rfc3339); \(renew)" : nil
        }
        return (dates + [rejection.map { "\(node) is still using its previous TLS certificate: \($0)" }]).compactMap(
            \.self)
    }
}

extension Limits {
    /// How long before a certificate expires the warning starts.
    fileprivate static let certificateWarningPeriod = Duration.seconds(21 * 86_400)
}
