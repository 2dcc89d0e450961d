// Shorthands for `readOptional` and `readArray`. Swift does not infer a closure's typed `throws`, so each call of those
// methods has to spell it out.

extension ByteReader {
    public mutating func readOptionalDuration() throws(WireError) -> Duration? {
        try readBool() ? try readDuration() : nil
    }

    public mutating func readOptionalInstant() throws(WireError) -> Instant? {
        try readBool() ? try readInstant() : nil
    }

    public mutating func readOptionalTimestamp() throws(WireError) -> Timestamp? {
        try readBool() ? try readTimestamp() : nil
    }

    public mutating func readOptionalTaskID() throws(WireError) -> TaskID? {
        try readBool() ? try readTaskID() : nil
    }

    public mutating func readOptionalNodeName() throws(WireError) -> NodeName? {
        try readBool() ? try readNodeName() : nil
    }

    public mutating func readOptionalVarint32(_ field: String) throws(WireError) -> UInt32? {
        try readBool() ? try readVarint32(field) : nil
    }

    public mutating func readOptionalBoundedVarint(upTo limit: UInt64, _ field: String) throws(WireError) -> UInt64? {
        try readBool() ? try readBoundedVarint(upTo: limit, field) : nil
    }

    public mutating func readOptionalString(upTo limit: Int, _ field: String) throws(WireError) -> String? {
        try readBool() ? try readString(upTo: limit, field) : nil
    }

    public mutating func readOptionalByteString(upTo limit: Int, _ field: String) throws(WireError) -> [UInt8]? {
        try readBool() ? try readByteString(upTo: limit, field) : nil
    }

    public mutating func readTaskIDs(upTo limit: Int, _ field: String) throws(WireError) -> [TaskID] {
        try readArray(upTo: limit, field) { reader throws(WireError) in try reader.readTaskID() }
    }

    public mutating func readNodeNames(upTo limit: Int, _ field: String) throws(WireError) -> [NodeName] {
        try readArray(upTo: limit, field) { reader throws(WireError) in try reader.readNodeName() }
    }

    /// Reads at most `limit` strings of at most `maxBytes` bytes each.
    public mutating func readStrings(
        upTo limit: Int, _ field: String, eachUpTo maxBytes: Int, _ elementField: String
    ) throws(WireError) -> [String] {
        try readArray(upTo: limit, field) { reader throws(WireError) in
            try reader.readString(upTo: maxBytes, elementField)
        }
    }
}
