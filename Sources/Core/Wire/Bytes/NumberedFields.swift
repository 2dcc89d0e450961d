import ApusPrimitives

// Numbered fields: how values grow without a new format.
//
// A value begins with what it always has. Its other fields follow in ascending order of their numbers, each with its
// length; a zero ends them. What is missing reads as the default that stands beside the reader: it is part of the format,
// and stays though the default for new tasks may change. A number is never given to another field.
//
//     varint: number x 2, + 1 if the field is essential · varint: length · bytes
//
// What a reader does with a field that it does not know:
// - It refuses the value if the field is essential: who does not know it would do something wrong.
// - It keeps those of a `TaskSpec`, and writes them again: a task may pass through nodes of an earlier version.
// - It skips any other.

extension ByteWriter {
    /// - Parameter number: 1 or more, greater than that of the field before.
    mutating func writeField(_ number: UInt64, isEssential: Bool = false, _ write: (inout ByteWriter) -> Void) {
        writeVarint(number << 1 | (isEssential ? 1 : 0))
        let offset = bytes.count
        writeUInt8(0)
        write(&self)
        patchLengthPrefix(at: offset)
    }

    /// Leaves the field out if there is no value.
    mutating func writeField<Value>(_ number: UInt64, _ value: Value?, _ write: (inout ByteWriter, Value) -> Void) {
        if let value { writeField(number) { write(&$0, value) } }
    }

    /// Leaves the field out if it has its default, which never changes.
    mutating func writeField<Value: Equatable>(
        _ number: UInt64, _ value: Value, unless defaultValue: Value, _ write: (inout ByteWriter, Value) -> Void
    ) {
        if value != defaultValue { writeField(number) { write(&$0, value) } }
    }

    mutating func endFields() { writeUInt8(0) }
}

extension ByteReader {
    /// Reads the fields of a value up to their end, or to that of the input if it is the last value there.
    ///
    /// - Parameter read: reads the field of that number; false if it does not know it.
    /// - Returns: the unknown ones as they were written, if they are to be kept.
    @discardableResult
    mutating func readFields(
        isLast: Bool = false, keeping: Bool = false,
        _ read: (inout ByteReader, UInt64) throws(WireError) -> Bool
    ) throws(WireError) -> [UInt8] {
        // Before there were numbers there was nothing here.
        guard format > Format.first else { return [] }
        var kept: [UInt8] = []
        var last: UInt64 = 0
        while !(isLast && remaining == 0) {
            let start = position
            let key = try readVarint()
            if key == 0 {
                guard !isLast else { throw .trailingBytes(remaining + 1) }
                break
            }
            guard key >> 1 > last else { throw .invalid("order of fields") }
            last = key >> 1
            let head = position
            let length = try readCount(upTo: Limits.fieldBytes, "field")
            let end = position + length
            recordBoundedRegion(.length, "field", Limits.fieldBytes, from: head, position..<end)
            if try read(&self, last) {
                // A value may have grown at its end, by fields of its own.
                guard position <= end else { throw .invalid("length of a field") }
                if position < end { try skipFields(upTo: end) }
                continue
            }
            guard key & 1 == 0 else { throw .unknownField(last) }
            position = end
            if keeping {
                kept += slice(start..<end)
                guard kept.count <= Limits.keptFieldBytes else { throw .tooLarge("unknown fields") }
            }
        }
        return kept
    }

    /// Of a value that has no fields in this version.
    mutating func skipFields() throws(WireError) { try readFields { _, _ in false } }

    /// The fields after the last value of a message or of a record, and its end.
    public mutating func finish() throws(WireError) {
        if format > Format.first { try readFields(isLast: true) { _, _ in false } }
        guard remaining == 0 else { throw .trailingBytes(remaining) }
    }

    private mutating func skipFields(upTo end: Int) throws(WireError) {
        var rest = ByteReader(slice(position..<end), now: now)
        try rest.finish()
        position = end
    }
}

extension Limits {
    /// One field: a payload, or a workflow's plan with those of its callbacks.
    static let fieldBytes = frameBytes
    /// Fields of a task that this version does not know.
    static let keptFieldBytes = 64 << 10
}
