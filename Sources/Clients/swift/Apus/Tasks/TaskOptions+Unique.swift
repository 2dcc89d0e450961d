extension TaskOptions {
    /// A deduplication key and the policy for merging submissions that share it.
    ///
    /// Keys are scoped to a queue and task type. `{{payload.NAME}}` in a key is replaced by that field of the payload.
    public struct Unique: Encodable, Hashable, Sendable {
        /// How long duplicates are merged into the existing task.
        public enum Until: Encodable, Hashable, Sendable {
            /// Duplicates are merged into the existing task until that task starts. A later submission creates a new
            /// task, which runs after the existing one.
            case start
            /// Duplicates are merged until the task finishes.
            case end
            /// Duplicates are merged for this many seconds after the task was submitted.
            case seconds(Double)

            /// Encodes the value as the HTTP API expects it.
            public func encode(to encoder: any Encoder) throws {
                var container = encoder.singleValueContainer()
                switch self {
                case .start: try container.encode("start")
                case .end: try container.encode("end")
                case .seconds(let seconds): try container.encode(seconds)
                }
            }
        }

        private var key: String
        private var onRepeat: String
        private var until: Until?
        private var atMost: Double?
        private var size: Int?
        private var align: Double?

        private enum CodingKeys: String, CodingKey {
            case key, until, size, align
            case onRepeat = "on_repeat"
            case atMost = "at_most"
        }

        /// Keeps the first submission and ignores duplicates.
        public static func keep(_ key: String, until: Until = .start) -> Unique {
            Unique(key: key, onRepeat: "keep", until: until)
        }

        /// Replaces the pending task's payload and delay with those of the latest submission, which debounces a burst.
        ///
        /// - Parameters:
        ///   - key: The deduplication key.
        ///   - atMost: The maximum number of seconds for which duplicates can postpone the task.
        public static func replace(_ key: String, atMost: Double? = nil) -> Unique {
            Unique(key: key, onRepeat: "replace", atMost: atMost)
        }

        /// Collects payloads into one task until the first submission's `delay` elapses. Register the handler for
        /// `Appended`.
        ///
        /// - Parameters:
        ///   - key: The deduplication key.
        ///   - size: The number of payloads at which the task starts early.
        ///   - align: A window length in seconds, used instead of a delay. Windows end at multiples of this length, so
        ///     60 starts the task on the next full minute.
        public static func append(_ key: String, size: Int? = nil, align: Double? = nil) -> Unique {
            Unique(key: key, onRepeat: "append", size: size, align: align)
        }
    }
}

/// The payloads collected by `TaskOptions.Unique.append`. All of their submissions share the handler's single result.
///
///     handlers.add(Appended<Index>.self) { documents, context in try await search.index(documents.elements) }
public struct Appended<Element: TaskParameters>: TaskParameters {
    /// The element's result type.
    public typealias Output = Element.Output
    /// The element's task type.
    public static var taskType: String { Element.taskType }
    /// The element's former task types.
    public static var formerTypes: [String] { Element.formerTypes }
    /// The element's date format.
    public static var hasTextDates: Bool { Element.hasTextDates }
    /// Applies the element's rule for final errors.
    public static func isFinal(_ error: any Error) -> Bool { Element.isFinal(error) }

    /// The payloads in the order of submission. A task submitted without `append` has exactly one element.
    public var elements: [Element]

    /// Decodes an array of payloads, or a single one.
    public init(from decoder: any Decoder) throws {
        do {
            elements = try [Element](from: decoder)
        } catch DecodingError.typeMismatch(_, let context) where context.codingPath.count <= decoder.codingPath.count {
            elements = [try Element(from: decoder)]
        }
    }

    /// Encodes the payloads as an array.
    public func encode(to encoder: any Encoder) throws { try elements.encode(to: encoder) }
}
