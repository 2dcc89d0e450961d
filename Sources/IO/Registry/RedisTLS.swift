import ApusEventLoop
import ApusSecurity
import Glibc

/// What a `rediss://` address says about TLS: names of files in PEM.
public struct RedisTLS: Hashable, Sendable {
    /// The authorities to believe; nil: those of the system.
    public let authorities: String?
    /// What is shown to a Redis that asks for a certificate, as it does unless it is told `tls-auth-clients no`.
    public let certificate: String?
    /// Nil: it is in the file of the certificate.
    public let key: String?

    /// Bundles of authorities have some hundred KB.
    private static let fileBytes = 1 << 20

    /// By their names in the address.
    public var files: [(name: String, path: String)] {
        [("ca", authorities), ("cert", certificate), ("key", key)].compactMap { name, path in path.map { (name, $0) } }
    }

    /// Reads the files: not on a loop.
    func loadTrust() throws(SystemError) -> ClientTrust {
        let trusted = try authorities.map(Self.read)
        var own: (chain: [UInt8], key: [UInt8])?
        if let certificate { own = (try Self.read(certificate), try Self.read(key ?? certificate)) }
        do {
            return try ClientTrust(authorities: trusted, clientCertificate: own)
        } catch {
            throw SystemError(operation: "set up TLS for Redis", code: EINVAL, advice: error.description)
        }
    }

    private static func read(_ path: String) throws(SystemError) -> [UInt8] {
        guard let bytes = try DurableFile.read(path, upTo: fileBytes) else {
            throw SystemError(operation: "read \(path)", code: ENOENT)
        }
        return bytes
    }
}
