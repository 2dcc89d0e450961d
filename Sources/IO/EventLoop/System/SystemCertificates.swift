import Glibc

/// Locates the system's CA certificates.
///
/// libcurl and OpenSSL have the path of the CA bundle compiled in. The copies in the `apus-server` wheel were built for Debian, so
/// on other distributions that path may not exist.
public enum SystemCertificates {
    /// The paths of the CA bundles of common distributions, in this order: Debian, Ubuntu and Arch; Fedora and RHEL
    /// (two paths); openSUSE; Alpine.
    public static let knownBundles = [
        "/etc/ssl/certs/ca-certificates.crt", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem",
    ]

    /// Returns the bundle to use if a library's built-in bundle is missing. Returns nil if the built-in bundle exists
    /// or no other is found.
    public static func fallbackBundlePath(replacing builtInPath: String, among candidates: [String] = knownBundles)
        -> String?
    {
        access(builtInPath, R_OK) == 0 ? nil : candidates.first { access($0, R_OK) == 0 }
    }
}
