extension StringProtocol {
    /// The string percent-encoded as one URL component. Only the unreserved characters of RFC 3986 remain unescaped.
    public var urlEscaped: String {
        utf8.map { byte in
            let letter = Character(Unicode.Scalar(byte))
            let isPlain = byte < 0x80 && (letter.isLetter || letter.isNumber || "-._~".contains(letter))
            return isPlain ? String(letter) : "%" + String(256 + Int(byte), radix: 16, uppercase: true).dropFirst()
        }.joined()
    }
}
