import ApusPrimitives

/// Bounds of the API that are not settings.
enum APILimits {
    /// Errors told about one task; the rest are found by the next try.
    static let reportedErrors = 32
    /// The same about each task of a batch.
    static let reportedBatchErrors = 4
    /// Text of a client that an error message repeats.
    static let quotedBytes = 64
    /// `retry.base` and `retry.max`, in seconds (30 days).
    static let retryDelaySeconds = 2_592_000
}
