/// Finds the characters that can manipulate a terminal. The CLI uses this code, but it is defined in this module for
/// speed, because the CLI module is built without optimization.
package enum ControlCharacters {
    /// Returns whether `scalar` is a C0 or C1 control, DEL, a bidirectional control, or a Unicode line or paragraph
    /// separator.
    package static func isControlCharacter(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar.value {
        case 0...0x1F, 0x7F...0x9F, 0x61C, 0x200E, 0x200F, 0x2028...0x202E, 0x2066...0x2069: true
        default: false
        }
    }

    package static func replacingControlCharacters(in text: String, with replacement: (Unicode.Scalar) -> String)
        -> String
    {
        guard text.unicodeScalars.contains(where: isControlCharacter) else { return text }
        var result = ""
        for scalar in text.unicodeScalars {
            if isControlCharacter(scalar) {
                result += replacement(scalar)
            } else {
                result.unicodeScalars.append(scalar)
            }
        }
        return result
    }
}
