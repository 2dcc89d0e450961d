import ApusDigests
import Foundation

/// Random bytes as a word that people copy: a prefix that says what it is, then 32 bytes and 4 of a checksum in base64url.
///
/// The checksum tells a word that was cut or mistyped from one that is only unknown. It covers the prefix, too.
public enum Secret {
    public static let bytes = 32
    /// Characters behind the prefix.
    public static let characters = 48
    private static let checksumBytes = 4

    public static func random() -> [UInt8] {
        var generator = SystemRandomNumberGenerator()
        return (0..<bytes).map { _ in generator.next() }
    }

    public static func encode(_ prefix: String, _ secret: [UInt8]) -> String {
        let checksum = SHA256.digest(of: Array(prefix.utf8) + secret).prefix(checksumBytes)
        return prefix
            + Data(secret + checksum).base64EncodedString().replacing("+", with: "-").replacing("/", with: "_")
    }

    /// - Returns: nil: `word` did not make this text.
    public static func decode(_ text: String, after prefix: String) -> [UInt8]? {
        let digits = String(text.dropFirst(prefix.count)).replacing("-", with: "+").replacing("_", with: "/")
        guard let data = Data(base64Encoded: digits), data.count == bytes + checksumBytes else { return nil }
        let secret = Array(data.prefix(bytes))
        return encode(prefix, secret) == text ? secret : nil
    }
}
