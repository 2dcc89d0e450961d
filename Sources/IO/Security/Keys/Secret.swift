import ApusDigests
import Foundation

/// Encodes random secrets as copyable text: a prefix that identifies the kind, followed by 32 bytes and a 4-byte
/// checksum in base64url.
///
/// The checksum, which also covers the prefix, distinguishes a truncated or mistyped secret from an unknown one.
public enum Secret {
    public static let bytes = 32
    /// The length of an encoded secret, excluding its prefix.
    public static let characters = 48
    private static let checksumBytes = 4

    public static func randomBytes() -> [UInt8] {
        var generator = SystemRandomNumberGenerator()
        return (0..<bytes).map { _ in generator.next() }
    }

    public static func encode(prefix: String, secret: [UInt8]) -> String {
        let checksum = SHA256.digest(of: Array(prefix.utf8) + secret).prefix(checksumBytes)
        return prefix
            + Data(secret + checksum).base64EncodedString().replacing("+", with: "-").replacing("/", with: "_")
    }

    /// Returns the secret bytes encoded in `text`, or nil if the prefix, length or checksum is wrong.
    public static func decode(_ text: String, expectedPrefix prefix: String) -> [UInt8]? {
        let digits = String(text.dropFirst(prefix.count)).replacing("-", with: "+").replacing("_", with: "/")
        guard let data = Data(base64Encoded: digits), data.count == bytes + checksumBytes else { return nil }
        let secret = Array(data.prefix(bytes))
        return encode(prefix: prefix, secret: secret) == text ? secret : nil
    }
}
