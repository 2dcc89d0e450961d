import ApusTaskExecution

/// Puts `***` where others repeat a secret: in answers of servers, and in what programs write.
///
/// It works on bytes, before they are cut, parsed or encoded. Each character is found as itself, as JSON escapes it, and as a URL
/// does. Who is told a secret can always tell it in another way, so this is against accidents only.
///
/// The secrets show in no description of the value.
struct SecretMask: Sendable, CustomReflectable {
    /// For each character the ways to spell it.
    private typealias Pattern = [[[UInt8]]]

    private var patterns: [Pattern] = []
    /// Whether a secret may begin with a byte; empty without secrets.
    private var isStart: [Bool] = []
    /// The most bytes that one of them takes.
    private(set) var longestBytes = 0

    var isEmpty: Bool { patterns.isEmpty }
    var customMirror: Mirror { Mirror(self, children: []) }

    mutating func add(_ secret: String) {
        // Of `Bearer TOKEN` servers repeat the token.
        let words = secret.split(separator: " ")
        for text in [secret] + (words.count == 2 ? [String(words[1])] : [])
        where text.utf8.count >= HandlerLimits.minMaskedSecretBytes {
            let escaped = text.unicodeScalars.map(Self.spellings)
            // Two backslashes as they stand would be taken for an escaped one.
            patterns += [text.unicodeScalars.map { [Array(String($0).utf8)] }, escaped]
            if isStart.isEmpty { isStart = Array(repeating: false, count: 256) }
            for spelling in escaped[0] { isStart[Int(spelling[0])] = true }
            longestBytes = max(longestBytes, escaped.reduce(0) { $0 + ($1.map(\.count).max() ?? 0) })
        }
    }

    /// The character itself comes last: `\` and `%` begin their own escapes.
    private static func spellings(of scalar: Unicode.Scalar) -> [[UInt8]] {
        func escaped(_ units: [Int], _ mark: String, digits: Int) -> [String] {
            [false, true].map { isUpper in
                units.map { unit in
                    let text = String(unit, radix: 16, uppercase: isUpper)
                    return mark + String(repeating: "0", count: digits - text.count) + text
                }.joined()
            }
        }
        let literal = String(scalar)
        var all = escaped(literal.utf16.map { Int($0) }, "\\u", digits: 4)
        all += escaped(literal.utf8.map { Int($0) }, "%", digits: 2)
        if let short = shortSpellings[scalar] { all.append(short) }
        return (all + [literal]).map { Array($0.utf8) }
    }

    private static let shortSpellings: [Unicode.Scalar: String] = [
        "\"": "\\\"", "\\": "\\\\", "/": "\\/", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\u{8}": "\\b", "\u{C}": "\\f",
        " ": "+",
    ]

    /// - Parameter isCut: there was more, so the bytes may end with the beginning of a secret.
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

    /// Runs `body`, and masks the message of its failure.
    func maskingErrors<Value>(_ body: () async throws -> Value) async throws -> Value {
        do {
            return try await body()
        } catch var error as HandlerError {
            error.message = applied(to: error.message)
            throw error
        }
    }

    /// The longest counts: one secret may begin with another.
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
