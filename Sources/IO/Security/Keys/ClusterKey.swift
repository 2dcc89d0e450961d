import ApusDigests

/// Identifies a cluster key without revealing anything about it. Appears in datagrams, handshakes and `status` output.
public struct KeyID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt32

    public init(rawValue: UInt32) { self.rawValue = rawValue }

    /// Parses a key ID of eight lowercase hexadecimal digits. Returns nil for any other text.
    public init?(_ text: String) {
        guard let number = UInt32(text, radix: 16), KeyID(rawValue: number).description == text else { return nil }
        rawValue = number
    }

    init(_ bytes: some Sequence<UInt8>) { rawValue = bytes.reduce(0) { $0 << 8 | UInt32($1) } }

    var bytes: [UInt8] { withUnsafeBytes(of: rawValue.bigEndian) { Array($0) } }

    /// The ID as eight hexadecimal digits.
    public var description: String {
        let digits = String(rawValue, radix: 16)
        return String(repeating: "0", count: 8 - digits.count) + digits
    }

    public static func < (left: KeyID, right: KeyID) -> Bool { left.rawValue < right.rawValue }
}

/// The secret that all nodes of a cluster share. It grants full access to the cluster.
///
/// The key is never used directly. HKDF-SHA256 (RFC 5869) derives a separate key for each use, with the labels `id`,
/// `link`, `gossip` and `root`, so that no derived key reveals another.
public struct ClusterKey: Hashable, Sendable, CustomStringConvertible {
    public static let prefix = "apuskey_"

    public enum Invalid: Error, Equatable, Sendable {
        /// The text lacks the key prefix. It may be a password, for example.
        case missingPrefix
        /// The key is truncated or mistyped.
        case damaged
    }

    private let secret: [UInt8]
    public let id: KeyID
    /// The 32-byte pre-shared key for TLS between nodes.
    public let linkKey: [UInt8]
    /// The 64-byte AES-256-SIV key for gossip datagrams.
    let gossipKey: [UInt8]

    /// Creates a cluster key, and derives its ID and subkeys.
    ///
    /// - Parameter secret: The random secret, which has `Secret.bytes` bytes.
    public init(secret: [UInt8]) {
        self.secret = secret
        id = KeyID(Self.deriveKey(label: "id", byteCount: 4, from: secret))
        linkKey = Self.deriveKey(label: "link", byteCount: 32, from: secret)
        gossipKey = Self.deriveKey(label: "gossip", byteCount: 64, from: secret)
    }

    public init(line: String) throws(Invalid) {
        guard line.hasPrefix(Self.prefix) else { throw .missingPrefix }
        guard let secret = Secret.decode(line, expectedPrefix: Self.prefix) else { throw .damaged }
        self.init(secret: secret)
    }

    public static func random() -> ClusterKey { ClusterKey(secret: Secret.randomBytes()) }

    /// The key as it is written in a key file.
    public var line: String { Secret.encode(prefix: Self.prefix, secret: secret) }

    /// The operator's API token. It is derived from the key, so it never has to be created, stored or reset.
    public var rootToken: String {
        Secret.encode(
            prefix: "apus_root_", secret: Self.deriveKey(label: "root", byteCount: Secret.bytes, from: secret))
    }

    /// A description that contains only the key's ID, because descriptions can end up in logs.
    public var description: String { "key \(id)" }

    private static func deriveKey(label: String, byteCount: Int, from secret: [UInt8]) -> [UInt8] {
        hkdfExpand(secret, info: Array("apus \(label)".utf8), byteCount: byteCount)
    }

    /// Performs the expand step of HKDF-SHA256. The extract step is skipped because the key is already random (RFC
    /// 5869, section 3.3).
    static func hkdfExpand(_ key: [UInt8], info: [UInt8], byteCount: Int) -> [UInt8] {
        var (result, block, number) = ([UInt8](), [UInt8](), UInt8(0))
        while result.count < byteCount {
            number += 1
            block = SHA256.authenticationCode(of: block + info + [number], key: key)
            result += block
        }
        return Array(result.prefix(byteCount))
    }
}
