import ApusEventLoop
import ApusSecurity
import Glibc

/// The paths of the PEM files that a `rediss://` URL specifies.
public struct RedisTLS: Hashable, Sendable {
    /// The file of trusted certificate authorities, or nil for the system's trust store.
    public let authorities: String?
    /// The path of the client certificate file, or nil for none. Redis requires a client certificate unless it is
    /// configured with `tls-auth-clients no`.
    public let certificate: String?
    /// The private key file, or nil if the key is in the certificate file.
    public let key: String?

    /// The size limit for a PEM file. CA bundles have a few hundred KB.
    private static let fileBytes = 1 << 20

    /// The configured files, with their query parameter names.
    public var files: [(name: String, path: String)] {
        [("ca", authorities), ("cert", certificate), ("key", key)].compactMap { name, path in path.map { (name, $0) } }
    }

    /// Reads the files and builds the TLS configuration. Blocks, so it must not run on an event loop.
    func loadTrustConfiguration() throws(SystemError) -> ClientTrust {
        let trusted = try authorities.map(Self.readPEMFile)
        var own: (chain: [UInt8], key: [UInt8])?
        if let certificate {
            own = (try Self.readPEMFile(at: certificate), try Self.readPEMFile(at: key ?? certificate))
        }
        do {
            return try ClientTrust(authorities: trusted, clientCertificate: own)
        } catch {
            throw SystemError(operation: "set up TLS for Redis", code: EINVAL, advice: error.description)
        }
    }

    private static func readPEMFile(at path: String) throws(SystemError) -> [UInt8] {
        guard let bytes = try DurableFile.read(path, upTo: fileBytes) else {
            throw SystemError(operation: "read \(path)", code: ENOENT)
        }
        return bytes
    }
}
