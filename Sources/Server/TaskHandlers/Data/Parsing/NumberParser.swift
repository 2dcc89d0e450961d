/// Parses numbers as people and spreadsheets write them: `1,200.50`, `1.200,50 €`, `1 200`, `1'200`, `12,34,567`,
/// `(5.00)`, `5.00-`, `12 %`, `1,5E+03`.
///
/// All digit groups must use the same separator, and each group after the first must have three digits. In the Indian
/// numbering system, the groups between the first and the last have two digits.
enum NumberParser {
    /// A number split into its prefix, its digits with separators, and its suffix.
    private struct Form {
        var before: ArraySlice<UInt8>
        var body: ArraySlice<UInt8>
        var after: ArraySlice<UInt8>

        init?(_ bytes: [UInt8], _ decimalSeparator: UInt8) {
            guard var first = bytes.firstIndex(where: TokenizedText.isDigit),
                let last = bytes.lastIndex(where: TokenizedText.isDigit)
            else { return nil }
            // Include a leading decimal separator, as in `.5`.
            if first > 0, bytes[first - 1] == decimalSeparator { first -= 1 }
            (before, body, after) = (bytes[..<first], bytes[first...last], bytes[(last + 1)...])
            // Skip a trailing decimal separator, as in `5.`, or in `5,-` for an amount without cents.
            if after.first == decimalSeparator {
                after = after.dropFirst()
                if body.allSatisfy(TokenizedText.isDigit) || after.first == UInt8(ascii: "-") {
                    after = after.drop { $0 == UInt8(ascii: "-") }
                }
            }
        }
    }

    static func parse(_ text: TokenizedText, decimalSeparator: UInt8) -> ParsedValue? {
        guard let form = Form(text.bytes, decimalSeparator),
            let digits = unsignedJSONNumber(from: form.body, decimalSeparator: decimalSeparator),
            let (isNegative, unit) = parseSignAndUnit(textBeforeNumber: form.before, textAfterNumber: form.after),
            let value = Cell(number: ((isNegative ? [UInt8(ascii: "-")] : []) + digits)[...])
        else { return nil }
        return ParsedValue(value: value, unit: unit)
    }

    /// Converts digits with separators to an unsigned JSON number. Returns nil if they are malformed.
    private static func unsignedJSONNumber(from body: ArraySlice<UInt8>, decimalSeparator: UInt8) -> [UInt8]? {
        let halves = body.split(omittingEmptySubsequences: false) { $0 | 0x20 == UInt8(ascii: "e") }
        guard halves.count <= 2 else { return nil }
        let parts = halves[0].split(separator: decimalSeparator, omittingEmptySubsequences: false)
        guard parts.count <= 2, let whole = integerDigits(of: parts[0], decimalSeparator: decimalSeparator) else {
            return nil
        }
        var digits = Array(whole.drop { $0 == UInt8(ascii: "0") })
        if digits.isEmpty { digits = [UInt8(ascii: "0")] }
        if parts.count == 2 {
            guard !parts[1].isEmpty, parts[1].allSatisfy(TokenizedText.isDigit) else { return nil }
            digits += [UInt8(ascii: ".")] + parts[1]
        }
        if halves.count == 2 {
            let exponent = halves[1].first.map { "+-".utf8.contains($0) } == true ? halves[1].dropFirst() : halves[1]
            guard !exponent.isEmpty, exponent.allSatisfy(TokenizedText.isDigit) else { return nil }
            digits += [UInt8(ascii: "e")] + halves[1]
        }
        return digits
    }

    /// Returns the digits of the integer part without group separators, or nil if the grouping is invalid. The result
    /// is empty for `.5`.
    private static func integerDigits(of text: ArraySlice<UInt8>, decimalSeparator: UInt8) -> [UInt8]? {
        guard let separator = text.first(where: { !TokenizedText.isDigit($0) }) else { return Array(text) }
        let other = decimalSeparator == UInt8(ascii: ",") ? UInt8(ascii: ".") : UInt8(ascii: ",")
        guard [other, UInt8(ascii: "'"), UInt8(ascii: " ")].contains(separator) else { return nil }
        let groups = text.split(separator: separator, omittingEmptySubsequences: false)
        let isIndian = separator == UInt8(ascii: ",") && groups.count > 2 && groups[1].count == 2
        let size = isIndian ? 2 : 3
        // The Indian system also allows a long first group, as in `1326,70,930`.
        guard (1...(isIndian ? 9 : 3)).contains(groups[0].count), groups[0].first != UInt8(ascii: "0"),
            groups.last?.count == 3,
            groups.dropFirst().dropLast().allSatisfy({ $0.count == size }),
            groups.allSatisfy({ $0.allSatisfy(TokenizedText.isDigit) })
        else { return nil }
        return groups.flatMap(\.self)
    }

    /// Returns whether the point in a JSON number could also be a thousands separator, as in `1.234`.
    static func pointMayBeThousandsSeparator(in numeral: ArraySlice<UInt8>) -> Bool {
        let digits = numeral.first == UInt8(ascii: "-") ? numeral.dropFirst() : numeral
        return (5...7).contains(digits.count) && digits.first != UInt8(ascii: "0")
            && digits[digits.endIndex - 4] == UInt8(ascii: ".")
            && digits.suffix(3).allSatisfy(TokenizedText.isDigit)
            && digits.dropLast(4).allSatisfy(TokenizedText.isDigit)
    }

    // MARK: Signs and units

    private static func parseSignAndUnit(
        textBeforeNumber before: ArraySlice<UInt8>, textAfterNumber after: ArraySlice<UInt8>
    ) -> (isNegative: Bool, unit: ParsedValue.Unit)? {
        if before.isEmpty, after.isEmpty { return (false, .none) }
        let isSpaceSeparated = after.first == 0x20
        // Several capitalized words are a name, not a unit, as in `12 Market Street`.
        if after.split(separator: 0x20).count(where: { $0.count > 4 && (0x41...0x5A).contains($0[$0.startIndex]) }) > 1
        {
            return nil
        }
        var before = before.filter { $0 != 0x20 }
        var after = after.filter { $0 != 0x20 }
        var isNegative = false
        if let opening = before.firstIndex(of: UInt8(ascii: "(")), let closing = after.lastIndex(of: UInt8(ascii: ")"))
        {
            before.remove(at: opening)
            after.remove(at: closing)
            isNegative = true
        } else if let sign = before.firstIndex(where: { "+-".utf8.contains($0) }) {
            isNegative = before.remove(at: sign) == UInt8(ascii: "-")
        } else if let sign = after.firstIndex(where: { "+-".utf8.contains($0) }), sign == 0 || sign == after.count - 1 {
            isNegative = after.remove(at: sign) == UInt8(ascii: "-")
        }
        if before.isEmpty, after.isEmpty { return (isNegative, .none) }
        let (prefix, suffix) = (String(decoding: before, as: UTF8.self), String(decoding: after, as: UTF8.self))
        if prefix.isEmpty ? isCurrency(suffix) : suffix.isEmpty && isCurrency(prefix) {
            return (isNegative, .currency(prefix + suffix))
        }
        guard prefix.isEmpty || isCurrency(prefix) || ["%", "#"].contains(prefix),
            isUnit(after, isSpaceSeparated: isSpaceSeparated)
        else {
            return nil
        }
        // Normalize the ordinal suffixes `st`, `nd` and `rd` to `th`, so that `1st` and `4th` have the same unit.
        let isOrdinal = !isSpaceSeparated && ["st", "nd", "rd"].contains(suffix)
        return (isNegative, .other(prefix + (isOrdinal ? "th" : suffix)))
    }

    /// Returns whether the text after a number is a unit, such as `km` or `µg/m³`. Letters before a number (`A9`) or an
    /// attached capital letter (`9A`) indicate an identifier instead.
    private static func isUnit(_ text: [UInt8], isSpaceSeparated: Bool) -> Bool {
        guard let first = text.first else { return true }
        func isLetter(_ byte: UInt8) -> Bool { byte >= 0x80 || (0x61...0x7A).contains(byte | 0x20) }
        return
            (isSpaceSeparated || !(0x41...0x5A).contains(first)
            || knownUnits.contains(String(decoding: text, as: UTF8.self).lowercased()))
            && text.allSatisfy { isLetter($0) || "/.%".utf8.contains($0) }
    }

    /// Returns whether `unit` is a currency, a well-known unit such as `%`, or no unit at all. A value with a known
    /// unit is recognized as a number even if other values in its column have different units.
    static func isKnownUnit(_ unit: ParsedValue.Unit) -> Bool {
        switch unit {
        case .none, .currency: true
        case .other(let name):
            name.unicodeScalars.contains { $0.properties.generalCategory == .currencySymbol }
                || knownUnits.contains(name.lowercased())
        }
    }

    /// The unit suffixes that always indicate a number: percentages, credit and debit markers, and abbreviations for
    /// large numbers.
    private static let knownUnits = Set(
        "% ‰ cr dr k m b t mn bn tn mio mio. mrd mrd. tsd. million billion".split(separator: " ").map(String.init))

    private static func isCurrency(_ text: String) -> Bool {
        let scalars = text.unicodeScalars
        // A currency symbol with an optional country prefix, such as `€` or `US$`.
        if scalars.last?.properties.generalCategory == .currencySymbol {
            return scalars.count <= 3 && scalars.dropLast().allSatisfy { ("A"..."Z").contains($0) }
        }
        return currencyNames.contains(text.lowercased())
    }

    /// The ISO 4217 codes of the most traded currencies, and common currency abbreviations.
    private static let currencyNames = Set(
        """
        aed ars aud bgn brl cad chf clp cny cop czk dkk egp eur gbp hkd hrk huf idr ils inr isk jpy kes krw mad mxn myr ngn nok \
        nzd pen php pkr pln qar ron rsd rub sar sek sgd thb try twd uah usd uyu vnd zar \
        kr kr. zł kč ft fr. sfr. rs rs. lei лв лв. руб. руб грн euro euros
        """.split(separator: " ").map(String.init))
}
