/// The outcome of an attempt, as a worker reports it. An embedded node and a test cluster decode it from the JSON that
/// `HandlerOutcome` writes.
package struct OutcomeBody: Decodable {
    package struct Failure: Codable, Sendable {
        package var type: String
        package var message: String
        package var retryable: Bool
        package var retryAfter: Double?
        package var logs: RawJSON?

        package init(type: String, message: String, retryable: Bool, retryAfter: Double? = nil, logs: RawJSON? = nil) {
            self.type = type
            self.message = message
            self.retryable = retryable
            self.retryAfter = retryAfter
            self.logs = logs
        }

        private enum CodingKeys: String, CodingKey {
            case type, message, retryable, logs
            case retryAfter = "retry_after"
        }
    }

    package var lease: String
    package var result: RawJSON?
    package var error: Failure?
    package var release: Bool?
    package var wait: SuspensionBody?
}
