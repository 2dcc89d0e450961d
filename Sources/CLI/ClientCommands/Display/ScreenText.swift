/// Measures and fits text by terminal columns. Color sequences have no width, and some characters are two columns wide.
enum ScreenText {
    static func displayWidth(of text: String) -> Int { longestPrefix(of: text, fittingColumns: .max).width }

    /// Truncates text to `columns` columns with an ellipsis. If the kept text contains a color sequence, a reset is
    /// appended so that the color does not leak.
    static func truncated(_ text: String, to columns: Int) -> String {
        let (end, width) = longestPrefix(of: text, fittingColumns: max(0, columns))
        guard end < text.unicodeScalars.endIndex else { return text }
        // If the text fills all columns, remove one more to make space for the ellipsis.
        let (shorter, _) =
            width >= columns ? longestPrefix(of: text, fittingColumns: max(0, columns - 1)) : (end, width)
        let kept = String(text.unicodeScalars[..<shorter])
        return kept + (columns > 0 ? "…" : "") + (kept.utf8.contains(0x1B) ? colorPrefix + "0m" : "")
    }

    /// Pads or truncates text to exactly `columns` columns.
    static func paddedOrTruncated(_ text: String, to columns: Int, isRightAligned: Bool = false) -> String {
        let text = truncated(text, to: columns)
        let fill = String(repeating: " ", count: max(0, columns - displayWidth(of: text)))
        return isRightAligned ? fill + text : text + fill
    }

    /// Breaks text into lines of at most `columns` columns, regardless of word boundaries.
    static func hardWrapped(_ text: String, to columns: Int) -> [String] {
        var lines: [String] = []
        var rest = text
        while case let (end, width) = longestPrefix(of: rest, fittingColumns: columns),
            end < rest.unicodeScalars.endIndex,
            width > 0
        {
            lines.append(String(rest.unicodeScalars[..<end]))
            rest = String(rest.unicodeScalars[end...])
        }
        return lines + [rest]
    }

    private static func longestPrefix(of text: String, fittingColumns limit: Int) -> (end: String.Index, width: Int) {
        var width = 0
        var isEscape = false
        let scalars = text.unicodeScalars
        var index = scalars.startIndex
        while index < scalars.endIndex {
            let scalar = scalars[index]
            if isEscape {
                // An escape sequence such as `ESC [ 3 1 m` ends at its first letter.
                isEscape = !scalar.properties.isAlphabetic
            } else if scalar == "\u{1B}" {
                isEscape = true
            } else {
                let columns = columnWidth(of: scalar)
                if width + columns > limit { return (index, width) }
                width += columns
            }
            index = scalars.index(after: index)
        }
        return (index, width)
    }

    private static func columnWidth(of scalar: Unicode.Scalar) -> Int {
        if scalar.value < 0x300 { return scalar.value < 0x20 || scalar.value == 0x7F ? 0 : 1 }
        switch scalar.properties.generalCategory {
        case .nonspacingMark, .enclosingMark, .format, .control: return 0
        default: break
        }
        // East Asian scripts and emoji are two columns wide.
        return switch scalar.value {
        case 0x1100...0x115F, 0x2E80...0x303E, 0x3041...0xA4CF, 0xAC00...0xD7A3, 0xF900...0xFAFF, 0xFE30...0xFE6F,
            0xFF00...0xFF60, 0xFFE0...0xFFE6, 0x1F300...0x1F64F, 0x1F680...0x1F6FF, 0x1F900...0x1FAFF,
            0x20000...0x3FFFD:
            2
        default: 1
        }
    }
}
