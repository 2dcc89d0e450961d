extension String {
    /// Returns the start of the string in at most `limit` bytes. A truncated string is cut between Unicode scalars and
    /// ends with " ...".
    public func truncatedPrefix(maxBytes limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var end = utf8.index(startIndex, offsetBy: limit - 4)
        while end > startIndex, utf8[end] & 0xC0 == 0x80 { end = utf8.index(before: end) }
        return self[..<end] + " ..."
    }

    /// Returns the end of the string in at most `limit` bytes. Suits stack traces, whose last lines are the most
    /// useful.
    public func truncatedSuffix(maxBytes limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var start = utf8.index(endIndex, offsetBy: 4 - limit)
        while start < endIndex, utf8[start] & 0xC0 == 0x80 { start = utf8.index(after: start) }
        return "... " + self[start...]
    }
}
