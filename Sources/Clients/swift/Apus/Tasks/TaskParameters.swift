/// Defines a task type: its name, its payload and its result. The payload and the result are encoded as JSON.
///
///     struct Resize: TaskParameters {
///         static let taskType = "resize"
///         static let options = TaskOptions(timeout: 60, retry: .exponential(base: 2, max: 600))
///         typealias Output = Size
///         var path: String
///     }
public protocol TaskParameters: Codable, Sendable {
    /// The type of the task's result.
    associatedtype Output: Codable & Sendable = NoOutput
    /// The name of the task type in the cluster, independent of the Swift type's name.
    static var taskType: String { get }
    /// Previous names of the task type. The handler also runs tasks that were submitted under these names.
    static var formerTypes: [String] { get }
    /// Default options for tasks of this type. Options passed to `submit` override them.
    static var options: TaskOptions { get }
    /// Returns whether an error from the handler or middleware should fail the task without further retries.
    static func isFinal(_ error: any Error) -> Bool
    /// Whether `Date` values are encoded as RFC 3339 strings, as workers in other languages expect.
    ///
    /// Swift workers need version 1.2 or later to decode them.
    static var hasTextDates: Bool { get }
}

extension TaskParameters {
    /// By default, a type has no former names.
    public static var formerTypes: [String] { [] }
    /// By default, a type sets no options.
    public static var options: TaskOptions { TaskOptions() }
    /// By default, every error is retried.
    public static func isFinal(_ error: any Error) -> Bool { false }
    /// By default, dates are encoded as numbers.
    public static var hasTextDates: Bool { false }
}

/// The result of a task that returns nothing, encoded as JSON `null`.
public struct NoOutput: Codable, Hashable, Sendable {
    /// Creates the only value.
    public init() {}
    /// Accepts any value.
    public init(from decoder: any Decoder) throws {}
    /// Encodes `null`.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encodeNil()
    }
}
