/// A pattern that selects the topics of a subscription. A pattern consists of dot-separated words, where `*` matches
/// one word and `#` matches zero or more words. For example, `orders.*.paid` matches `orders.eu.paid`, and `orders.#`
/// matches `orders` and all topics below it.
///
/// The syntax follows AMQP 0-9-1, section 3.1.3.3 (topic exchanges).
public struct TopicPattern: Hashable, Sendable {
    public let text: String

    /// Returns nil if `text` is longer than `Limits.topicBytes` or has an invalid word. A valid word is `*`, `#`, or
    /// consists of letters, digits, `_` and `-`.
    public init?(_ text: String) {
        guard Self.validatedWords(text, allowing: ["*", "#"]) != nil else { return nil }
        self.text = text
    }

    /// Returns whether `text` is a topic that messages can be published to, that is, a pattern without wildcards.
    public static func isValidTopic(_ text: String) -> Bool { validatedWords(text, allowing: []) != nil }

    private static func validatedWords(_ text: String, allowing wildcards: Set<Substring>) -> [Substring]? {
        guard text.utf8.count <= Limits.topicBytes else { return nil }
        let words = text.split(separator: ".", omittingEmptySubsequences: false)
        let areValid = words.allSatisfy { word in
            wildcards.contains(word)
                || !word.isEmpty
                    && word.utf8.allSatisfy { byte in
                        switch byte {
                        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
                            UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "_"), UInt8(ascii: "-"):
                            true
                        default: false
                        }
                    }
        }
        return areValid ? words : nil
    }

    public func matches(topic: String) -> Bool {
        let words = topic.split(separator: ".", omittingEmptySubsequences: false)
        // `matched[n]` is true if the pattern so far matches the first n words. The cost is O(pattern words * topic
        // words).
        var matched = [true] + Array(repeating: false, count: words.count)
        for part in text.split(separator: ".", omittingEmptySubsequences: false) {
            var next = Array(repeating: false, count: words.count + 1)
            if part == "#" { next[0] = matched[0] }
            for count in words.indices {
                next[count + 1] =
                    part == "#"
                    ? matched[count + 1] || next[count]
                    : matched[count] && (part == "*" || part == words[count])
            }
            matched = next
        }
        return matched[words.count]
    }
}

extension Limits {
    /// The maximum length of a topic or a topic pattern.
    public static let topicBytes = 255
}
