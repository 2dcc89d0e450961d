import ApusCBytes

/// A value that can write itself as JSON. In contrast to `JSONEncoder`, object members keep the order in which they are
/// written, and payloads and results are copied byte for byte. Using this protocol for responses reduces the cost of a
/// task submission by a third.
public protocol JSONWritable {
    func write(to json: inout JSONWriter)
}

/// Appends JSON to a buffer.
///
/// The generic methods are inlinable so that other modules can specialize them, because every task document uses them.
public struct JSONWriter: Sendable {
    @usableFromInline var buffer: [UInt8]

    @inlinable public var bytes: [UInt8] { buffer }

    @inlinable public init(reserving capacity: Int = 512) {
        buffer = []
        buffer.reserveCapacity(capacity)
    }

    /// Returns `value` encoded as a complete JSON document.
    @inlinable public static func encodedBytes(of value: some JSONWritable, reserving capacity: Int = 512) -> [UInt8] {
        var json = JSONWriter(reserving: capacity)
        value.write(to: &json)
        return json.bytes
    }

    /// Writes an object with the members that `body` adds, in the order in which they are added.
    @inlinable public mutating func writeObject<Key: CodingKey>(
        keyedBy keys: Key.Type, _ body: (inout JSONObjectWriter<Key>) -> Void
    ) {
        buffer.append(UInt8(ascii: "{"))
        var object = JSONObjectWriter<Key>(json: JSONWriter(reserving: 0))
        // Swapping keeps the buffer uniquely referenced, so it is never copied.
        swap(&self, &object.json)
        body(&object)
        swap(&self, &object.json)
        buffer.append(UInt8(ascii: "}"))
    }

    /// Writes an object with dynamic keys, in the order of `members`.
    @inlinable public mutating func writeObject(_ members: some Sequence<(key: String, value: some JSONWritable)>) {
        buffer.append(UInt8(ascii: "{"))
        var isFirst = true
        for member in members {
            if !isFirst { buffer.append(UInt8(ascii: ",")) }
            isFirst = false
            writeString(member.key)
            buffer.append(UInt8(ascii: ":"))
            member.value.write(to: &self)
        }
        buffer.append(UInt8(ascii: "}"))
    }

    @inlinable public mutating func writeArray(_ elements: some Sequence<some JSONWritable>) {
        buffer.append(UInt8(ascii: "["))
        var isFirst = true
        for element in elements {
            if !isFirst { buffer.append(UInt8(ascii: ",")) }
            isFirst = false
            element.write(to: &self)
        }
        buffer.append(UInt8(ascii: "]"))
    }

    @inlinable public mutating func writeNull() { buffer.append(contentsOf: "null".utf8) }

    /// Appends JSON that has already been validated.
    @inlinable public mutating func writeRaw(_ json: some Collection<UInt8>) { buffer.append(contentsOf: json) }

    /// Writes a quoted string. `appendText` must append ASCII that needs no escaping.
    @inlinable public mutating func writeUnescapedString(_ appendText: (inout [UInt8]) -> Void) {
        buffer.append(UInt8(ascii: "\""))
        appendText(&buffer)
        buffer.append(UInt8(ascii: "\""))
    }

    /// Writes a number without a `String`, because every task document has a dozen.
    @usableFromInline mutating func writeInteger(magnitude: UInt64, isNegative: Bool) {
        if isNegative { buffer.append(UInt8(ascii: "-")) }
        buffer.appendDigits(of: magnitude)
    }

    public mutating func writeString(_ text: consuming String) {
        text.withUTF8 { utf8 in
            buffer.append(UInt8(ascii: "\""))
            if apus_json_plain_length(utf8.baseAddress, utf8.count) == utf8.count {
                buffer.append(contentsOf: utf8)
            } else {
                writeEscaped(utf8)
            }
            buffer.append(UInt8(ascii: "\""))
        }
    }

    private static func needsEscaping(_ byte: UInt8) -> Bool {
        byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\")
    }

    private mutating func writeEscaped(_ utf8: UnsafeBufferPointer<UInt8>) {
        var start = 0
        for (index, byte) in utf8.enumerated() where Self.needsEscaping(byte) {
            buffer.append(contentsOf: UnsafeBufferPointer(rebasing: utf8[start..<index]))
            start = index + 1
            writeEscapeSequence(for: byte)
        }
        buffer.append(contentsOf: UnsafeBufferPointer(rebasing: utf8[start...]))
    }

    private mutating func writeEscapeSequence(for byte: UInt8) {
        buffer.append(UInt8(ascii: "\\"))
        switch byte {
        case UInt8(ascii: "\""), UInt8(ascii: "\\"): buffer.append(byte)
        case 0x08: buffer.append(UInt8(ascii: "b"))
        case 0x09: buffer.append(UInt8(ascii: "t"))
        case 0x0A: buffer.append(UInt8(ascii: "n"))
        case 0x0C: buffer.append(UInt8(ascii: "f"))
        case 0x0D: buffer.append(UInt8(ascii: "r"))
        default:
            buffer.append(contentsOf: "u00".utf8)
            buffer.append(hexadecimalDigit(byte >> 4))
            buffer.append(hexadecimalDigit(byte & 0xF))
        }
    }
}

/// Writes the members of one JSON object, using the same `CodingKey` type as the object's decoder.
public struct JSONObjectWriter<Key: CodingKey> {
    @usableFromInline var json: JSONWriter
    @usableFromInline var isFirst = true

    @inlinable init(json: JSONWriter) { self.json = json }

    @inlinable public mutating func writeMember(_ key: Key, _ value: some JSONWritable) {
        writeKey(key)
        value.write(to: &json)
    }

    @inlinable public mutating func writeMember(_ key: Key, _ write: (inout JSONWriter) -> Void) {
        writeKey(key)
        write(&json)
    }

    @inlinable mutating func writeKey(_ key: Key) {
        if !isFirst { json.buffer.append(UInt8(ascii: ",")) }
        isFirst = false
        json.writeString(key.stringValue)
        json.buffer.append(UInt8(ascii: ":"))
    }
}

/// Returns the lowercase hexadecimal digit for a value below 16.
func hexadecimalDigit(_ nibble: UInt8) -> UInt8 {
    nibble < 10 ? UInt8(ascii: "0") + nibble : UInt8(ascii: "a") + nibble - 10
}

extension String: JSONWritable {
    @inlinable public func write(to json: inout JSONWriter) { json.writeString(self) }
}

extension Bool: JSONWritable {
    @inlinable public func write(to json: inout JSONWriter) { json.writeRaw((self ? "true" : "false").utf8) }
}

extension JSONWritable where Self: FixedWidthInteger {
    @inlinable public func write(to json: inout JSONWriter) {
        json.writeInteger(magnitude: UInt64(magnitude), isNegative: self < 0)
    }
}

extension Int: JSONWritable {}
extension Int64: JSONWritable {}
extension UInt32: JSONWritable {}
extension UInt64: JSONWritable {}

extension Double: JSONWritable {
    /// Writes whole numbers without a fraction. Writes infinity and NaN as null, because JSON cannot represent them.
    public func write(to json: inout JSONWriter) {
        guard isFinite else { return json.writeNull() }
        if let whole = Int64(exactly: self) { return whole.write(to: &json) }
        json.writeRaw(description.utf8)
    }
}

extension Optional: JSONWritable where Wrapped: JSONWritable {
    @inlinable public func write(to json: inout JSONWriter) {
        if let self { self.write(to: &json) } else { json.writeNull() }
    }
}

extension Array: JSONWritable where Element: JSONWritable {
    @inlinable public func write(to json: inout JSONWriter) { json.writeArray(self) }
}

/// Writes the members sorted by key.
extension Dictionary: JSONWritable where Key == String, Value: JSONWritable {
    @inlinable public func write(to json: inout JSONWriter) { json.writeObject(sorted { $0.key < $1.key }) }
}

extension TaskID: JSONWritable {
    public func write(to json: inout JSONWriter) { json.writeUnescapedString { $0.appendText(of: self) } }
}

extension Timestamp: JSONWritable {
    public func write(to json: inout JSONWriter) { json.writeUnescapedString { $0 += rfc3339.utf8 } }
}
