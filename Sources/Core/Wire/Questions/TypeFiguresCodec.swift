import ApusPrimitives

extension ByteWriter {
    mutating func typeFigures(_ value: TypeFigures) {
        string(value.name)
        for counter in [value.running, value.completed, value.failed] { varint(counter) }
        array(value.waits.counts) { $0.varint(UInt64($1)) }
        array(value.runs.counts) { $0.varint(UInt64($1)) }
        duration(value.span)
    }
}

extension ByteReader {
    mutating func typeFigures() throws(WireError) -> TypeFigures {
        var figures = TypeFigures(name: try string(upTo: Limits.nameBytes, "task type"))
        figures.running = try number(upTo: Limits.counted, "running")
        figures.completed = try number(upTo: Limits.counted, "completed")
        figures.failed = try number(upTo: Limits.counted, "failed")
        figures.waits = try durationSketch()
        figures.runs = try durationSketch()
        figures.span = try duration()
        return figures
    }
}
