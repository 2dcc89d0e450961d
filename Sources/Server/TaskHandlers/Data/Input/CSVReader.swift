import ApusTaskExecution

/// Reads CSV (RFC 4180), one record at a time.
///
/// The reader extends the RFC: a record can end with CRLF, LF or CR, the delimiter can be any ASCII character, a quote
/// inside an unquoted field is literal, and empty lines are skipped. It rejects, with the line number, an unclosed
/// quote and any character other than a delimiter after a closing quote.
///
/// A copy of a reader continues independently from the same position.
struct CSVReader {
    let delimiter: UInt8
    private let location: String
    private var input: TextInput
    private var chunk: [UInt8] = []
    private var position = 0
    /// The line number of the next byte, starting at 1.
    private(set) var line = 1
    /// The line on which the current record starts.
    private(set) var recordStartLine = 1
    /// The concatenated fields of the current record. `ends` holds the end offset of each field.
    private var content: [UInt8] = []
    private var ends: [Int] = []

    init(_ input: TextInput, delimiter: UInt8, at location: String) {
        self.input = input
        self.delimiter = delimiter
        self.location = location
    }

    // MARK: Current record

    var fieldCount: Int { ends.count }

    subscript(field: Int) -> ArraySlice<UInt8> { content[(field == 0 ? 0 : ends[field - 1])..<ends[field]] }

    /// Whether all fields of the current record are blank.
    var isBlank: Bool { content.allSatisfy(Self.isBlank) }

    /// Returns whether the current record's field at index `field` and all later fields are blank.
    func areFieldsBlank(fromIndex field: Int) -> Bool {
        field >= ends.count || content[(field == 0 ? 0 : ends[field - 1])...].allSatisfy(Self.isBlank)
    }

    static func isBlank(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x09 }

    /// Throws unless the current record is valid UTF-8 without NUL characters. Each field is validated again when it is
    /// extracted.
    func validateEncoding() throws(HandlerError) {
        var isPlain = true
        for byte in content where byte == 0 || byte > 0x7E { isPlain = false }
        if isPlain { return }
        if content.contains(0) { throw invalidRecordError("contains a NUL character; save the file as UTF-8") }
        guard String(validating: content, as: UTF8.self) != nil else {
            throw invalidRecordError(
                """
                is not valid UTF-8; save the file as UTF-8, or set "encoding": "windows-1252" if it uses that \
                encoding
                """)
        }
    }

    func fieldText(atIndex field: Int) throws(HandlerError) -> String {
        guard let text = String(validating: self[field], as: UTF8.self) else {
            throw invalidRecordError("is not valid UTF-8")
        }
        return text
    }

    func invalidRecordError(_ problem: String) -> HandlerError {
        .invalidPayload("\(location): the record on line \(recordStartLine) \(problem)")
    }

    // MARK: Reading

    private mutating func peekByte() throws(HandlerError) -> UInt8? {
        while position == chunk.count {
            guard let next = try input.nextUTF8Chunk() else { return nil }
            (chunk, position) = (next, 0)
        }
        return chunk[position]
    }

    private static func isLineEnd(_ byte: UInt8?) -> Bool { byte == UInt8(ascii: "\n") || byte == UInt8(ascii: "\r") }

    /// Skips a line ending, if one follows.
    private mutating func skipLineEnd() throws(HandlerError) {
        guard let byte = try peekByte(), Self.isLineEnd(byte) else { return }
        position += 1
        line += 1
        if byte == UInt8(ascii: "\r"), try peekByte() == UInt8(ascii: "\n") { position += 1 }
    }

    mutating func skipLine() throws(HandlerError) {
        while let byte = try peekByte(), !Self.isLineEnd(byte) { position += 1 }
        try skipLineEnd()
    }

    /// Advances to the next record. Returns false at the end of the input.
    mutating func advanceToNextRecord() throws(HandlerError) -> Bool {
        content.removeAll(keepingCapacity: true)
        ends.removeAll(keepingCapacity: true)
        while Self.isLineEnd(try peekByte()) { try skipLineEnd() }
        guard try peekByte() != nil else { return false }
        recordStartLine = line
        while true {
            if try peekByte() == UInt8(ascii: "\"") { try readQuotedField() } else { try readUnquotedField() }
            ends.append(content.count)
            guard ends.count <= HandlerLimits.dataColumns else {
                throw invalidRecordError("has more than \(HandlerLimits.dataColumns) fields")
            }
            guard try peekByte() == delimiter else { break }
            position += 1
        }
        try skipLineEnd()
        return true
    }

    /// Appends bytes to the current field, up to the first byte for which `ends` returns true or the end of the chunk.
    private mutating func appendFieldBytes(until ends: (UInt8) -> Bool) throws(HandlerError) {
        let first = position
        position = chunk.withUnsafeBufferPointer { chunk in
            var position = first
            while position < chunk.count, !ends(chunk[position]) { position += 1 }
            return position
        }
        content += chunk[first..<position]
        guard content.count <= HandlerLimits.recordBytes else {
            throw HandlerError(
                type: "too_large",
                message:
                    "\(location): the record on line \(recordStartLine) is longer than \(HandlerLimits.recordBytes) "
                    + "bytes; check for an unclosed quote", isRetryable: false)
        }
    }

    private mutating func readUnquotedField() throws(HandlerError) {
        let delimiter = delimiter
        while let byte = try peekByte(), byte != delimiter, !Self.isLineEnd(byte) {
            try appendFieldBytes { $0 == delimiter || $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
        }
    }

    private mutating func readQuotedField() throws(HandlerError) {
        position += 1
        let first = content.count
        while true {
            guard let byte = try peekByte() else { throw invalidRecordError("has an unclosed quote") }
            guard byte == UInt8(ascii: "\"") else {
                try appendFieldBytes { $0 == UInt8(ascii: "\"") }
                continue
            }
            position += 1
            guard try peekByte() == UInt8(ascii: "\"") else { break }
            position += 1
            content.append(byte)
        }
        // Advance the line number for each line ending inside the quoted field: CRLF, LF or CR.
        var isAfterReturn = false
        for byte in content[first...] {
            if byte == UInt8(ascii: "\r") || byte == UInt8(ascii: "\n") && !isAfterReturn { line += 1 }
            isAfterReturn = byte == UInt8(ascii: "\r")
        }
        let next = try peekByte()
        guard next == nil || next == delimiter || Self.isLineEnd(next) else {
            throw invalidRecordError(
                "has characters after a closing quote; escape a quote inside a field by doubling it")
        }
    }
}

extension CSVReader {
    /// Returns a reader positioned at the first record. If `delimiter` is nil, the reader uses the delimiter that a
    /// first line such as `sep=;` declares, or otherwise the one that `DelimiterDetector` finds.
    static func open(
        _ input: TextInput, delimiter: UInt8?, skippingLines lines: Int, errorLocation location: String
    ) throws(HandlerError) -> CSVReader {
        var reader = CSVReader(input, delimiter: delimiter ?? UInt8(ascii: ","), at: location)
        for _ in 0..<lines { try reader.skipLine() }
        var head = reader
        _ = try head.peekByte()
        var bytes = head.chunk[head.position...]
        while bytes.count < HandlerLimits.dialectBytes, let next = try head.input.nextUTF8Chunk() { bytes += next }
        if bytes.starts(with: "sep=".utf8), bytes.count >= 6, isLineEnd(bytes[bytes.startIndex + 5]) {
            let declared = bytes[bytes.startIndex + 4]
            try reader.skipLine()
            return reader.withDelimiter(delimiter ?? declared)
        }
        if delimiter != nil { return reader }
        let isWhole = bytes.count < HandlerLimits.dialectBytes
        let start = Array(bytes.prefix(HandlerLimits.dialectBytes))
        return reader.withDelimiter(
            try DelimiterDetector.detectDelimiter(in: start, isEntireInput: isWhole, errorLocation: location))
    }

    private func withDelimiter(_ delimiter: UInt8) -> CSVReader {
        var reader = CSVReader(input, delimiter: delimiter, at: location)
        (reader.chunk, reader.position, reader.line) = (chunk, position, line)
        return reader
    }
}
