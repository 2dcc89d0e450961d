/// Formats and parses segment file names: `journal-` followed by 16 hexadecimal digits, so that names sort in numeric
/// order.
enum SegmentName {
    static let prefix = "journal-"

    static func fileName(for segment: UInt64) -> String {
        let digits = String(segment, radix: 16)
        return prefix + String(repeating: "0", count: 16 - digits.count) + digits  // Holds: at most 16 hex digits.
    }

    /// Returns the segment number in a file name, or nil if the file is not a segment. Valid numbers are at least 1 and
    /// below `UInt64.max`, so that they can be incremented.
    static func segmentNumber(fromFileName name: String) -> UInt64? {
        guard name.hasPrefix(prefix), let number = UInt64(name.dropFirst(prefix.count), radix: 16),
            fileName(for: number) == name,
            (1..<UInt64.max).contains(number)
        else { return nil }
        return number
    }
}
