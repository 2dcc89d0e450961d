/// Classifies and compares numbers in their JSON text form.
enum Numeral {
    enum Form: Sendable {
        case integer
        /// A number with a fraction or an exponent.
        case number
    }

    /// Returns the form of the JSON number in `bytes`, or nil if they are not a valid JSON number.
    static func form(of bytes: ArraySlice<UInt8>) -> Form? {
        var position = bytes.startIndex
        var form = Form.integer
        func peekByte() -> UInt8? { position < bytes.endIndex ? bytes[position] : nil }
        func skipAtLeastOneDigit() -> Bool {
            let start = position
            while let byte = peekByte(), (0x30...0x39).contains(byte) { position += 1 }
            return position > start
        }
        if peekByte() == UInt8(ascii: "-") { position += 1 }
        if peekByte() == UInt8(ascii: "0") { position += 1 } else if !skipAtLeastOneDigit() { return nil }
        if peekByte() == UInt8(ascii: ".") {
            form = .number
            position += 1
            guard skipAtLeastOneDigit() else { return nil }
        }
        if peekByte() == UInt8(ascii: "e") || peekByte() == UInt8(ascii: "E") {
            form = .number
            position += 1
            if peekByte() == UInt8(ascii: "+") || peekByte() == UInt8(ascii: "-") { position += 1 }
            guard skipAtLeastOneDigit() else { return nil }
        }
        return position == bytes.endIndex ? form : nil
    }

    /// Compares two numbers in JSON syntax exactly, at any precision. Returns -1 if `a` is smaller, 0 if they are
    /// equal, and 1 if `a` is greater.
    static func threeWayCompare(_ a: String, _ b: String) -> Int {
        let (a, b) = (Digits(a), Digits(b))
        if a.sign != b.sign { return a.sign < b.sign ? -1 : 1 }
        if a.exponent != b.exponent { return a.exponent < b.exponent ? -a.sign : a.sign }
        if a.digits == b.digits { return 0 }
        return a.digits.lexicographicallyPrecedes(b.digits) ? -a.sign : a.sign
    }

    /// A number normalized to 0.DIGITS times 10 to the power of `exponent`, without leading or trailing zeros in the
    /// digits.
    private struct Digits {
        var sign = 1
        var digits: [UInt8] = []
        var exponent = 0

        init(_ text: String) {
            var isFraction = false
            var remaining = text.utf8[...]
            while let byte = remaining.popFirst() {
                switch byte {
                case UInt8(ascii: "-"): sign = -1
                case UInt8(ascii: "."): isFraction = true
                case UInt8(ascii: "e"), UInt8(ascii: "E"):
                    // Ignore the exponent if all digits are zero, because the value is then zero.
                    if !digits.isEmpty { exponent = Self.saturatingSum(exponent, Self.saturatedExponent(remaining)) }
                    remaining = remaining[remaining.endIndex...]
                default:
                    let isLeading = digits.isEmpty && byte == UInt8(ascii: "0")
                    if !isLeading { digits.append(byte) }
                    if isLeading == isFraction { exponent += isFraction ? -1 : 1 }  // Holds: one step per digit.
                }
            }
            while digits.last == UInt8(ascii: "0") { digits.removeLast() }
            if digits.isEmpty { (sign, exponent) = (0, 0) }
        }

        /// Parses an exponent and clamps it on overflow, so that `1e-99999999999999999999` is smaller than any number
        /// with a shorter exponent.
        private static func saturatedExponent(_ digits: Substring.UTF8View) -> Int {
            Int(String(Substring(digits))) ?? (digits.first == UInt8(ascii: "-") ? .min : .max)
        }

        private static func saturatingSum(_ a: Int, _ b: Int) -> Int {
            let (sum, overflow) = a.addingReportingOverflow(b)
            return overflow ? (a < 0 ? .min : .max) : sum
        }
    }
}

extension OrderedJSON {
    /// Returns a JSON number that serializes back to exactly `text`, or nil if the number overflows a double.
    static func number(preservingText text: String, form: Numeral.Form) -> OrderedJSON? {
        if form == .integer, let value = Int64(text), text != "-0" { return .integer(value) }
        guard let value = Double(text), value.isFinite else { return nil }
        return value.description == text ? .number(value) : .numeral(text)
    }
}
