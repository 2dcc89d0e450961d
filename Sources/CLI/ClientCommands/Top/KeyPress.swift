/// A key that the user pressed.
enum KeyPress: Equatable, Sendable {
    case character(Character)
    case up, down, left, right, pageUp, pageDown, home, end
    case enter, escape, backspace, tab
}

/// Decodes key presses from the bytes that a terminal sends.
struct KeyPressParser {
    /// The bytes of an incomplete character or escape sequence.
    private var pendingBytes: [UInt8] = []

    /// Returns the keys that these bytes complete.
    ///
    /// - Parameter bytes: The bytes of one read. A terminal sends all bytes of a key together.
    mutating func parse(_ bytes: some Sequence<UInt8>) -> [KeyPress] {
        pendingBytes += bytes
        var keys: [KeyPress] = []
        while let (key, count) = Self.parseNextKey(pendingBytes) {
            if let key { keys.append(key) }
            pendingBytes.removeFirst(count)
        }
        return keys
    }

    /// Parses the first key, and returns it with its length in bytes. Returns nil if more bytes are needed, and a nil
    /// key for an unrecognized sequence.
    private static func parseNextKey(_ bytes: [UInt8]) -> (key: KeyPress?, count: Int)? {
        guard let first = bytes.first else { return nil }
        switch first {
        case 0x1B: return parseEscapeSequence(bytes)
        case 0x0D, 0x0A: return (.enter, 1)
        case 0x09: return (.tab, 1)
        case 0x7F, 0x08: return (.backspace, 1)
        case 0..<0x20: return (nil, 1)
        default: break
        }
        let length = first < 0x80 ? 1 : first < 0xE0 ? 2 : first < 0xF0 ? 3 : 4
        guard bytes.count >= length else { return nil }
        return (String(decoding: bytes.prefix(length), as: UTF8.self).first.map { .character($0) }, length)
    }

    private static func parseEscapeSequence(_ bytes: [UInt8]) -> (key: KeyPress?, count: Int)? {
        // A lone ESC byte is the Escape key.
        guard bytes.count > 1 else { return (.escape, 1) }
        guard bytes[1] == UInt8(ascii: "[") || bytes[1] == UInt8(ascii: "O") else { return (.escape, 1) }
        // A sequence such as `ESC [ 5 ~` or `ESC [ 1 ; 5 A` ends at its first byte of `@` (0x40) or above.
        guard let end = bytes.dropFirst(2).firstIndex(where: { $0 >= 0x40 }) else { return nil }
        let number = bytes[2..<end].prefix { $0 != UInt8(ascii: ";") }
        let key: KeyPress? =
            switch (UnicodeScalar(bytes[end]), String(decoding: number, as: UTF8.self)) {
            case ("A", _): .up
            case ("B", _): .down
            case ("C", _): .right
            case ("D", _): .left
            case ("H", _), ("~", "1"), ("~", "7"): .home
            case ("F", _), ("~", "4"), ("~", "8"): .end
            case ("~", "5"): .pageUp
            case ("~", "6"): .pageDown
            default: nil
            }
        return (key, end + 1)
    }
}
