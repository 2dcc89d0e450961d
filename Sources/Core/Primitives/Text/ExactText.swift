/// A client-chosen name that is compared byte by byte.
///
/// `String` equality uses Unicode canonical equivalence, so "\u{E9}" equals "e\u{301}". Clients treat those two strings
/// as different keys.
public struct ExactText: Hashable, Comparable, Sendable {
    public let text: String

    public init(_ text: String) { self.text = text }

    public static func == (a: ExactText, b: ExactText) -> Bool { haveSameBytes(a.text, b.text) }
    public static func < (a: ExactText, b: ExactText) -> Bool { a.text.utf8.lexicographicallyPrecedes(b.text.utf8) }

    /// Returns whether two strings have identical UTF-8 bytes. The cheaper comparisons run first.
    public static func haveSameBytes(_ a: String, _ b: String) -> Bool {
        a.utf8.count == b.utf8.count && a == b && a.utf8.elementsEqual(b.utf8)
    }

    /// Hashes the string. Identical bytes imply equal strings, so the `String` hash is consistent with `==`.
    public func hash(into hasher: inout Hasher) { text.hash(into: &hasher) }
}
