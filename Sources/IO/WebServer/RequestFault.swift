/// An error that the server itself detects in a request or its client, independently of any route. Unless a case states
/// otherwise, the connection is closed after the response.
public enum RequestFault: Error, Hashable, Sendable {
    /// The request is not valid HTTP/1.1. The value is the reason.
    case malformed(String)
    case headerTooLarge
    case targetTooLong
    case bodyTooLarge
    /// Other request bodies are using all available memory. The connection stays open.
    case bodyBudgetExhausted
    /// Unread responses are using all available memory. The connection stays open.
    case responseBudgetExhausted
    case slowHead
    case slowBody
    case tooManyConnections
}
