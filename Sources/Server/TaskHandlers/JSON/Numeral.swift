/// Numbers as they are written.
enum Numeral {
    enum Form: Sendable {
        case integer
        /// With a fraction or an exponent.
        case number
    }

    /// What JSON takes the bytes for; nil: for no number.
    static func form(of bytes: ArraySlice<UInt8>) -> Form? {
        var position = bytes.startIndex
        var form = Form.integer
        func peekByte() -> UInt8? { position < bytes.endIndex ? bytes[position] : nil }
        func skipDigits() -> Bool {
            let start = position
            while let byte = peekByte(), (0x30...0x39).contains(byte) { position += 1 }
            return position > start
        }
        if peekByte() == UInt8(ascii: "-") { position += 1 }
        if peekByte() == UInt8(ascii: "0") { position += 1 } else if !skipDigits() { return nil }
        if peekByte() == UInt8(ascii: ".") {
            form = .number
            position += 1
            guard skipDigits() else { return nil }
        }
        if peekByte() == UInt8(ascii: "e") || peekByte() == UInt8(ascii: "E") {
            form = .number
            position += 1
            if peekByte() == UInt8(ascii: "+") || peekByte() == UInt8(ascii: "-") { position += 1 }
            guard skipDigits() else { return nil }
        }
        return position == bytes.endIndex ? form : nil
    }

    /// The sign of the difference between two numbers, however many digits they have.
    static func compare(_ a: String, _ b: String) -> Int {
        let (a, b) = (Digits(a), Digits(b))
        if a.sign != b.sign { return a.sign < b.sign ? -1 : 1 }
        if a.exponent != b.exponent { return a.exponent < b.exponent ? -a.sign : a.sign }
        if a.digits == b.digits { return 0 }
        return a.digits.lexicographicallyPrecedes(b.digits) ? -a.sign : a.sign
    }

    /// 0.DIGITS times ten to the power of the exponent, with no zero at either end of the digits.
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
                    // Of 0 it says nothing.
                    if !digits.isEmpty { exponent = Self.saturatingSum(exponent, Self.saturatedExponent(remaining)) }
                    remaining = remaining[remaining.endIndex...]
                default:
                    let isLeading = digits.isEmpty && byte == UInt8(ascii: "0")
                    if !isLeading { digits.append(byte) }
                    if isLeading == isFraction { exponent += isFraction ? -1 : 1 }  // Holds: one for each digit.
                }
            }
            while digits.last == UInt8(ascii: "0") { digits.removeLast() }
            if digits.isEmpty { (sign, exponent) = (0, 0) }
        }

        /// Saturated: `1e-99999999999999999999` is smaller than all that have fewer digits there.
        private static func saturatedExponent(_ digits: Substring.UTF8View) -> Int {
            Int(String(Substring(digits))) ?? (digits.first == UInt8(ascii: "-") ? .min : .max)
        }

        private static func saturatingSum(_ a: Int, _ b: Int) -> Int {
            let (sum, overflow) = a.addingReportingOverflow(b)
            return overflow ? (a < 0 ? .min : .max) : sum
        }
    }
}

extension JSONValue {
    /// A number, so that it is written again as it is.
    ///
    /// - Returns: nil if a double cannot hold about that.
    static func number(written text: String, _ form: Numeral.Form) -> JSONValue? {
        if form == .integer, let value = Int64(text), text != "-0" { return .integer(value) }
        guard let value = Double(text), value.isFinite else { return nil }
        return value.description == text ? .number(value) : .numeral(text)
    }
}
