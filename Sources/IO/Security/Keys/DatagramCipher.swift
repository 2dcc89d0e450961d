/// Encrypts and decrypts gossip datagrams with AES-256-SIV. Not thread-safe.
///
///     "AS" · version 1 · id of the key (4) · tag (16) · the datagram, encrypted
///
/// The tag also covers the first 7 bytes. SIV needs no nonce, so a cloned machine cannot reuse one. There is no replay
/// window: replays are harmless, because generations and SWIM incarnations order all updates.
public final class DatagramCipher {
    /// What the seal adds to a datagram.
    public static let overheadBytes = headerBytes + SyntheticIV.tagBytes
    private static let magic: [UInt8] = [UInt8(ascii: "A"), UInt8(ascii: "S"), 1]
    private static let headerBytes = 7

    private let cipher: SyntheticIV

    /// Nil: this OpenSSL has no AES-256-SIV.
    public init?() {
        guard let cipher = SyntheticIV() else { return nil }
        self.cipher = cipher
    }

    /// The key that a datagram says it is sealed with; nil: it is not sealed.
    public static func keyID(of datagram: ArraySlice<UInt8>) -> KeyID? {
        guard datagram.count >= headerBytes, datagram.starts(with: magic) else { return nil }
        return KeyID(datagram.prefix(headerBytes).dropFirst(magic.count))
    }

    /// - Returns: nil: OpenSSL has no memory.
    public func encrypt(_ datagram: [UInt8], with key: ClusterKey) -> [UInt8]? {
        let header = Self.magic + key.id.bytes
        return cipher.encrypt(datagram, associatedData: header, key: key.gossipKey).map { header + $0 }
    }

    /// - Returns: nil: it was made without this key, or cut or changed on its way.
    public func decrypt(_ datagram: ArraySlice<UInt8>, with key: ClusterKey) -> [UInt8]? {
        cipher.decrypt(
            datagram.dropFirst(Self.headerBytes), associatedData: Array(datagram.prefix(Self.headerBytes)),
            key: key.gossipKey)
    }
}
