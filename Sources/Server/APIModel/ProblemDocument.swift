public import ApusPrimitives
package import ApusService

/// The body of every API error response, in the `application/problem+json` format (RFC 9457).
public struct ProblemDocument: Hashable, Sendable, Decodable {
    /// A validation error for one part of the request.
    public struct Item: Hashable, Sendable, Decodable {
        /// A JSON pointer (RFC 6901) into the request body, or the name of the invalid parameter or header.
        public var pointer: String
        public var detail: String

        public init(pointer: String, detail: String) {
            self.pointer = pointer
            self.detail = detail
        }
    }

    /// A URL that identifies the kind of problem, relative to the server, such as `/docs#not-found`.
    public var type: String
    public var title: String
    /// The HTTP status code.
    public var status: Int
    public var detail: String
    /// The validation errors. Empty unless the input was invalid.
    public var errors: [Item]
    /// The ID of the task that the problem refers to, if any.
    public var id: TaskID?
    /// The byte offset of the syntax error in the request body. Nil unless the problem is malformed JSON.
    public var offset: Int?

    enum CodingKeys: String, CodingKey { case type, title, status, detail, errors, id, offset }

    public init(
        type: String, title: String, status: Int, detail: String, errors: [Item] = [], id: TaskID? = nil,
        offset: Int? = nil
    ) {
        self.type = type
        self.title = title
        self.status = status
        self.detail = detail
        self.errors = errors
        self.id = id
        self.offset = offset
    }

    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        type = try container.decodeIfPresent(String.self, forKey: .type) ?? "about:blank"
        title = try container.decodeIfPresent(String.self, forKey: .title) ?? ""
        status = try container.decode(Int.self, forKey: .status)
        detail = try container.decodeIfPresent(String.self, forKey: .detail) ?? ""
        errors = try container.decodeIfPresent([Item].self, forKey: .errors) ?? []
        id = try container.decodeIfPresent(TaskID.self, forKey: .id)
        offset = try container.decodeIfPresent(Int.self, forKey: .offset)
    }
}

extension ProblemDocument: JSONWritable {
    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.type, type)
            object.writeMember(.title, title)
            object.writeMember(.status, status)
            object.writeMember(.detail, detail)
            if !errors.isEmpty { object.writeMember(.errors, errors) }
            if let id { object.writeMember(.id, id) }
            if let offset { object.writeMember(.offset, offset) }
        }
    }
}

extension ProblemDocument.Item: JSONWritable {
    private enum CodingKeys: String, CodingKey { case pointer, detail }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.pointer, pointer)
            object.writeMember(.detail, detail)
        }
    }
}

extension Schemas {
    package static let problem = object(
        [
            "type": string, "title": string, "status": count, "detail": string,
            "errors": array(object(["pointer": string, "detail": string])), "id": uuid,
            "offset": described(count, "For malformed JSON, the byte offset of the syntax error."),
        ], optional: ["errors", "id", "offset"])
}
