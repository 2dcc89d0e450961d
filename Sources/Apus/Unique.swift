extension TaskOptions {
    /// One task for many requests. A key is one among those of its queue and type; `{{payload.NAME}}` in it stands for that value.
    public struct Unique: Encodable, Hashable, Sendable {
        /// How long a key counts.
        public enum Until: Encodable, Hashable, Sendable {
            /// Until the task begins. The next one waits behind it.
            case start
            case end
            /// From its submission.
            case seconds(Double)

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

        /// The first request stays as it is.
        public static func keep(_ key: String, until: Until = .start) -> Unique {
            Unique(key: key, onRepeat: "keep", until: until)
        }

        /// The latest parameters and `delay` count, so a burst runs once.
        ///
        /// - Parameter atMost: seconds after which nothing puts the task off any more.
        public static func replace(_ key: String, atMost: Double? = nil) -> Unique {
            Unique(key: key, onRepeat: "replace", atMost: atMost)
        }

        /// The parameters gather until the `delay` of the first is over. The handler is one of `Appended`.
        ///
        /// - Parameters:
        ///   - size: with so many it starts.
        ///   - align: instead of a delay: seconds of windows that end at multiples of them, as full minutes do.
        public static func append(_ key: String, size: Int? = nil, align: Double? = nil) -> Unique {
            Unique(key: key, onRepeat: "append", size: size, align: align)
        }
    }
}

/// What a handler gets of tasks that were submitted with `TaskOptions.Unique.append`. All of them have its one result.
///
///     handlers.add(Appended<Index>.self) { documents, context in try await search.index(documents.elements) }
public struct Appended<Element: TaskParameters>: TaskParameters {
    public typealias Output = Element.Output
    public static var taskType: String { Element.taskType }
    public static var formerTypes: [String] { Element.formerTypes }
    public static var hasTextDates: Bool { Element.hasTextDates }
    public static func isFinal(_ error: any Error) -> Bool { Element.isFinal(error) }

    /// In the order of their submission. A task that was submitted by itself is the only one.
    public var elements: [Element]

    public init(from decoder: any Decoder) throws {
        do {
            elements = try [Element](from: decoder)
        } catch DecodingError.typeMismatch(_, let context) where context.codingPath.count <= decoder.codingPath.count {
            elements = [try Element(from: decoder)]
        }
    }

    public func encode(to encoder: any Encoder) throws { try elements.encode(to: encoder) }
}
