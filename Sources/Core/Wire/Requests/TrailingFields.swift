public import ApusPrimitives

// Encodes an optional value at the end of a message, such as the queues that follow a node's task types. The value is a
// numbered field, so that earlier releases skip it.
extension ByteWriter {
    public mutating func writeTrailingNames(_ names: [String]) {
        writeField(1, names, unlessEqualTo: []) { $0.writeArray($1) { $0.writeString($1) } }
    }

    public mutating func writeTrailingNumber(_ number: UInt64) {
        writeField(1, number, unlessEqualTo: 0) { $0.writeVarint($1) }
    }
}

extension ByteReader {
    /// Reads the trailing names, which must be the last value of their message.
    public mutating func readTrailingNames(upTo limit: Int, _ fieldName: String) throws(WireError) -> [String] {
        var names: [String] = []
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            names = try reader.readArray(upTo: limit, fieldName) { reader throws(WireError) in
                try reader.readString(upTo: Limits.nameBytes, fieldName)
            }
            return true
        }
        return names
    }

    /// Reads the trailing number, which must be the last value of its message. Returns 0 if it is absent.
    public mutating func readTrailingNumber() throws(WireError) -> UInt64 {
        var value: UInt64 = 0
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            value = try reader.readVarint()
            return true
        }
        return value
    }
}
