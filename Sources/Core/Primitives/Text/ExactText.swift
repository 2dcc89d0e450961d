/// A text that a client chose as a name: equal only to one of the same bytes.
///
/// Two `String`s are equal if they look alike, however that is written: "\u{E9}" and "e\u{301}" are, and to a client they are
/// different keys.
public struct ExactText: Hashable, Comparable, Sendable {
    public let text: String

    public init(_ text: String) { self.text = text }

    public static func == (a: ExactText, b: ExactText) -> Bool { haveSameBytes(a.text, b.text) }
    public static func < (a: ExactText, b: ExactText) -> Bool { a.text.utf8.lexicographicallyPrecedes(b.text.utf8) }

    /// What does not even look alike is found out fast.
    public static func haveSameBytes(_ a: String, _ b: String) -> Bool {
        a.utf8.count == b.utf8.count && a == b && a.utf8.elementsEqual(b.utf8)
    }

    /// Texts of the same bytes look alike, so the hash of what they look like does.
    public func hash(into hasher: inout Hasher) { text.hash(into: &hasher) }
}
