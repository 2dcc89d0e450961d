import ApusDigests

/// Says which key is meant, and nothing about it: it stands in datagrams, in handshakes and in `status`.
public struct KeyID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt32

    public init(rawValue: UInt32) { self.rawValue = rawValue }

    /// From its `description`.
    public init?(_ text: String) {
        guard let number = UInt32(text, radix: 16), KeyID(rawValue: number).description == text else { return nil }
        rawValue = number
    }

    init(_ bytes: some Sequence<UInt8>) { rawValue = bytes.reduce(0) { $0 << 8 | UInt32($1) } }

    var bytes: [UInt8] { withUnsafeBytes(of: rawValue.bigEndian) { Array($0) } }

    /// Eight hexadecimal digits.
    public var description: String {
        let digits = String(rawValue, radix: 16)
        return String(repeating: "0", count: 8 - digits.count) + digits
    }

    public static func < (left: KeyID, right: KeyID) -> Bool { left.rawValue < right.rawValue }
}

/// The secret that all nodes of a cluster share. Whoever has it has full access to the cluster.
///
/// The key is never used directly. HKDF-SHA256 (RFC 5869) derives a separate key for each use, with the labels `id`,
/// `link`, `gossip` and `root`, so that no derived key reveals another.
public struct ClusterKey: Hashable, Sendable, CustomStringConvertible {
    public static let prefix = "apuskey_"

    public enum Invalid: Error, Equatable, Sendable {
        /// A password, say.
        case missingPrefix
        /// It was cut or mistyped.
        case damaged
    }

    private let secret: [UInt8]
    public let id: KeyID
    /// The pre-shared key of TLS between nodes: 32 bytes.
    public let linkKey: [UInt8]
    /// For AES-256-SIV: 64 bytes.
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

    /// As it stands in a file.
    public var line: String { Secret.encode(Self.prefix, secret) }

    /// The operator's token: there is nothing to call first, to lose or to reset.
    public var rootToken: String { Secret.encode("apus_root_", Self.deriveKey("root", Secret.bytes, from: secret)) }

    /// Never the key: a value may end up in a log.
    public var description: String { "key \(id)" }

    private static func deriveKey(_ label: String, _ count: Int, from secret: [UInt8]) -> [UInt8] {
        hkdfExpand(secret, info: Array("apus \(label)".utf8), count: count)
    }

    /// The step "expand" of HKDF with SHA-256. The step "extract" is left out, since the key is random already (RFC 5869, 3.3).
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
