public import ApusPrimitives

extension ByteWriter {
    public mutating func writeTaskCounts(_ value: TaskCounts) { for count in value.values { writeVarint(count) } }
}

extension ByteReader {
    public mutating func readTaskCounts() throws(WireError) -> TaskCounts {
        var counts = TaskCounts()
        for status in 0..<UInt8(TaskCounts.statuses) { counts[status] = try readVarint() }
        return counts
    }

    /// Reads the optional numbered fields at the end of a message or record. The only known field holds the counts of
    /// the tasks that a ledger has removed. Returns those counts, or zero counts if the field is absent.
    mutating func readTrailingTaskCounts() throws(WireError) -> TaskCounts {
        var counts = TaskCounts()
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            if number == 1 { counts = try reader.readTaskCounts() }
            return number == 1
        }
        return counts
    }
}
