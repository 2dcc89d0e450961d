import ApusDigests
import ApusPrimitives
import Foundation

/// The secrets with which callbacks are signed, in the Standard Webhooks format: `whsec_` followed by 24 to 64 bytes in
/// base64.
///
/// Multiple secrets, one per line, allow rotation. Every message is signed with each secret, and a receiver accepts it
/// if any signature is valid. To rotate, add the new secret on all nodes, update the receivers, and then remove the old
/// secret.
///
/// Descriptions and reflection never reveal the secrets.
public struct WebhookSecrets: Sendable, Equatable, CustomStringConvertible, CustomReflectable {
    private let keys: [[UInt8]]

    public struct Invalid: Error, Hashable, CustomStringConvertible {
        public let description: String
    }

    /// Parses secrets that are separated by line breaks or spaces. Skips blank lines and lines that start with `#`.
    public init(_ text: String) throws(Invalid) {
        var keys: [[UInt8]] = []
        for (index, line) in text.fileLines.enumerated() {
            if line.trimmingCharacters(in: .whitespaces).hasPrefix("#") { continue }
            for word in line.split(whereSeparator: \.isWhitespace) {
                guard word.hasPrefix(Self.prefix),
                    let key = Data(base64Encoded: String(word.dropFirst(Self.prefix.count))),
                    (24...64).contains(key.count)
                else {
                    // Do not quote the input, because it may be a secret.
                    throw Invalid(
                        description: "line \(index + 1): expected \(Self.prefix) followed by 24 to 64 bytes in base64")
                }
                keys.append(Array(key))
            }
        }
        guard (1...HandlerLimits.webhookSecrets).contains(keys.count) else {
            throw Invalid(
                description: keys.isEmpty
                    ? "no secret found" : "at most \(HandlerLimits.webhookSecrets) secrets are allowed")
        }
        self.keys = keys
    }

    public static let prefix = "whsec_"

    /// Returns a new random secret in its text format.
    public static func generateSecret() -> String {
        var random = SystemRandomNumberGenerator()
        let bytes = (0..<32).map { _ in UInt8.random(in: .min ... .max, using: &random) }
        return prefix + Data(bytes).base64EncodedString()
    }

    /// Returns the value of the `webhook-signature` header, which has one signature per secret.
    ///
    /// - Parameter unixSeconds: The message's timestamp, in seconds since 1970.
    func signatureHeader(messageID: String, unixSeconds: Int64, body: [UInt8]) -> String {
        let signed = Array("\(messageID).\(unixSeconds).".utf8) + body
        return keys.map { key in
            let code = SHA256.authenticationCode(of: signed, key: key)
            return "v1," + Data(code).base64EncodedString()
        }.joined(separator: " ")
    }

    public var description: String { "\(keys.count) secret\(keys.count == 1 ? "" : "s")" }
    public var customMirror: Mirror { Mirror(self, children: []) }
}
