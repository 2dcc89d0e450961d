/// What is wrong with a request, or with its client, before any route has seen it. The connection is closed after the
/// answer.
public enum RequestFault: Error, Hashable, Sendable {
    /// Not HTTP/1.1; why, in words.
    case malformed(String)
    case headerTooLarge
    case targetTooLong
    case bodyTooLarge
    /// Too much is being received from others: there is no room for this body now. The connection stays.
    case bodyBudgetExhausted
    /// Clients do not read what they have asked for: there is no memory for this answer now. The connection stays.
    case responseBudgetExhausted
    case slowHead
    case slowBody
    case tooManyConnections
}
