// Shorthands for `readOptional` and `readArray`. Swift does not infer a closure's typed `throws`, so every direct call
// of those two methods would have to write out the closure's error type.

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

    public mutating func readOptionalVarint32(_ fieldName: String) throws(WireError) -> UInt32? {
        try readBool() ? try readVarint32(fieldName) : nil
    }

    public mutating func readOptionalBoundedVarint(upTo limit: UInt64, _ fieldName: String) throws(WireError) -> UInt64?
    {
        try readBool() ? try readBoundedVarint(upTo: limit, fieldName) : nil
    }

    public mutating func readOptionalString(upTo limit: Int, _ fieldName: String) throws(WireError) -> String? {
        try readBool() ? try readString(upTo: limit, fieldName) : nil
    }

    public mutating func readOptionalByteString(upTo limit: Int, _ fieldName: String) throws(WireError) -> [UInt8]? {
        try readBool() ? try readByteString(upTo: limit, fieldName) : nil
    }

    public mutating func readTaskIDs(upTo limit: Int, _ fieldName: String) throws(WireError) -> [TaskID] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readTaskID() }
    }

    public mutating func readNodeNames(upTo limit: Int, _ fieldName: String) throws(WireError) -> [NodeName] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readNodeName() }
    }

    /// Reads at most `limit` strings of at most `maxBytes` bytes each.
    public mutating func readStrings(
        upTo limit: Int, _ fieldName: String, eachUpTo maxBytes: Int, _ elementFieldName: String
    ) throws(WireError) -> [String] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in
            try reader.readString(upTo: maxBytes, elementFieldName)
        }
    }
}
