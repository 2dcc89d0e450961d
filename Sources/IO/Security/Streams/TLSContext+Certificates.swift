import ApusCCrypto
import ApusEventLoop
import ApusPrimitives
import Glibc

extension TLSContext {
    /// Sets the certificate that connections present. Each argument may contain unrelated PEM blocks, so the same file
    /// can provide the chain and the key.
    ///
    /// - Parameters:
    ///   - chain: The leaf certificate followed by its intermediate certificates, in PEM format.
    ///   - key: The unencrypted private key, in PEM format.
    /// - Returns: The validity periods of the leaf certificate and its intermediate certificates.
    func useCertificateChain(_ chain: [UInt8], key: [UInt8]) throws(TLSFailure) -> [CertificateValidity] {
        let certificates = try Certificates(chain, called: "the certificate file")
        defer { withExtendedLifetime(certificates) {} }
        let leaf = certificates.all[0]
        // Without a callback, OpenSSL would prompt for a passphrase on the terminal.
        guard
            let secret = Self.withMemoryBIO(
                containing: key, { PEM_read_bio_PrivateKey($0, nil, { _, _, _, _ in -1 }, nil) })
        else {
            ERR_clear_error()
            throw TLSFailure("the key file must contain a complete PEM private key without a passphrase")
        }
        defer { EVP_PKEY_free(secret) }
        guard X509_check_private_key(leaf, secret) == 1 else {
            ERR_clear_error()
            throw TLSFailure("the private key does not match the first certificate in the certificate file")
        }
        try TLSFailure.throwUnlessSuccess(SSL_CTX_use_certificate(pointer, leaf))
        try TLSFailure.throwUnlessSuccess(SSL_CTX_use_PrivateKey(pointer, secret))
        for other in certificates.all.dropFirst() {
            try TLSFailure.throwUnlessSuccess(apus_tls_add_to_chain(pointer, other))
        }
        var path: [CertificateValidity] = []
        for certificate in certificates.path {
            var subject = [CChar](repeating: 0, count: 256)
            X509_NAME_oneline(X509_get_subject_name(certificate), &subject, Int32(subject.count))
            path.append(
                CertificateValidity(
                    subject: String(
                        decoding: subject.prefix { $0 != 0 }.map(UInt8.init(truncatingIfNeeded:)), as: UTF8.self),
                    notBefore: try Self.timestamp(from: X509_get0_notBefore(certificate)),
                    notAfter: try Self.timestamp(from: X509_get0_notAfter(certificate))))
        }
        return path
    }

    /// Makes connections accept only certificates issued by the given authorities.
    ///
    /// - Parameter authorities: The CA certificates in PEM format. Nil uses those of the system.
    func trustCertificateAuthorities(inPEM authorities: [UInt8]?) throws(TLSFailure) {
        SSL_CTX_set_verify(pointer, SSL_VERIFY_PEER, nil)
        guard let authorities else {
            try TLSFailure.throwUnlessSuccess(SSL_CTX_set_default_verify_paths(pointer))
            // If `SSL_CERT_FILE` or `SSL_CERT_DIR` specifies the CA certificates, do not load a fallback bundle in
            // addition.
            guard getenv("SSL_CERT_FILE") == nil, getenv("SSL_CERT_DIR") == nil else { return }
            if let bundle = SystemCertificates.fallbackBundlePath(
                replacing: String(cString: X509_get_default_cert_file()))
            {
                try TLSFailure.throwUnlessSuccess(SSL_CTX_load_verify_locations(pointer, bundle, nil))
            }
            return
        }
        let certificates = try Certificates(authorities, called: "the CA file")
        let store = SSL_CTX_get_cert_store(pointer)
        for certificate in certificates.all {
            try TLSFailure.throwUnlessSuccess(X509_STORE_add_cert(store, certificate))
        }
        withExtendedLifetime(certificates) {}
        // Trust every listed certificate, even if it is not a root.
        try TLSFailure.throwUnlessSuccess(X509_STORE_set_flags(store, UInt(X509_V_FLAG_PARTIAL_CHAIN)))
    }

    private static func timestamp(from time: UnsafePointer<ASN1_TIME>?) throws(TLSFailure) -> Timestamp {
        var parts = tm()
        try TLSFailure.throwUnlessSuccess(ASN1_TIME_to_tm(time, &parts))
        return Timestamp(milliseconds: Int64(timegm(&parts)) * 1000)
    }

    fileprivate static func withMemoryBIO<Value>(containing text: [UInt8], _ read: (OpaquePointer) -> Value?) -> Value?
    {
        text.withUnsafeBytes { bytes in
            guard let bio = BIO_new_mem_buf(bytes.baseAddress, Int32(clamping: bytes.count)) else { return nil }
            defer { BIO_free(bio) }
            return read(bio)
        }
    }
}

/// The certificates parsed from a PEM text. There is always at least one.
private final class Certificates {
    let all: [OpaquePointer]

    init(_ text: [UInt8], called name: String) throws(TLSFailure) {
        ERR_clear_error()
        all =
            TLSContext.withMemoryBIO(containing: text) { bio in
                Array(AnyIterator { PEM_read_bio_X509(bio, nil, { _, _, _, _ in -1 }, nil) })
            } ?? []
        // Reading always ends with an error. This particular error means that the end of the text was reached.
        let isAtEnd = ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE
        ERR_clear_error()
        // Detect a file that ends within a `-----BEGIN` line. OpenSSL would ignore such a truncated line as a comment.
        let last = text.split(separator: UInt8(ascii: "\n")).last ?? []
        let isTruncated = last.starts(with: "-".utf8) && !last.starts(with: "-----END".utf8)
        guard text.isEmpty || isAtEnd, !isTruncated else { throw TLSFailure("\(name) is truncated or damaged") }
        guard !all.isEmpty else { throw TLSFailure("\(name) contains no PEM certificate") }
    }

    /// The leaf certificate followed by its intermediate issuers, in the order in which a client verifies them.
    ///
    /// Root certificates are left out, because clients use their own copies. Unrelated certificates are left out,
    /// because clients ignore them. If an issuer has several certificates, the one that expires last is used.
    var path: [OpaquePointer] {
        var path = [all[0]]
        while let last = path.last {
            let issuers = all.filter { !path.contains($0) && X509_check_issued($0, last) == X509_V_OK }
            guard !issuers.contains(where: { X509_check_issued($0, $0) == X509_V_OK }),
                let issuer = issuers.max(by: { ASN1_TIME_compare(X509_get0_notAfter($0), X509_get0_notAfter($1)) < 0 })
            else { break }
            path.append(issuer)
        }
        return path
    }

    deinit { for certificate in all { X509_free(certificate) } }
}
