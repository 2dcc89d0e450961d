extension String: JSONWritable {
    @inlinable public func write(to json: inout JSONWriter) { json.writeString(self) }
}

extension Bool: JSONWritable {
    @inlinable public func write(to json: inout JSONWriter) { json.writeRaw((self ? "true" : "false").utf8) }
}

extension JSONWritable where Self: BinaryInteger {
    @inlinable public func write(to json: inout JSONWriter) { json.writeRaw(String(self).utf8) }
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
    public func write(to json: inout JSONWriter) {
        // Formats the ID without a `String`, because a batch response contains thousands of IDs.
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: Self.textLength) { text in
            writeUUIDString(to: text)
            json.writeUnescapedString(UnsafeBufferPointer(text))
        }
    }
}

extension Timestamp: JSONWritable {
    public func write(to json: inout JSONWriter) { json.writeUnescapedString(rfc3339.utf8) }
}
