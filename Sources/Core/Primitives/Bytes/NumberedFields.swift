// Numbered fields let an encoded value gain fields without a new format version.
//
// A value starts with its fixed fields. The numbered fields follow in ascending order, each with its length, and a zero
// byte ends them. A missing field decodes as the default that the decoder specifies. That default is part of the
// format, and stays the same even if the default for new tasks changes. Field numbers are never reused.
//
//     varint: number * 2, + 1 if the field is essential · varint: length · bytes
//
// A decoder handles an unknown field as follows:
// - If the field is essential, decoding fails, because ignoring the field would cause incorrect behavior.
// - A field of a `TaskSpec` is preserved and encoded again, because a task may pass through nodes of an earlier
//   release.
// - Any other field is skipped.

extension ByteWriter {
    /// Writes a numbered, length-prefixed field.
    ///
    /// - Parameter fieldNumber: The field number, which must be at least 1 and greater than the previous field's
    ///   number.
    @inlinable public mutating func writeField(
        _ fieldNumber: UInt64, isEssential: Bool = false, _ writeValue: (inout ByteWriter) -> Void
    ) {
        writeVarint(fieldNumber << 1 | (isEssential ? 1 : 0))
        let offset = buffer.count
        writeUInt8(0)
        writeValue(&self)
        fillInLengthPrefix(atOffset: offset)
    }

    /// Writes a numbered field, or omits the field if `value` is nil.
    @inlinable public mutating func writeField<Value>(
        _ fieldNumber: UInt64, _ value: Value?, _ writeValue: (inout ByteWriter, Value) -> Void
    ) {
        if let value { writeField(fieldNumber) { writeValue(&$0, value) } }
    }

    /// Writes a numbered field, or omits the field if `value` equals `defaultValue`. The default is part of the format,
    /// so it must never change.
    @inlinable public mutating func writeField<Value: Equatable>(
        _ fieldNumber: UInt64, _ value: Value, unlessEqualTo defaultValue: Value,
        _ writeValue: (inout ByteWriter, Value) -> Void
    ) {
        if value != defaultValue { writeField(fieldNumber) { writeValue(&$0, value) } }
    }

    @inlinable public mutating func writeEndOfFields() { writeUInt8(0) }
}

extension ByteReader {
    /// Reads a value's numbered fields up to their terminator, or up to the end of the input if `untilEndOfInput` is
    /// true.
    ///
    /// - Parameter readKnownField: Reads the field with the given number, or returns false if the number is unknown.
    /// - Returns: The encoded unknown fields if `keepingUnknownFields` is true, or an empty array otherwise.
    @discardableResult
    @inlinable public mutating func readFields(
        untilEndOfInput: Bool = false, keepingUnknownFields: Bool = false,
        _ readKnownField: (inout ByteReader, UInt64) throws(WireError) -> Bool
    ) throws(WireError) -> [UInt8] {
        // Format 1 has no numbered fields.
        guard format > Format.first else { return [] }
        var kept: [UInt8] = []
        var last: UInt64 = 0
        while !(untilEndOfInput && remaining == 0) {
            let start = position
            let key = try readVarint()
            if key == 0 {
                guard !untilEndOfInput else { throw .trailingBytes(remaining + 1) }
                break
            }
            guard key >> 1 > last else { throw .invalid("order of fields") }
            last = key >> 1
            let end = try readFieldLength()
            if try readKnownField(&self, last) {
                try finishField(endingAt: end)
                continue
            }
            guard key & 1 == 0 else { throw .unknownField(last) }
            position = end
            if keepingUnknownFields {
                kept += bytes[start..<end]
                guard kept.count <= Limits.keptFieldBytes else { throw .tooLarge("unknown fields") }
            }
        }
        return kept
    }

    /// Advances to the content of a numbered field at the end of a message, and skips the unknown fields before it.
    ///
    /// - Parameter last: The number of the last field that was read or skipped.
    /// - Returns: The offset at which the field ends, or nil if the field is absent.
    mutating func seekField(_ number: UInt64, after last: inout UInt64) throws(WireError) -> Int? {
        while remaining > 0 {
            let start = position
            let key = try readVarint()
            guard key != 0 else { throw .trailingBytes(remaining + 1) }
            guard key >> 1 > last else { throw .invalid("order of fields") }
            guard key >> 1 <= number else {
                position = start
                return nil
            }
            last = key >> 1
            let end = try readFieldLength()
            if last == number { return end }
            guard key & 1 == 0 else { throw .unknownField(last) }
            position = end
        }
        return nil
    }

    /// Reads a field's length prefix, and returns the offset at which the field ends.
    @inlinable mutating func readFieldLength() throws(WireError) -> Int {
        let head = position
        let length = try readCount(upTo: Limits.fieldBytes, "field")
        let end = position + length
        recordBoundedRegion(
            .length, fieldName: "field", limit: Limits.fieldBytes, headOffset: head, bodyRange: position..<end)
        return end
    }

    /// Checks that the decoder has not read past the end of a field. It may have read less, because a later release may
    /// have appended nested fields to the value.
    @inlinable mutating func finishField(endingAt end: Int) throws(WireError) {
        guard position <= end else { throw .invalid("length of a field") }
        if position < end { try skipFields(upToOffset: end) }
    }

    /// Skips all numbered fields of a value. Used for types that have no numbered fields in this release, but may get
    /// some in a later release.
    public mutating func skipFields() throws(WireError) { try readFields { _, _ in false } }

    /// Skips the numbered fields at the end of a message or record, and throws if any other input remains.
    public mutating func skipFieldsAndRequireEnd() throws(WireError) {
        if format > Format.first { try readFields(untilEndOfInput: true) { _, _ in false } }
        guard remaining == 0 else { throw .trailingBytes(remaining) }
    }

    @usableFromInline mutating func skipFields(upToOffset end: Int) throws(WireError) {
        var rest = ByteReader(bytes[position..<end], now: now)
        try rest.skipFieldsAndRequireEnd()
        position = end
    }
}

extension Limits {
    /// The maximum size of one numbered field in bytes. The limit is large, because a field may hold a task's payload
    /// or a whole workflow plan.
    public static let fieldBytes = frameBytes
    /// The maximum size of the unknown fields that are preserved for one task.
    public static let keptFieldBytes = 64 << 10
}
