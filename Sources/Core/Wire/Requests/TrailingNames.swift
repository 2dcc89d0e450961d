public import ApusPrimitives

// Encodes names that follow a message's list of task types. The names are a numbered field, so that earlier releases
// skip them.
extension ByteWriter {
    public mutating func writeTrailingNames(_ names: [String]) {
        writeField(1, names, unless: []) { $0.writeArray($1) { $0.writeString($1) } }
    }
}

extension ByteReader {
    /// Reads the trailing names, which must be the last value of their message.
    public mutating func readTrailingNames(upTo limit: Int, _ field: String) throws(WireError) -> [String] {
        var names: [String] = []
        try readFields(isLast: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            names = try reader.readArray(upTo: limit, field) { reader throws(WireError) in
                try reader.readString(upTo: Limits.nameBytes, field)
            }
            return true
        }
        return names
    }
}
