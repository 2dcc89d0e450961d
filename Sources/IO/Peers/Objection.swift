/// What a node answers instead of what it was asked for: why it cannot.
///
/// Nodes of Apus 1.1 do not know it. For them it is an answer that makes no sense, whatever they have asked: none of their readers
/// takes a body that begins with so many bytes 0xFF.
public struct Objection: Hashable, Sendable {
    public var reason: String
    /// The request was carried out: only its answer is missing.
    public var isCarriedOut: Bool

    public init(_ reason: String, isCarriedOut: Bool) {
        self.reason = reason
        self.isCarriedOut = isCarriedOut
    }

    /// No message has this tag.
    private static let tag: UInt16 = 0
    private static let mark = [UInt8](repeating: 0xFF, count: 32)

    public var frame: Frame {
        Frame(Self.tag, Self.mark + [isCarriedOut ? 1 : 0] + reason.utf8.prefix(1000))
    }

    /// Nil: the answer is another one.
    public init?(_ frame: Frame) {
        guard frame.tag == Self.tag, frame.body.count > Self.mark.count, frame.body.starts(with: Self.mark) else {
            return nil
        }
        isCarriedOut = frame.body[Self.mark.count] != 0
        reason = String(decoding: frame.body.dropFirst(Self.mark.count + 1), as: UTF8.self)
    }
}
