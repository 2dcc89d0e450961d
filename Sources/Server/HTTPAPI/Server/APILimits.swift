/// The fixed limits of the HTTP API.
enum APILimits {
    /// The maximum number of validation errors reported for one task. Further errors are reported once the client has
    /// fixed these and resubmits.
    static let reportedErrors = 32
    /// The maximum number of validation errors reported for each task of a batch.
    static let reportedBatchErrors = 4
    /// The maximum number of bytes of client input that an error message quotes.
    static let quotedBytes = 64
    /// The maximum value of `retry.base` and `retry.max`, in seconds (30 days).
    static let retryDelaySeconds = 2_592_000
}
