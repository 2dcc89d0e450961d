import ApusPrimitives

// Names that a message has gained behind its list of types of tasks: as a field, so that earlier versions skip them.
extension ByteWriter {
    public mutating func trailingNames(_ names: [String]) {
        field(1, names, unless: []) { $0.array($1) { $0.string($1) } }
    }
}

extension ByteReader {
    /// The last value of its message.
    public mutating func trailingNames(upTo limit: Int, _ what: String) throws(WireError) -> [String] {
        var names: [String] = []
        try fields(isLast: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            names = try reader.array(upTo: limit, what) { reader throws(WireError) in
                try reader.string(upTo: Limits.nameBytes, what)
            }
            return true
        }
        return names
    }
}
