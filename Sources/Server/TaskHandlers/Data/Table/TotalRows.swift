/// Finds rows that a spreadsheet or report has labeled as totals. Including such a row in an aggregate would count the
/// other rows twice.
struct TotalRows {
    /// The first few rows that are labeled as totals, with their labels.
    private(set) var labeled: [Column.Example] = []  // Bound: at most `HandlerLimits.exampleCells` entries.
    /// Whether the first cell of the last row is blank, as it often is in a total without a label.
    private(set) var endsWithoutLabel = false

    /// The number of fields at the start of each row that are searched for a label such as "Total".
    private static let labelFields = 3
    private static let labelBytes = 32
    private static let words: Set<String> = [
        "total", "totals", "subtotal", "sum", "summe", "gesamt", "gesamtsumme", "zwischensumme", "insgesamt", "totale",
        "totaal", "totaux", "totalt", "somme", "suma", "summa", "razem", "итого", "всего", "合計", "合计", "总计",
    ]
    private static let qualifiers: Set<String> = ["grand", "sub", "overall", "general", "général"]
    /// The first two bytes of each word that can start a total's label. Checking them rules out most fields without
    /// decoding the field.
    private static let prefixKeys = Set(
        words.union(qualifiers).compactMap { twoBytePrefixKey(of: Array($0.utf8)[...]) })

    mutating func recordIfTotalRow(rowNumber: Int, fieldCount: Int, fieldAtIndex: (Int) -> ArraySlice<UInt8>) {
        endsWithoutLabel = fieldCount > 1 && fieldAtIndex(0).allSatisfy(CSVReader.isBlank)
        guard labeled.count < HandlerLimits.exampleCells else { return }
        for index in 0..<min(fieldCount, Self.labelFields) where Self.isTotalLabel(fieldAtIndex(index)) {
            return labeled.append(
                Column.Example(cell: .text(String(decoding: fieldAtIndex(index), as: UTF8.self)), row: rowNumber))
        }
    }

    /// Returns whether `field` labels a total. Matches `Total`, `TOTAL:`, `Grand total` and `Total 2026`, but not
    /// `Total Energies`.
    private static func isTotalLabel(_ field: ArraySlice<UInt8>) -> Bool {
        guard field.count <= labelBytes, let key = twoBytePrefixKey(of: field.drop(while: CSVReader.isBlank)),
            prefixKeys.contains(key)
        else { return false }
        let parts = String(decoding: field, as: UTF8.self).lowercased().split { !$0.isLetter }.map(String.init)
        return parts.contains(where: words.contains)
            && parts.allSatisfy { words.contains($0) || qualifiers.contains($0) }
    }

    /// Returns a case-insensitive key for the first two bytes of `text`, or nil if the text cannot start a label.
    private static func twoBytePrefixKey(of text: ArraySlice<UInt8>) -> Int? {
        guard text.count >= 2, let first = text.first, first >= UInt8(ascii: "A") else { return nil }
        return Int(first | 0x20) << 8 | Int(text[text.startIndex + 1] | 0x20)
    }
}

/// Detects a row of totals by checking whether the last number of a column equals the sum of the numbers before it.
struct RunningSum {
    private var earlier = CompensatedSum()
    /// The number of non-zero values before the last one.
    private(set) var termCount = 0
    private var last = 0.0

    /// Adds the next row's value. Pass 0 for a row without a number.
    mutating func add(_ value: Double) {
        if last != 0 {
            earlier.add(last)
            termCount += 1
        }
        last = value
    }

    var endsWithTotal: Bool { last != 0 && abs(earlier.value - last) <= abs(last) * 1e-12 }
}
