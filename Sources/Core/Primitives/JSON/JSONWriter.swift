/// What can be written as JSON. Unlike with `JSONEncoder`, members keep the order in which they are written, and payloads
/// and results are spliced byte for byte. Submitting costs a third less with answers that are written by hand.
public protocol JSONWritable {
    func write(to json: inout JSONWriter)
}

/// Appends JSON to a buffer.
///
/// Its generic functions are inlinable, so that documents of other targets get them specialised: each task is written with them.
public struct JSONWriter: Sendable {
    @usableFromInline var buffer: [UInt8]

    @inlinable public var bytes: [UInt8] { buffer }

    @inlinable public init(reserving capacity: Int = 512) {
        buffer = []
        buffer.reserveCapacity(capacity)
    }

    /// `value` as a document of its own.
    @inlinable public static func bytes(of value: some JSONWritable, reserving capacity: Int = 512) -> [UInt8] {
        var json = JSONWriter(reserving: capacity)
        value.write(to: &json)
        return json.bytes
    }

    /// An object whose members `body` puts, in the order in which it puts them.
    @inlinable public mutating func writeObject<Key: CodingKey>(
        _ keys: Key.Type, _ body: (inout JSONObjectWriter<Key>) -> Void
    ) {
        buffer.append(UInt8(ascii: "{"))
        var object = JSONObjectWriter<Key>(json: JSONWriter(reserving: 0))
        // Swapped, so that the buffer always has one owner and is never copied.
        swap(&self, &object.json)
        body(&object)
        swap(&self, &object.json)
        buffer.append(UInt8(ascii: "}"))
    }

    /// An object with keys that are data, in the order of `members`.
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

    /// JSON that was validated before.
    @inlinable public mutating func writeRaw(_ json: some Collection<UInt8>) { buffer.append(contentsOf: json) }

    /// ASCII that needs no escape, in quotes.
    mutating func writeUnescapedString(_ text: some Collection<UInt8>) {
        buffer.append(UInt8(ascii: "\""))
        buffer.append(contentsOf: text)
        buffer.append(UInt8(ascii: "\""))
    }

    public mutating func writeString(_ text: String) {
        buffer.append(UInt8(ascii: "\""))
        var text = text
        text.withUTF8 { utf8 in
            var start = 0
            for (index, byte) in utf8.enumerated() {
                guard byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") else { continue }
                buffer.append(contentsOf: utf8[start..<index])
                start = index + 1
                writeEscaped(byte)
            }
            buffer.append(contentsOf: UnsafeBufferPointer(rebasing: utf8[start...]))
        }
        buffer.append(UInt8(ascii: "\""))
    }

    private mutating func writeEscaped(_ byte: UInt8) {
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

/// The members of one object, keyed as its `Decodable` side reads them.
public struct JSONObjectWriter<Key: CodingKey> {
    @usableFromInline var json: JSONWriter
    @usableFromInline var isFirst = true

    @inlinable init(json: JSONWriter) { self.json = json }

    @inlinable public mutating func put(_ key: Key, _ value: some JSONWritable) {
        writeKey(key)
        value.write(to: &json)
    }

    @inlinable public mutating func put(_ key: Key, _ write: (inout JSONWriter) -> Void) {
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

/// The lower-case digit of a value below 16.
func hexadecimalDigit(_ nibble: UInt8) -> UInt8 {
    nibble < 10 ? UInt8(ascii: "0") + nibble : UInt8(ascii: "a") + nibble - 10
}
