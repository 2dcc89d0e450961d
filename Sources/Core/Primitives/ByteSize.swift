/// A size in a flag or a setting: a number of bytes, or `64K`, `256M`, `1.5G` or `1T`.
///
/// Units are powers of 1024 in every spelling (`2G`, `2g`, `2GB`, `2Gi`, `2GiB`), as in Docker.
package enum ByteSize {
    private static let units = ["K", "M", "G", "T"]

    package static func parse(_ text: String) -> Int? {
        if let bytes = Int(text) ?? Double(text).flatMap(Int.init(exactly:)) { return bytes >= 0 ? bytes : nil }
        let digits = text.prefix { $0.isNumber || $0 == "." }
        let suffix = text.dropFirst(digits.count).uppercased()
        if suffix == "B" { return Int(digits) }
        guard let number = Double(digits),
            let unitIndex = units.firstIndex(where: { [$0, $0 + "B", $0 + "I", $0 + "IB"].contains(suffix) })
        else { return nil }
        return Int(exactly: (number * Double(byteCount(ofUnitAt: unitIndex))).rounded())
    }

    /// Formats a size in the largest unit that divides it evenly, in the form that `parse` accepts.
    package static func format(_ bytes: Int) -> String {
        guard bytes > 0, let unitIndex = units.indices.last(where: { bytes % byteCount(ofUnitAt: $0) == 0 }) else {
            return String(bytes)
        }
        return "\(bytes / byteCount(ofUnitAt: unitIndex))\(units[unitIndex])"
    }

    private static func byteCount(ofUnitAt unitIndex: Int) -> Int { 1 << (10 * (unitIndex + 1)) }
}
