extension [UInt8] {
    /// Appends a number in ASCII. This is several times faster than formatting a `String`.
    ///
    /// - Parameter radix: 10 or 16. Hexadecimal digits are lowercase.
    @inlinable public mutating func appendDigits(of number: UInt64, radix: UInt64 = 10) {
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: 20) { text in
            var (rest, start) = (number, text.count)
            repeat {
                let digit = UInt8(truncatingIfNeeded: rest % radix)
                start -= 1
                text[start] = digit < 10 ? UInt8(ascii: "0") + digit : UInt8(ascii: "a") + digit - 10
                rest /= radix
            } while rest > 0
            append(contentsOf: UnsafeBufferPointer(rebasing: text[start...]))
        }
    }

    /// Appends a task ID in its text form.
    public mutating func appendText(of id: TaskID) {
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: TaskID.textLength) { text in
            id.writeUUIDString(to: text)
            append(contentsOf: UnsafeBufferPointer(text))
        }
    }
}
