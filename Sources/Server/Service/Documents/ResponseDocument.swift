public import ApusPrimitives
import Synchronization

/// A JSON object in a response. The type's `@Field` properties define how the object is written, how it is decoded, and
/// its OpenAPI schema:
///
///     @Field("journal_bytes", "The size of the journal.") public var journalBytes: UInt64
///
/// A plain property that is itself a document adds its members to this one.
///
/// Members are written in declaration order. Decoding ignores unknown members, and fails on a missing or null member
/// unless the property is optional. A field that is added after a release must therefore be optional, because the CLI
/// also decodes the responses of older nodes.
///
/// The fields are found by reflection, once per type, so a document needs no generated code. Each field is a separate
/// allocation, which is too slow for the per-task path. Task, lease and workflow documents have hand-written writers
/// instead, with their schemas in the same file.
public protocol ResponseDocument: FieldValue, Hashable {
    /// Creates a document without values, for decoding and for building the schema.
    init()
}

extension ResponseDocument {
    /// The schema that lists the document's fields.
    public static var objectSchema: JSONValue {
        let fields = Self().fields
        return Schemas.object(
            Dictionary(uniqueKeysWithValues: fields.map { ($0.name, $0.schema) }),
            optional: Set(fields.filter { $0.whenNil == .omitted }.map(\.name)))
    }

    /// The schema to use where this document is nested in another one. A document that is a named OpenAPI component
    /// overrides this property to return a `$ref`.
    public static var schema: JSONValue { objectSchema }

    public func write(to json: inout JSONWriter) {
        json.writeObject(keyedBy: MemberName.self) { object in
            for field in fields { field.write(into: &object) }
        }
    }

    public init(from decoder: any Decoder) throws {
        self.init()
        let container = try decoder.container(keyedBy: MemberName.self)
        for field in fields { try field.decode(from: container) }
    }

    /// Encodes the document for the CLI's own JSON output. Unlike `write(to:)`, this method omits all nil values.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: MemberName.self)
        for field in fields { try field.encode(into: &container) }
    }

    public static func == (a: Self, b: Self) -> Bool {
        JSONWriter.encodedBytes(of: a) == JSONWriter.encodedBytes(of: b)
    }

    public func hash(into hasher: inout Hasher) { hasher.combine(JSONWriter.encodedBytes(of: self)) }

    private var fields: [any AnyField] {
        guard let types = Self.fieldTypes else { return reflectedFields }
        return withUnsafeBytes(of: self) { bytes in
            types.indices.map { types[$0].load(from: bytes, fieldIndex: $0) }
        }
    }

    /// The fields according to `Mirror`, which takes several microseconds to look up the type of each one.
    private var reflectedFields: [any AnyField] {
        Mirror(reflecting: self).children.flatMap { child in
            (child.value as? any AnyField).map { [$0] } ?? (child.value as? any ResponseDocument)?.reflectedFields ?? []
        }
    }

    /// The types of the fields, if the document's memory consists of exactly its fields, in declaration order. Nil
    /// otherwise, for example if the document has other stored properties.
    private static var fieldTypes: [any AnyField.Type]? {
        if let cached = fieldTypesByDocument.withLock({ $0[ObjectIdentifier(Self.self)] }) { return cached }
        let document = Self()
        let fields = document.reflectedFields
        // Swift does not promise a layout, so compare the bytes. A field is one reference to its own storage.
        let isArrayOfFields = withUnsafeBytes(of: document) { bytes in
            bytes.elementsEqual(fields.map { UInt(bitPattern: $0.storageID) }.withUnsafeBytes { Array($0) })
        }
        let types: [any AnyField.Type]? = isArrayOfFields ? fields.map { type(of: $0) } : nil
        fieldTypesByDocument.withLock { $0[ObjectIdentifier(Self.self)] = .some(types) }
        return types
    }
}

/// The cache of `ResponseDocument.fieldTypes`. Bound: one entry per document type.
private let fieldTypesByDocument = Mutex<[ObjectIdentifier: [any AnyField.Type]?]>([:])

/// Declares one member of a `ResponseDocument`.
///
/// The document's initializers must assign every field that is not optional, which the compiler cannot check. Reading
/// an unassigned field traps. Encoding an unassigned field as JSON reports an invariant violation and, in production,
/// writes null, so that a wrong response cannot stop a node.
///
/// The initializer and the accessors are not inlined, because a copy for every field would slow the build.
@propertyWrapper public struct Field<Value: FieldValue>: Sendable {
    private var storage: FieldStorage<Value>

    /// Declares a JSON member.
    ///
    /// - Parameters:
    ///   - name: The member's name in JSON.
    ///   - description: The member's description in the OpenAPI document.
    ///   - whenNil: How a nil value is represented, if the property is optional.
    ///   - schema: A schema to use instead of the default schema of the property's type. It is made nullable if needed.
    ///   - write: A function that writes the value as JSON, instead of the value's own `write(to:)`.
    @inline(never) public init(
        _ name: String, _ description: String? = nil, whenNil: NilMeaning = .null,
        schema: @autoclosure @escaping @Sendable () -> JSONValue? = nil,
        write: (@Sendable (Value, inout JSONWriter) -> Void)? = nil
    ) {
        storage = FieldStorage(
            .init(name: name, description: description, whenNil: whenNil, schema: schema, write: write))
    }

    public var wrappedValue: Value {
        @inline(never) get {
            guard let value = storage.value else { preconditionFailure("field \(name) was not assigned") }
            return value
        }
        @inline(never) set {
            if !isKnownUniquelyReferenced(&storage) { storage = FieldStorage(storage.declaration) }
            storage.value = newValue
        }
    }
}

/// How an optional field's nil value appears in JSON and in the schema.
public enum NilMeaning: Sendable {
    /// The member is null, and its schema is nullable.
    case null
    /// The member is left out, and the schema does not require it.
    case omitted
    /// The schema requires the member, because this version of Apus always writes it. The value is nil only when
    /// decoding a response from a node that runs an older version.
    case olderNode
}

/// The copy-on-write storage of a `Field`.
///
/// `value` changes only while a single document refers to the storage. The compiler cannot verify that, so a mutex
/// protects the value.
private final class FieldStorage<Value: FieldValue>: Sendable {
    struct Declaration {
        let name: String
        let description: String?
        let whenNil: NilMeaning
        let schema: @Sendable () -> JSONValue?
        let write: (@Sendable (Value, inout JSONWriter) -> Void)?
    }

    let declaration: Declaration
    private let lockedValue = Mutex(Value.valueIfMissing)

    /// The field's value. Nil if the field is not optional and has not been assigned yet.
    var value: Value? {
        get { lockedValue.withLock { $0 } }
        set { lockedValue.withLock { $0 = newValue } }
    }

    init(_ declaration: Declaration) { self.declaration = declaration }
}

/// A `Field` of any value type.
private protocol AnyField: Sendable {
    /// Copies a field out of a document's memory, which must consist of fields only and have this type at the index.
    static func load(from document: UnsafeRawBufferPointer, fieldIndex: Int) -> Self
    var storageID: ObjectIdentifier { get }
    var name: String { get }
    var whenNil: NilMeaning { get }
    var schema: JSONValue { get }
    func write(into object: inout JSONObjectWriter<MemberName>)
    func encode(into container: inout KeyedEncodingContainer<MemberName>) throws
    /// Decodes the field's value directly into its storage, because reflection cannot assign to a property. Call this
    /// method only on a newly created document, so that no copy of the document shares the storage.
    func decode(from container: KeyedDecodingContainer<MemberName>) throws
}

extension Field: AnyField {
    fileprivate static func load(from document: UnsafeRawBufferPointer, fieldIndex: Int) -> Self {
        document.load(fromByteOffset: fieldIndex * MemoryLayout<Self>.stride, as: Self.self)
    }

    fileprivate var storageID: ObjectIdentifier { ObjectIdentifier(storage) }
    fileprivate var name: String { storage.declaration.name }
    fileprivate var whenNil: NilMeaning { storage.declaration.whenNil }

    fileprivate var schema: JSONValue {
        var schema = storage.declaration.schema() ?? Value.schema
        if Value.isOptional, whenNil == .null { schema = Schemas.nullable(schema) }
        guard let description = storage.declaration.description else { return schema }
        return Schemas.described(schema, description)
    }

    fileprivate func write(into object: inout JSONObjectWriter<MemberName>) {
        invariant(storage.value != nil, "field \(name) was not assigned")
        guard let value = storage.value else {
            return object.writeMember(MemberName(stringValue: name)) { $0.writeNull() }
        }
        if whenNil == .omitted, value.isNil { return }
        guard let write = storage.declaration.write else {
            return object.writeMember(MemberName(stringValue: name), value)
        }
        object.writeMember(MemberName(stringValue: name)) { write(value, &$0) }
    }

    fileprivate func encode(into container: inout KeyedEncodingContainer<MemberName>) throws {
        if !wrappedValue.isNil { try container.encode(wrappedValue, forKey: MemberName(stringValue: name)) }
    }

    fileprivate func decode(from container: KeyedDecodingContainer<MemberName>) throws {
        let key = MemberName(stringValue: name)
        if Value.isOptional, !container.contains(key) { return }
        storage.value = .some(try container.decode(Value.self, forKey: key))
    }
}

private struct MemberName: CodingKey {
    let stringValue: String
    var intValue: Int? { nil }

    init(stringValue: String) { self.stringValue = stringValue }
    init?(intValue: Int) { nil }
}
