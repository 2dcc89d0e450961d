/// Infers a column's type in a first pass over its cells, by tracking which formats can parse all of them.
struct ColumnTally {
    /// The number and date formats that the query declares for the whole input. If a format is nil, it is inferred for
    /// each column.
    struct Conventions: Sendable {
        var decimal: ValueFormat?
        var dates: ValueFormat?
        /// The first year of the 100-year window in which two-digit years are interpreted. Nil means 1969.
        var firstYear: Int?

        /// Returns the format for a column of the declared `type` whose cells do not determine a format.
        func defaultFormat(for type: ColumnType) -> ValueFormat {
            switch type {
            case .number, .text: decimal ?? .decimalPoint
            case .date: dates ?? .yearFirst
            case .time: .time
            }
        }
    }

    private struct Candidate {
        let format: ValueFormat
        var unit: ParsedValue.Unit?

        /// Returns this candidate format with its unit combined with `unit`, or nil if the two units are incompatible.
        func merged(with unit: ParsedValue.Unit) -> Candidate? {
            guard let own = self.unit else { return Candidate(format: format, unit: unit) }
            return own.merged(with: unit).map { Candidate(format: format, unit: $0) }
        }
    }

    /// A cell that has different values in two formats.
    private struct FormatConflict {
        let formats: [ValueFormat]
        let cell: Column.Example
    }

    var name: String
    let type: ColumnType?
    let isWanted: Bool

    private var integers = 0
    private var numbers = 0
    private var texts = 0
    /// The number of strings that look like a number, a date or a time, indexed by format family.
    private var familyCounts = ValueFormat.Family.allCases.map { _ in 0 }
    /// The number of strings that look like a marker for a missing value, such as `n/a`.
    private var missingMarkerCount = 0
    private var hasDays = false
    /// The layout that all cells share, which is the first cell with each digit replaced by `0`. Empty once a cell with
    /// a different layout has been seen.
    private var shape: [UInt8] = []
    private var candidates: [Candidate]
    private let firstYear: Int?
    private var ambiguousCenturyCell: Column.Example?
    private var conflicts: [FormatConflict] = []  // Bound: at most one entry per pair of formats.

    private(set) var first: Column.Example?
    /// The first cell seen of each format family (numbers, dates, times), indexed by family. An element is nil if no
    /// such cell has been seen.
    private var examples: [Column.Example?] = Array(repeating: nil, count: ValueFormat.Family.allCases.count)
    /// The first few distinct strings that no format can parse.
    private var outliers: [Column.Example] = []
    /// The cell that ruled out the last remaining format for this column. Nil if no cell has done so.
    private var eliminatingCell: Column.Example?

    var isEmpty: Bool { integers + numbers + texts == 0 }

    init(name: String, type: ColumnType?, isWanted: Bool, _ conventions: Conventions) {
        (self.name, self.type, self.isWanted, firstYear) = (name, type, isWanted, conventions.firstYear)
        let declared = type == .number ? conventions.decimal : type == .date ? conventions.dates : nil
        let formats = declared.map { [$0] } ?? type?.candidateFormats ?? ValueFormat.allCases
        candidates = formats.map { Candidate(format: $0) }
    }

    // MARK: Cells

    /// Adds one cell to the tally. `field` must be trimmed and not empty.
    mutating func addField(_ field: ArraySlice<UInt8>, rowNumber: Int) {
        func makeExample() -> Column.Example {
            Column.Example(cell: .text(String(decoding: field, as: UTF8.self)), row: rowNumber)
        }
        func digitReplacedByZero(_ byte: UInt8) -> UInt8 { TokenizedText.isDigit(byte) ? UInt8(ascii: "0") : byte }
        if first == nil {
            (first, shape) = (makeExample(), field.map(digitReplacedByZero))
        } else if !shape.isEmpty,
            shape.count != field.count || !zip(shape, field).allSatisfy({ $0 == digitReplacedByZero($1) })
        {
            shape = []
        }
        switch type == nil ? Numeral.form(of: field) : nil {
        case .integer:
            integers += 1
            recordExample(of: .numbers, makeExample: makeExample)
        // The number overflows a double, so treat it as text.
        case .number where Cell(number: field) == nil:
            texts += 1
            candidates = []
            recordExample(of: nil, makeExample: makeExample)
        case .number:
            numbers += 1
            recordExample(of: .numbers, makeExample: makeExample)
            // Use this number to narrow down the candidate formats. In a number such as `1.234`, the point may be a
            // decimal point or a thousands separator. Skip such a number once a format conflict is recorded, because it
            // adds no information.
            if candidates.count > 1, conflicts.isEmpty || !NumberParser.pointMayBeThousandsSeparator(in: field) {
                keepFormats(thatParse: TokenizedText(field), makeExample: makeExample)
            }
        case nil:
            texts += 1
            if type != .text { addTextField(field, makeExample: makeExample) }
        }
    }

    /// Records a sample cell for error messages: as the example of its format family, or as an unparsable cell if
    /// `family` is nil.
    private mutating func recordExample(of family: ValueFormat.Family?, makeExample: () -> Column.Example) {
        if let family {
            if examples[family.rawValue] == nil { examples[family.rawValue] = makeExample() }
        } else if outliers.count < HandlerLimits.exampleCells {
            let new = makeExample()
            if !outliers.contains(where: { $0.cell == new.cell }) { outliers.append(new) }
        }
    }

    private mutating func addTextField(_ field: ArraySlice<UInt8>, makeExample: () -> Column.Example) {
        // Fast path: most dates are ISO dates, which need no full parse.
        if type == nil, ParsedDate.isISODateWithDayUpTo28(field) {
            familyCounts[ValueFormat.Family.dates.rawValue] += 1
            recordExample(of: .dates, makeExample: makeExample)
            return keepFormatsThatParseISODates(makeExample: makeExample)
        }
        // Skip parsing once a long column has proven to be mostly plain text.
        if candidates.isEmpty, texts > 1000, (familyCounts.reduce(0, +) + missingMarkerCount) * 4 < texts { return }
        // Digits with a leading zero are a code, not a number.
        if type == nil, field.first == UInt8(ascii: "0"), field.count > 1, field.allSatisfy(TokenizedText.isDigit) {
            candidates = []
            return recordExample(of: nil, makeExample: makeExample)
        }
        let text = TokenizedText(field)
        keepFormats(thatParse: text, makeExample: makeExample)
        let family = text.flatMap(Self.formatFamily)
        recordExample(of: family, makeExample: makeExample)
        if let family {
            familyCounts[family.rawValue] += 1
        } else if Self.isMissingValueMarker(field) {
            missingMarkerCount += 1
        }
    }

    /// Keeps only the candidate formats that are compatible with an ISO date such as `2024-02-01`.
    private mutating func keepFormatsThatParseISODates(makeExample: () -> Column.Example) {
        if hasDays || candidates.isEmpty { return }
        hasDays = true
        candidates = candidates.compactMap { $0.format.family == .dates ? $0.merged(with: ParsedDate.days) : nil }
        if candidates.isEmpty { eliminatingCell = makeExample() }
    }

    /// Keeps only the candidate formats that parse `text` with a unit that is compatible with the earlier cells.
    private mutating func keepFormats(thatParse text: TokenizedText?, makeExample: () -> Column.Example) {
        if candidates.isEmpty { return }
        var remainingCandidates: [(Candidate, Cell)] = []
        if let text {
            for candidate in candidates {
                guard let parsed = candidate.format.parse(text, twoDigitYearStart: firstYear) else { continue }
                if parsed.hasAmbiguousCentury, ambiguousCenturyCell == nil { ambiguousCenturyCell = makeExample() }
                // In a column declared as `time`, `1:30` means hours and minutes.
                let unit = type == .time ? .none : parsed.unit
                if let joined = candidate.merged(with: unit) { remainingCandidates.append((joined, parsed.value)) }
            }
        }
        candidates = remainingCandidates.map(\.0)
        if remainingCandidates.isEmpty { eliminatingCell = makeExample() }
        for (index, one) in remainingCandidates.enumerated() {
            for other in remainingCandidates[..<index] where one.1 != other.1 {
                let formats = [other.0.format, one.0.format]
                if !conflicts.contains(where: { $0.formats == formats }) {
                    conflicts.append(FormatConflict(formats: formats, cell: makeExample()))
                }
            }
        }
    }

    private static func formatFamily(of text: TokenizedText) -> ValueFormat.Family? {
        for format in [.time, .dayFirst, .monthFirst, .yearFirst, .decimalPoint, .decimalComma] as [ValueFormat] {
            guard let parsed = format.parse(text) else { continue }
            if format.family != .numbers { return format.family }
            // A value such as 192.168.100.200 is an IP address, not a number.
            let isAddress = text.parts.count == 4 && text.parts.allSatisfy { $0.number.map { $0 < 256 } == true }
            return NumberParser.isKnownUnit(parsed.unit) && !isAddress ? .numbers : nil
        }
        return resemblesDate(text) ? .dates : nil
    }

    /// Returns whether `text` looks like a date that has an unsupported part, such as `28.06.2013 CET` or `5-Φεβ-24`.
    private static func resemblesDate(_ text: TokenizedText) -> Bool {
        let parts = text.parts
        if parts.count == 3, parts[1].digits.isEmpty, let day = parts[0].number, parts[2].number != nil {
            return (1...31).contains(day) && parts[1].separator == parts[2].separator
                && "-/.".utf8.contains(parts[1].separator)
        }
        guard let blank = text.bytes.firstIndex(of: 0x20) else { return false }
        return TokenizedText(text.bytes[..<blank]).flatMap { ParsedDate($0, .dayFirst) ?? ParsedDate($0, .monthFirst) }
            != nil
    }

    /// Returns whether `field` is a common marker for a missing value, such as `-`, `..` or `n/a`.
    private static func isMissingValueMarker(_ field: ArraySlice<UInt8>) -> Bool {
        let letters = field.filter { (0x61...0x7A).contains($0 | 0x20) || $0 >= 0x80 }
        if letters.isEmpty { return !field.contains(where: TokenizedText.isDigit) }
        let words = ["na", "nan", "null", "none", "nil", "nd", "ka", "x", "…", "–", "—"]
        return letters.count <= 4 && words.contains(String(decoding: letters, as: UTF8.self).lowercased())
    }

    // MARK: Inference

    /// Whether the column's numbers can be parsed only with a decimal comma.
    var hasDecimalComma: Bool { texts > 0 && remainingCandidates.map(\.format) == [.decimalComma] }

    /// Whether the column contains only numbers such as `1.234`, in which the point could be either a decimal point or
    /// a thousands separator.
    var hasUncertainPoint: Bool { texts == 0 && firstFormatConflict(among: remainingCandidates) != nil }

    /// The candidate formats that can parse all cells, including plain JSON numbers.
    private var remainingCandidates: [Candidate] {
        var remainingCandidates = candidates
        if integers + numbers > 0 {
            remainingCandidates = remainingCandidates.filter { $0.format.family == .numbers }.compactMap {
                $0.merged(with: .none)
            }
        }
        // Prefer dates and times: `9 PM` is a time, not a number with the unit PM.
        if remainingCandidates.contains(where: { $0.format.family != .numbers }) {
            remainingCandidates.removeAll { $0.format.family == .numbers }
        }
        return remainingCandidates
    }

    /// Returns the column with its inferred kind, collation and ambiguity.
    ///
    /// - Parameters:
    ///   - conventions: The formats declared for the file.
    ///   - hasDecimalCommaElsewhere: Whether another column uses a decimal comma.
    func inferColumn(_ conventions: Conventions, hasDecimalCommaElsewhere: Bool) -> Column {
        if isEmpty { return Column(name: name, kind: .empty) }
        var column = Column(name: name, kind: .text, outlier: outliers.first ?? eliminatingCell ?? first)
        if type == .text { return column }
        if type == .number { column.kind = .number }
        if type == nil, texts == 0 {
            column = Column(name: name, kind: numbers == 0 ? .integer : .number)
            if conventions.decimal == .decimalComma || conventions.decimal == nil && hasDecimalCommaElsewhere {
                column.ambiguity = firstFormatConflict(among: remainingCandidates).map {
                    .ambiguous($0.formats, $0.cell)
                }
            }
            return column
        }
        // If all cells are digit strings of the same length, they already sort correctly as text, so the column needs
        // no collation.
        if !shape.isEmpty, shape.allSatisfy({ $0 == UInt8(ascii: "0") }) { return column }
        if ParsedDate.sortsLexically(shape) {
            column.collation = Collation(format: .yearFirst, unit: .none, sortsLexically: true)
            return column
        }

        var remainingCandidates = remainingCandidates
        for declared in [conventions.decimal, conventions.dates]
        where remainingCandidates.contains(where: { $0.format == declared }) {
            remainingCandidates.removeAll { $0.format.family == declared?.family && $0.format != declared }
        }
        if let best = remainingCandidates.first {
            column.collation = Collation(format: best.format, unit: best.unit ?? .none, firstYear: firstYear)
            if let conflict = firstFormatConflict(among: remainingCandidates), type != .number {
                column.ambiguity = .ambiguous(conflict.formats, conflict.cell)
            } else if best.format.family == .dates {
                column.ambiguity = ambiguousCenturyCell.map { .century($0) }
            }
        } else {
            column.ambiguity = mixedValuesAmbiguity
        }
        return column
    }

    private func firstFormatConflict(among candidates: [Candidate]) -> FormatConflict? {
        let remainingCandidates = candidates.map(\.format)
        return conflicts.first { $0.formats.allSatisfy(remainingCandidates.contains) }
    }

    /// A description of the inconsistent cells, if most but not all of the column's values are numbers, dates or times.
    /// Nil otherwise.
    private var mixedValuesAmbiguity: Column.Ambiguity? {
        let numerals = integers + numbers
        func cellCount(inFamily family: ValueFormat.Family) -> Int {
            familyCounts[family.rawValue] + (family == .numbers ? numerals : 0)
        }
        let most = ValueFormat.Family.allCases.max { cellCount(inFamily: $0) < cellCount(inFamily: $1) }
        guard let family = type?.candidateFormats.first?.family ?? most,
            type != nil || cellCount(inFamily: family) * 2 > numerals + texts - missingMarkerCount
        else { return nil }
        if !outliers.isEmpty { return .mixed(family, outliers) }
        let others = examples.enumerated().filter { $0.offset != family.rawValue }.compactMap(\.element)
        return (others.last ?? eliminatingCell).map { .mixed(family, [$0]) }
    }
}
