public import Foundation

/// Encrypts or compresses payloads, results, checkpoints and steps, so that nodes, disks and Redis never see them.
///
/// An encoded value is stored as `{"apus:encoded": BASE64}`, as in the Python library. Give the same codec to
/// `Client.codec`, `Worker.codec` and `NodeOptions.codec`.
///
///     let codec = try PayloadCodec(
///         encode: { try ChaChaPoly.seal($0, using: key).combined },
///         decode: { try ChaChaPoly.open(.init(combined: $0), using: key) })
public struct PayloadCodec: Sendable {
    /// A function from bytes to bytes.
    public typealias Transform = @Sendable (Data) throws -> Data

    private static let encodedMember = "apus:encoded"
    /// The types that nodes run themselves, so that nodes must be able to read their payloads.
    private static let builtInTypes: Set = [
        "data", "echo", "email", "exec", "fail", "for_each", "gather", "http", "image", "noop", "process", "send_email",
        "sleep",
    ]
    /// The members of schedules, workflows and steps that contain tasks.
    private static let membersWithTasks: Set = [
        "task", "tasks", "chain", "gather", "compensate", "on_success", "on_failure", "always",
    ]

    private let types: [String]
    private let encode: Transform
    private let decode: Transform

    /// Creates a codec, and checks that `decode` reverses `encode`.
    ///
    /// - Parameters:
    ///   - types: The task types to encode, as names or patterns such as `pay.*`. The type `apus.wait` stands for the
    ///     values of signals and approvals. Built-in types are never encoded, and decoding applies to all types.
    ///   - encode: Converts JSON text to any bytes.
    ///   - decode: Converts those bytes back.
    /// - Throws: `Undecodable` if the functions do not match, or the error of either function.
    public init(types: [String] = ["*"], encode: @escaping Transform, decode: @escaping Transform) throws {
        let sample = Data(#"{"apus":"sample"}"#.utf8)
        guard try decode(encode(sample)) == sample else {
            throw Undecodable(description: "the codec's decode function must reverse its encode function")
        }
        (self.types, self.encode, self.decode) = (types, encode, decode)
    }

    private func covers(_ type: String) -> Bool {
        let isInternal = type.hasPrefix("apus.") && type != Approval<NoOutput>.taskType
        guard !isInternal, !Self.builtInTypes.contains(type) else { return false }
        return types.contains { $0 == type || fnmatch($0, type, FNM_NOESCAPE) == 0 }
    }

    // MARK: Encoding

    /// Encodes a payload, result or checkpoint that belongs to a task of this type.
    func encoded(_ value: RawJSON, forType type: String) throws -> RawJSON {
        if type == NestedWorkflow.taskType { return try encodingTasks(in: value) }
        guard value != .null, covers(type) else { return value }
        return RawJSON(
            unchecked: Data(#"{"\#(Self.encodedMember)":""#.utf8) + (try encode(value.data)).base64EncodedData()
                + Data(#""}"#.utf8))
    }

    /// Encodes all payloads in a submission, a workflow, a schedule or an array of those.
    func encodingTasks(in body: RawJSON) throws -> RawJSON {
        guard let members = body.members else { return try body.mapChildren { try encodingTasks(in: $1) } }
        // Nodes accept several names for the type and the payload.
        let type = (members["task_type"] ?? members["type"] ?? members["name"])?.string ?? ""
        for field in ["unique", "ordering_key", "fairness_key"] {
            guard let value = members[field], let key = (value["key"] ?? value).string,
                key.contains("{{"), key.contains("payload"), covers(type)
            else { continue }
            throw Refused(
                status: 0,
                detail: "\(field): nodes cannot expand \"\(key)\", because the payload is encoded; pass a literal key")
        }
        return try body.mapChildren { name, value in
            if name == "payload" || name == "data" { return try encoded(value, forType: type) }
            return Self.membersWithTasks.contains(name ?? "") ? try encodingTasks(in: value) : value
        }
    }

    /// Encodes the values in the body of a request to any route. Nodes fill in the payloads of subscriptions.
    func encodingValues(in body: RawJSON, sentTo target: String) throws -> RawJSON {
        let (path, waitType) = (target.prefix { $0 != "?" }, Approval<NoOutput>.taskType)
        if path.hasPrefix("/api/signals/") { return try encoded(body, forType: waitType) }
        guard ["/api/tasks", "/api/workflows", "/api/schedules"].contains(where: path.hasPrefix) else { return body }
        if path.hasSuffix("/complete") {
            return try body.mapChildren { $0 == "result" ? try encoded($1, forType: waitType) : $1 }
        }
        if path.hasSuffix("/retry"), body.members?.isEmpty == false {
            throw Refused(
                status: 0,
                detail: "the codec needs the task's type to encode a new payload; use retry(with:) instead of call")
        }
        return try encodingTasks(in: body)
    }

    // MARK: Decoding

    /// Decodes the encoded values at any depth, such as appended payloads and the results of a nested workflow.
    ///
    /// - Parameter subject: Names the value in errors, as in `payload`.
    static func decoded(_ value: RawJSON, with codec: PayloadCodec?, subject: String) throws -> RawJSON {
        guard value.data.range(of: Data(encodedMember.utf8)) != nil else { return value }
        if let codec { return try codec.decoded(value, subject: subject) }
        guard ((value.elements ?? []) + [value]).contains(where: { base64(in: $0) != nil }) else { return value }
        throw Undecodable(description: "the \(subject) is encoded, and no codec is set: see PayloadCodec")
    }

    private func decoded(_ value: RawJSON, subject: String) throws -> RawJSON {
        guard let text = Self.base64(in: value) else {
            return try value.mapChildren { try decoded($1, subject: subject) }
        }
        do {
            guard let bytes = text.string.flatMap({ Data(base64Encoded: $0) }) else {
                throw CocoaError(.coderInvalidValue)
            }
            // The decoded value is user data, so it is not searched for further encoded values.
            return try RawJSON(validating: decode(bytes))
        } catch {
            // Only the error's type is reported, because its message might quote a secret.
            throw Undecodable(
                description:
                    "the \(subject) cannot be decoded (\(type(of: error))); it was encoded with a different codec or key"
            )
        }
    }

    private static func base64(in value: RawJSON) -> RawJSON? {
        value.members.flatMap { $0.count == 1 ? $0[encodedMember] : nil }
    }
}

/// An error that reports that a value was encoded with a `PayloadCodec` or key that this program does not have.
public struct Undecodable: Error, Sendable, CustomStringConvertible {
    /// Names the value, and quotes none of it.
    public let description: String
}

/// Applies the client's codec, if it has one.
extension Client {
    func encoded(_ value: Data, forType type: String) throws -> RawJSON {
        try codec?.encoded(RawJSON(unchecked: value), forType: type) ?? RawJSON(unchecked: value)
    }

    func encodingTasks(in body: Data) throws -> Data {
        try codec?.encodingTasks(in: RawJSON(unchecked: body)).data ?? body
    }

    func decoded(_ value: RawJSON, subject: String) throws -> RawJSON {
        try PayloadCodec.decoded(value, with: codec, subject: subject)
    }
}
