extension String {
    /// Its beginning, of at most `limit` bytes. Whole characters, and " ..." if there is more.
    public func truncatedPrefix(maxBytes limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var end = utf8.index(startIndex, offsetBy: limit - 4)
        while end > startIndex, utf8[end] & 0xC0 == 0x80 { end = utf8.index(before: end) }
        return self[..<end] + " ..."
    }

    /// Its end, of at most `limit` bytes: of a trace of calls that says most.
    public func truncatedSuffix(maxBytes limit: Int) -> String {
        guard utf8.count > limit else { return self }
        var start = utf8.index(endIndex, offsetBy: 4 - limit)
        while start < endIndex, utf8[start] & 0xC0 == 0x80 { start = utf8.index(after: start) }
        return "... " + self[start...]
    }
}
