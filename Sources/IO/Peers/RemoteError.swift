public import ApusPrimitives

/// An error response from a peer, which explains why the peer cannot return the requested value.
public struct RemoteError: Hashable, Sendable {
    /// The error causes that callers need to distinguish.
    public enum Code: Sendable {
        /// The receiver does not consider the sender a cluster member, because one of the two nodes has an outdated
        /// membership view.
        case notMember
        case other
    }

    public var reason: String
    /// Whether the peer executed the request despite this error. If true, the peer only failed to send the regular
    /// response.
    public var wasExecuted: Bool

    public init(_ reason: String, wasExecuted: Bool) {
        self.reason = reason
        self.wasExecuted = wasExecuted
    }

    /// Creates the rejection of a request that only cluster members may send.
    public static func notMember(_ sender: NodeName, rejectedBy receiver: NodeName) -> RemoteError {
        RemoteError("\(sender) is not a cluster member (\(receiver) \(notMemberPhrase))", wasExecuted: false)
    }

    /// The response to a request whose outcome the receiver does not know. It spares the caller the wait for a timeout.
    public static let unconfirmed = RemoteError("the outcome of the request is unknown", wasExecuted: true)

    /// The cause of the error. It is derived from `reason`, because the wire format has no field for it.
    public var code: Code { reason.contains(Self.notMemberPhrase) ? .notMember : .other }

    /// The text that identifies a `notMember` error. Never reword it: nodes of every release match this text to
    /// distinguish an outdated membership view from a replica that cannot decode their log entries.
    private static let notMemberPhrase = "answers this to members of its cluster only"

    /// The frame tag of an error response. No regular message type uses this tag.
    private static let tag: UInt16 = 0
    /// The first bytes of the body. The previous release recognizes an error response by them.
    private static let marker = [UInt8](repeating: 0xFF, count: 32)

    public var frame: Frame {
        Frame(Self.tag, Self.marker + [wasExecuted ? 1 : 0] + reason.utf8.prefix(1000))
    }

    /// Decodes an error response, or returns nil if the frame is a regular response.
    public init?(_ frame: Frame) {
        guard frame.tag == Self.tag, frame.body.count > Self.marker.count, frame.body.starts(with: Self.marker) else {
            return nil
        }
        wasExecuted = frame.body[Self.marker.count] != 0
        reason = String(decoding: frame.body.dropFirst(Self.marker.count + 1), as: UTF8.self)
    }
}
