import ApusTaskExecution

/// Replaces secrets with `***` in server responses and program output.
///
/// The mask operates on raw bytes, before they are truncated, parsed or encoded. It matches each character literally,
/// JSON-escaped and percent-encoded. A recipient can always leak a secret in another encoding, so masking only prevents
/// accidental disclosure.
///
/// Descriptions and reflection never reveal the secrets.
struct SecretMask: Sendable, CustomReflectable {
    /// A secret to search for: for each of its characters, the byte sequences that can encode that character.
    private typealias Pattern = [[[UInt8]]]

    private var patterns: [Pattern] = []
    /// Whether a secret can start with a given byte, indexed by byte value. Empty if there are no secrets.
    private var isStart: [Bool] = []
    /// The length in bytes of the longest encoding of any secret.
    private(set) var longestBytes = 0

    var isEmpty: Bool { patterns.isEmpty }
    var customMirror: Mirror { Mirror(self, children: []) }

    mutating func add(_ secret: String) {
        // For a secret such as `Bearer TOKEN`, also mask the token alone, which is what servers echo.
        let words = secret.split(separator: " ")
        for text in [secret] + (words.count == 2 ? [String(words[1])] : [])
        where text.utf8.count >= HandlerLimits.minMaskedSecretBytes {
            let escaped = text.unicodeScalars.map(Self.possibleEncodings)
            // Add two patterns: one for the literal text only, and one that also accepts escapes. The second alone
            // would miss a secret with two consecutive backslashes, because it reads them as one escaped backslash.
            patterns += [text.unicodeScalars.map { [Array(String($0).utf8)] }, escaped]
            if isStart.isEmpty { isStart = Array(repeating: false, count: 256) }
            for spelling in escaped[0] { isStart[Int(spelling[0])] = true }
            longestBytes = max(longestBytes, escaped.reduce(0) { $0 + ($1.map(\.count).max() ?? 0) })
        }
    }

    /// Returns the byte sequences that can encode a character, in the order in which to try them. The literal form is
    /// last, because a literal `\` or `%` would otherwise match the first byte of an escape sequence.
    private static func possibleEncodings(of scalar: Unicode.Scalar) -> [[UInt8]] {
        func hexEscapes(of codeUnits: [Int], prefix mark: String, digits: Int) -> [String] {
            [false, true].map { isUpper in
                codeUnits.map { unit in
                    let text = String(unit, radix: 16, uppercase: isUpper)
                    return mark + String(repeating: "0", count: digits - text.count) + text
                }.joined()
            }
        }
        let literal = String(scalar)
        var all = hexEscapes(of: literal.utf16.map { Int($0) }, prefix: "\\u", digits: 4)
        all += hexEscapes(of: literal.utf8.map { Int($0) }, prefix: "%", digits: 2)
        if let short = shortSpellings[scalar] { all.append(short) }
        return (all + [literal]).map { Array($0.utf8) }
    }

    private static let shortSpellings: [Unicode.Scalar: String] = [
        "\"": "\\\"", "\\": "\\\\", "/": "\\/", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\u{8}": "\\b", "\u{C}": "\\f",
        " ": "+",
    ]

    /// Returns `bytes` with all secrets masked.
    ///
    /// - Parameter isTruncated: Whether the input was truncated. If so, a partial secret at the end is also masked.
    func applied(to bytes: [UInt8], isTruncated: Bool = false) -> [UInt8] {
        guard !isEmpty else { return bytes }
        var masked: [UInt8] = []
        var (copied, position) = (0, 0)
        while position < bytes.count {
            guard isStart[Int(bytes[position])],
                let end = endOfSecret(in: bytes, at: position, isTruncated: isTruncated)
            else {
                position += 1
                continue
            }
            masked += bytes[copied..<position]
            masked += "***".utf8
            (copied, position) = (end, end)
        }
        return masked + bytes[copied...]
    }

    func applied(to text: String) -> String {
        isEmpty ? text : String(decoding: applied(to: Array(text.utf8)), as: UTF8.self)
    }

    /// Runs `body`, and masks secrets in the message of any `HandlerError` that it throws.
    func maskingErrors<Value>(_ body: () async throws -> Value) async throws -> Value {
        do {
            return try await body()
        } catch var error as HandlerError {
            error.message = applied(to: error.message)
            throw error
        }
    }

    /// Returns the end offset of the secret that starts at `start`, or nil if no secret starts there. If several
    /// secrets match, the longest one wins.
    private func endOfSecret(in bytes: [UInt8], at start: Int, isTruncated: Bool) -> Int? {
        var longest: Int?
        search: for pattern in patterns {
            var position = start
            for spellings in pattern {
                let remaining = bytes[position...]
                guard let found = spellings.first(where: { remaining.starts(with: $0) }) else {
                    if isTruncated, spellings.contains(where: { $0.starts(with: remaining) }) { return bytes.count }
                    continue search
                }
                position += found.count
            }
            longest = max(longest ?? 0, position)
        }
        return longest
    }
}
