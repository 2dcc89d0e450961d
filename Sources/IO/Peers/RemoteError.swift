/// What a node answers instead of what it was asked for: why it cannot.
///
/// Nodes of Apus 1.1 do not know it. For them it is an answer that makes no sense, whatever they have asked: none of their readers
/// takes a body that begins with so many bytes 0xFF.
public struct RemoteError: Hashable, Sendable {
    public var reason: String
    /// The request was carried out: only its answer is missing.
    public var wasExecuted: Bool

    public init(_ reason: String, wasExecuted: Bool) {
        self.reason = reason
        self.wasExecuted = wasExecuted
    }

    /// No message has this tag.
    private static let tag: UInt16 = 0
    private static let marker = [UInt8](repeating: 0xFF, count: 32)

    public var frame: Frame {
        Frame(Self.tag, Self.marker + [wasExecuted ? 1 : 0] + reason.utf8.prefix(1000))
    }

    /// Nil: the answer is another one.
    public init?(_ frame: Frame) {
        guard frame.tag == Self.tag, frame.body.count > Self.marker.count, frame.body.starts(with: Self.marker) else {
            return nil
        }
        wasExecuted = frame.body[Self.marker.count] != 0
        reason = String(decoding: frame.body.dropFirst(Self.marker.count + 1), as: UTF8.self)
    }
}
