import ApusDigests

/// Identifies a cluster key without revealing anything about it. Appears in datagrams, handshakes and `status` output.
public struct KeyID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt32

    public init(rawValue: UInt32) { self.rawValue = rawValue }

    /// Parses the format of `description`.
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

    /// - Parameter secret: `Secret.bytes` random bytes.
    public init(secret: [UInt8]) {
        self.secret = secret
        id = KeyID(Self.deriveKey("id", 4, from: secret))
        linkKey = Self.deriveKey("link", 32, from: secret)
        gossipKey = Self.deriveKey("gossip", 64, from: secret)
    }

    public init(line: String) throws(Invalid) {
        guard line.hasPrefix(Self.prefix) else { throw .missingPrefix }
        guard let secret = Secret.decode(line, after: Self.prefix) else { throw .damaged }
        self.init(secret: secret)
    }

    public static func random() -> ClusterKey { ClusterKey(secret: Secret.random()) }

    /// The key as it is written in a key file.
    public var line: String { Secret.encode(Self.prefix, secret) }

    /// The operator's API token. It is derived from the key, so it never has to be created, stored or reset.
    public var rootToken: String { Secret.encode("apus_root_", Self.deriveKey("root", Secret.bytes, from: secret)) }

    /// Shows only the key's ID, because descriptions can end up in logs.
    public var description: String { "key \(id)" }

    private static func deriveKey(_ label: String, _ count: Int, from secret: [UInt8]) -> [UInt8] {
        hkdfExpand(secret, info: Array("apus \(label)".utf8), count: count)
    }

    /// Performs the expand step of HKDF-SHA256. The extract step is skipped because the key is already random (RFC
    /// 5869, section 3.3).
    static func hkdfExpand(_ key: [UInt8], info: [UInt8], count: Int) -> [UInt8] {
        var (result, block, number) = ([UInt8](), [UInt8](), UInt8(0))
        while result.count < count {
            number += 1
            block = SHA256.authenticationCode(of: block + info + [number], key: key)
            result += block
        }
        return Array(result.prefix(count))
    }
}
