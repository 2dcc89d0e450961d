/// Encrypts and decrypts gossip datagrams with AES-256-SIV. Not thread-safe.
///
///     "AS" · version 1 · key ID (4 bytes) · tag (16 bytes) · ciphertext
///
/// The tag also covers the first 7 bytes. SIV needs no nonce, so a cloned machine cannot reuse one. There is no replay
/// window: replays are harmless, because generations and SWIM incarnations order all updates.
public final class DatagramCipher {
    /// The number of bytes that encryption adds to a datagram.
    public static let overheadBytes = headerBytes + SyntheticIV.tagBytes
    private static let magic: [UInt8] = [UInt8(ascii: "A"), UInt8(ascii: "S"), 1]
    private static let headerBytes = 7

    private let cipher: SyntheticIV

    /// Creates a cipher, or returns nil if OpenSSL does not provide AES-256-SIV.
    public init?() {
        guard let cipher = SyntheticIV() else { return nil }
        self.cipher = cipher
    }

    /// Returns the key ID in a datagram's header, or nil if the datagram is not encrypted.
    public static func keyID(of datagram: ArraySlice<UInt8>) -> KeyID? {
        guard datagram.count >= headerBytes, datagram.starts(with: magic) else { return nil }
        return KeyID(datagram.prefix(headerBytes).dropFirst(magic.count))
    }

    /// Returns the encrypted datagram, or nil if OpenSSL is out of memory.
    public func encrypt(_ datagram: [UInt8], with key: ClusterKey) -> [UInt8]? {
        let header = Self.magic + key.id.bytes
        return cipher.encrypt(datagram, associatedData: header, key: key.gossipKey).map { header + $0 }
    }

    /// Returns the decrypted datagram, or nil if it was encrypted with another key, truncated or modified.
    public func decrypt(_ datagram: ArraySlice<UInt8>, with key: ClusterKey) -> [UInt8]? {
        cipher.decrypt(
            datagram.dropFirst(Self.headerBytes), associatedData: Array(datagram.prefix(Self.headerBytes)),
            key: key.gossipKey)
    }
}
