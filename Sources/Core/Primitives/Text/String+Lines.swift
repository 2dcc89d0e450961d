extension String {
    /// The lines of a text file, including empty lines. Accepts any line ending, and ignores a leading byte order mark.
    public var fileLines: [Substring] {
        let byteOrderMark: Unicode.Scalar = "\u{FEFF}"
        let text = unicodeScalars.first == byteOrderMark ? Substring(unicodeScalars.dropFirst()) : self[...]
        // CRLF is a single `Character` that equals neither CR nor LF, so the split must use `isNewline`.
        return text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
    }
}
