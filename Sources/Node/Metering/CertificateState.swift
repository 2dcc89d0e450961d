public import ApusPrimitives

/// How it stands with the certificate that a node shows to its clients.
public struct CertificateState: Sendable {
    public var begins: Timestamp
    public var ends: Timestamp
    /// Why what is in the files now was not taken.
    public var refusal: String?

    public init(begins: Timestamp, ends: Timestamp, refusal: String?) {
        self.begins = begins
        self.ends = ends
        self.refusal = refusal
    }

    func complaints(of node: NodeName, at now: Timestamp) -> [String] {
        let renew = "put a new one into the files of --http-certificate and --http-certificate-key"
        // Programs that renew do it when a third is left, also of certificates that last for a day.
        let warning = min(Limits.certificateWarning, (ends - begins) / 4)
        let dates: String? =
            if now >= ends {
                "the certificate of \(node) has ended at \(ends.rfc3339), and clients refuse it: \(renew)"
            } else if now < begins {
                "the certificate of \(node) begins at \(begins.rfc3339), and clients refuse it until then: is the clock right?"
            } else if ends - now <= warning {
                "the certificate of \(node) ends at \(ends.rfc3339): \(renew)"
            } else {
                nil
            }
        return [dates, refusal.map { "\(node) goes on with the certificate that it had: \($0)" }].compactMap(\.self)
    }
}

extension Limits {
    /// How long before the end of a certificate it is told of.
    fileprivate static let certificateWarning = Duration.seconds(21 * 86_400)
}
