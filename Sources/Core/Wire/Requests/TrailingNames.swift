public import ApusPrimitives

// Encodes an optional list of names at the end of a message, such as the queues that follow a node's task types. The
// list is a numbered field, so that earlier releases skip it.
extension ByteWriter {
    public mutating func writeTrailingNames(_ names: [String]) {
        writeField(1, names, unlessEqualTo: []) { $0.writeArray($1) { $0.writeString($1) } }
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
}
