public import ApusPrimitives

/// A value that is stored in history or archive files, or sent between nodes in requests about those files.
///
/// These encodings have no numbered fields. A later release extends a value by appending fields to the value or to one
/// of its sections, and earlier releases ignore them.
public protocol Packable: Sendable {
    func pack(into writer: inout ByteWriter)
    init(from reader: inout ByteReader) throws(WireError)
}

extension Packable {
    public var packed: [UInt8] {
        var writer = ByteWriter()
        pack(into: &writer)
        return writer.bytes
    }

    /// Decodes a value. Ignores trailing bytes, because a later release may add fields there.
    public init(packed bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        try self.init(from: &reader)
    }
}

extension ByteWriter {
    mutating func writeSize(_ value: Int) { writeVarint(UInt64(clamping: value)) }

    /// Writes a string, truncated to `Limits.packedTextBytes`.
    mutating func writePackedText(_ value: String) {
        var text = value.truncatedPrefix(maxBytes: Limits.packedTextBytes)
        text.withUTF8 { writeByteString($0) }
    }

    /// Writes an array, and wraps each element in a length-prefixed section. The length lets a reader skip fields that
    /// a later release appends to an element.
    mutating func writeArrayOfSections<Element>(
        _ values: [Element], writeElement write: (inout ByteWriter, Element) -> Void
    ) {
        writeArray(values) { writer, value in writer.writeSection { write(&$0, value) } }
    }
}

extension ByteReader {
    mutating func readSize(upTo limit: Int = 1 << 40) throws(WireError) -> Int {
        Int(try readBoundedVarint(upTo: UInt64(limit), "size"))
    }

    mutating func readPackedText() throws(WireError) -> String { try readString(upTo: Limits.packedTextBytes, "text") }

    mutating func readOptionalPackedText() throws(WireError) -> String? { try readBool() ? try readPackedText() : nil }

    /// Consumes a string without decoding it, and returns the indices of its bytes in the input.
    mutating func skipPackedText() throws(WireError) -> Range<Int> {
        try skip(byteCount: try readCount(upTo: Limits.packedTextBytes, "text"))
    }

    mutating func readOptionalPacked<Value: Packable>(_: Value.Type) throws(WireError) -> Value? {
        try readOptional(Value.init(from:))
    }

    mutating func readPackedArray<Element: Packable>(of _: Element.Type) throws(WireError) -> [Element] {
        try readArray(upTo: .max, "list", Element.init(from:))
    }

    /// Reads an array whose elements are each wrapped in a length-prefixed section. Any bytes of a section that `read`
    /// does not consume are skipped, because a later release may add fields there.
    mutating func readArrayOfSections<Element>(
        upTo limit: Int, fieldName field: String, readElement read: (inout ByteReader) throws(WireError) -> Element
    ) throws(WireError) -> [Element] {
        try readArray(upTo: limit, field) { reader throws(WireError) in
            var section = try reader.readSection()
            return try read(&section)
        }
    }
}

extension Limits {
    /// The maximum length of a string in history and archive data, in bytes. A task's names, keys and values all fit
    /// within this limit.
    public static let packedTextBytes = 1024
}
