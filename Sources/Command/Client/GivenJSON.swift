import ApusPrimitives

/// JSON that a user gave, byte for byte.
///
/// - Parameter what: for the message: `the payload`.
func givenJSON(_ text: String, as what: String) throws(CommandFailure) -> [UInt8] {
    var parser = JSONPullParser(Array(text.utf8))
    do {
        try parser.skipValue()
        try parser.finish()
    } catch {
        throw CommandFailure("\(what) is not JSON: `\(clipped(text, 100))`; a text needs its own quotes: '\"text\"'")
    }
    return Array(text.utf8)
}

/// An object of values that are JSON already.
func jsonObject(_ members: [(name: String, value: [UInt8])]) -> [UInt8] {
    var bytes = Array("{".utf8)
    for member in members {
        if bytes.count > 1 { bytes += ",".utf8 }
        bytes += JSONWriter.bytes(of: member.name) + Array(":".utf8) + member.value
    }
    return bytes + "}".utf8
}
