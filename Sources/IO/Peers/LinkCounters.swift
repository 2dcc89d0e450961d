/// Counts of link events since the transport started.
public struct LinkCounters: Hashable, Sendable {
    /// The number of inbound links that were established.
    public internal(set) var accepted = 0
    /// The number of handshakes that were rejected.
    public internal(set) var rejected = 0
    /// Connections that were closed because the other side broke the protocol.
    public internal(set) var violations = 0
    /// The number of connections that ended before the peer's handshake message arrived.
    public internal(set) var withoutHello = 0
    /// Connections that were closed because a connection limit was reached.
    public internal(set) var overCapacity = 0
    /// Responses that arrived after their request's deadline.
    public internal(set) var lateResponses = 0

    mutating func recordLinkEnd(_ end: LinkEnd, wasEstablished: Bool) {
        switch end {
        case .refused: rejected += 1
        case .violation: violations += 1
        case .noHello: withoutHello += 1
        case .overCapacity: overCapacity += 1
        case .lost where !wasEstablished: withoutHello += 1
        case .closed, .goodbye, .lost, .silent, .connectionRefused, .unreachable: break
        }
    }
}
