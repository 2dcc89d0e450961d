import ApusPrimitives

extension ByteWriter {
    mutating func writeTypeStats(_ value: TypeStats) {
        writeString(value.name)
        for counter in [value.running, value.completed, value.failed] { writeVarint(counter) }
        writeArray(value.waits.counts) { $0.writeVarint(UInt64($1)) }
        writeArray(value.runs.counts) { $0.writeVarint(UInt64($1)) }
        writeDuration(value.span)
    }
}

extension ByteReader {
    mutating func readTypeStats() throws(WireError) -> TypeStats {
        var stats = TypeStats(name: try readString(upTo: Limits.nameBytes, "task type"))
        stats.running = try readBoundedVarint(upTo: Limits.counterValue, "running")
        stats.completed = try readBoundedVarint(upTo: Limits.counterValue, "completed")
        stats.failed = try readBoundedVarint(upTo: Limits.counterValue, "failed")
        stats.waits = try readDurationSketch()
        stats.runs = try readDurationSketch()
        stats.span = try readDuration()
        return stats
    }
}
