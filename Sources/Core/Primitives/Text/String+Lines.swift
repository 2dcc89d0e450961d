extension String {
    /// The lines of a file as people save it: with any line ends, and perhaps a byte order mark in front. Empty lines count.
    public var fileLines: [Substring] {
        let byteOrderMark: Unicode.Scalar = "\u{FEFF}"
        let text = unicodeScalars.first == byteOrderMark ? Substring(unicodeScalars.dropFirst()) : self[...]
        // The line end of Windows is one character, and equal to none of the two that it is made of.
        return text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
    }
}
