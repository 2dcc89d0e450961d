import ApusPrimitives

/// Returns the bytes that `write` produces.
func encode(_ write: (inout ByteWriter) -> Void) -> [UInt8] {
    var writer = ByteWriter()
    write(&writer)
    return writer.bytes
}

/// Reads a whole message, after which only unknown numbered fields may remain.
func decode<Value>(_ bytes: [UInt8], _ read: (inout ByteReader) throws(WireError) -> Value) throws(WireError) -> Value {
    var reader = ByteReader(bytes)
    let value = try read(&reader)
    try reader.skipFieldsAndRequireEnd()
    return value
}
