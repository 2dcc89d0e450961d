/// What is learned of a column before its cells are taken: what all of its texts can be read as.
struct ColumnTally {
    /// What is said of a whole file; nil: each column shows it.
    struct Conventions: Sendable {
        var decimal: Reading?
        var dates: Reading?
        /// Of those that are written with two digits.
        var firstYear: Int?

        /// Where the cells do not show it.
        func reading(of type: ColumnType) -> Reading {
            switch type {
            case .number, .text: decimal ?? .point
            case .date: dates ?? .yearFirst
            case .time: .time
            }
        }
    }

    private struct Candidate {
        let reading: Reading
        var unit: Meaning.Unit?

        /// Nil: it reads no column that has this, too.
        func joined(with unit: Meaning.Unit) -> Candidate? {
            guard let own = self.unit else { return Candidate(reading: reading, unit: unit) }
            return own.joined(with: unit).map { Candidate(reading: reading, unit: $0) }
        }
    }

    /// A text that says one thing in one reading, and another thing in another.
    private struct Difference {
        let readings: [Reading]
        let cell: Column.Example
    }

    var name: String
    let type: ColumnType?
    let isWanted: Bool

    private var integers = 0
    private var numbers = 0
    private var texts = 0
    /// Texts that are numbers, dates or times by themselves.
    private var likely = Reading.Family.allCases.map { _ in 0 }
    /// Texts that say that there is no value.
    private var markers = 0
    private var hasDays = false
    /// The first cell with `0` for each digit; empty if another one differs in more than its digits.
    private var shape: [UInt8] = []
    private var candidates: [Candidate]
    private let firstYear: Int?
    private var century: Column.Example?
    private var differences: [Difference] = []  // Bound: one for each pair of readings.

    private(set) var first: Column.Example?
    /// The first cell of each family.
    private var examples: [Column.Example?] = Array(repeating: nil, count: Reading.Family.allCases.count)
    /// The first different texts that nothing can be read from.
    private var odd: [Column.Example] = []
    /// After which no reading was left.
    private var last: Column.Example?

    var isEmpty: Bool { integers + numbers + texts == 0 }

    init(name: String, type: ColumnType?, isWanted: Bool, _ conventions: Conventions) {
        (self.name, self.type, self.isWanted, firstYear) = (name, type, isWanted, conventions.firstYear)
        let said = type == .number ? conventions.decimal : type == .date ? conventions.dates : nil
        let readings = said.map { [$0] } ?? type?.readings ?? Reading.allCases
        candidates = readings.map { Candidate(reading: $0) }
    }

    // MARK: Cells

    /// - Parameter field: without blanks at its ends, and not empty.
    mutating func add(_ field: ArraySlice<UInt8>, row: Int) {
        func example() -> Column.Example {
            Column.Example(cell: .text(String(decoding: field, as: UTF8.self)), row: row)
        }
        func sign(_ byte: UInt8) -> UInt8 { WrittenText.isDigit(byte) ? UInt8(ascii: "0") : byte }
        if first == nil {
            (first, shape) = (example(), field.map(sign))
        } else if !shape.isEmpty, shape.count != field.count || !zip(shape, field).allSatisfy({ $0 == sign($1) }) {
            shape = []
        }
        switch type == nil ? Numeral.form(of: field) : nil {
        case .integer:
            integers += 1
            note(.numbers, example)
        // Beyond a double: nobody can compute with it.
        case .number where Cell(number: field) == nil:
            texts += 1
            candidates = []
            note(nil, example)
        case .number:
            numbers += 1
            note(.numbers, example)
            // The point may stand between groups of digits. Where it is known to be uncertain, another such number says nothing.
            if candidates.count > 1, differences.isEmpty || !WrittenNumber.isOneGroup(field) {
                narrow(by: WrittenText(field), example)
            }
        case nil:
            texts += 1
            if type != .text { addText(field, example) }
        }
    }

    /// - Parameter family: nil: nothing can be read from it.
    private mutating func note(_ family: Reading.Family?, _ example: () -> Column.Example) {
        if let family {
            if examples[family.rawValue] == nil { examples[family.rawValue] = example() }
        } else if odd.count < HandlerLimits.oddCells {
            let new = example()
            if !odd.contains(where: { $0.cell == new.cell }) { odd.append(new) }
        }
    }

    private mutating func addText(_ field: ArraySlice<UInt8>, _ example: () -> Column.Example) {
        // Most dates are such: only the others are read.
        if type == nil, WrittenDate.isPlainDay(field) {
            likely[Reading.Family.dates.rawValue] += 1
            note(.dates, example)
            return narrowToDays(example)
        }
        // Most texts of a long column have told what it is.
        if candidates.isEmpty, texts > 1000, (likely.reduce(0, +) + markers) * 4 < texts { return }
        // A code.
        if type == nil, field.first == UInt8(ascii: "0"), field.count > 1, field.allSatisfy(WrittenText.isDigit) {
            candidates = []
            return note(nil, example)
        }
        let text = WrittenText(field)
        narrow(by: text, example)
        let family = text.flatMap(Self.family)
        note(family, example)
        if let family { likely[family.rawValue] += 1 } else if Self.isMarker(field) { markers += 1 }
    }

    /// As `2024-02-01` does.
    private mutating func narrowToDays(_ example: () -> Column.Example) {
        if hasDays || candidates.isEmpty { return }
        hasDays = true
        candidates = candidates.compactMap { $0.reading.family == .dates ? $0.joined(with: WrittenDate.days) : nil }
        if candidates.isEmpty { last = example() }
    }

    /// Leaves the readings in which the text has a meaning that goes with those of the others.
    private mutating func narrow(by text: WrittenText?, _ example: () -> Column.Example) {
        if candidates.isEmpty { return }
        var left: [(Candidate, Cell)] = []
        if let text {
            for candidate in candidates {
                guard let meaning = candidate.reading.meaning(of: text, firstYear: firstYear) else { continue }
                if meaning.hasOtherCentury, century == nil { century = example() }
                // Who says that a column has times says that `1:30` are hours and minutes.
                let unit = type == .time ? .none : meaning.unit
                if let joined = candidate.joined(with: unit) { left.append((joined, meaning.value)) }
            }
        }
        candidates = left.map(\.0)
        if left.isEmpty { last = example() }
        for (place, one) in left.enumerated() {
            for other in left[..<place] where one.1 != other.1 {
                let readings = [other.0.reading, one.0.reading]
                if !differences.contains(where: { $0.readings == readings }) {
                    differences.append(Difference(readings: readings, cell: example()))
                }
            }
        }
    }

    private static func family(of text: WrittenText) -> Reading.Family? {
        for reading in [.time, .dayFirst, .monthFirst, .yearFirst, .point, .comma] as [Reading] {
            guard let meaning = reading.meaning(of: text) else { continue }
            if reading.family != .numbers { return reading.family }
            // 192.168.100.200 is an address.
            let isAddress = text.parts.count == 4 && text.parts.allSatisfy { $0.number.map { $0 < 256 } == true }
            return WrittenNumber.isKnown(meaning.unit) && !isAddress ? .numbers : nil
        }
        return isLikeDate(text) ? .dates : nil
    }

    /// Whether it would be a date if the rest of it could be read: `28.06.2013 CET`, `5-Φεβ-24`.
    private static func isLikeDate(_ text: WrittenText) -> Bool {
        let parts = text.parts
        if parts.count == 3, parts[1].digits.isEmpty, let day = parts[0].number, parts[2].number != nil {
            return (1...31).contains(day) && parts[1].separator == parts[2].separator
                && "-/.".utf8.contains(parts[1].separator)
        }
        guard let blank = text.bytes.firstIndex(of: 0x20) else { return false }
        return WrittenText(text.bytes[..<blank]).flatMap { WrittenDate($0, .dayFirst) ?? WrittenDate($0, .monthFirst) }
            != nil
    }

    /// `-`, `..`, `n/a`: how tables say that there is no value.
    private static func isMarker(_ field: ArraySlice<UInt8>) -> Bool {
        let letters = field.filter { (0x61...0x7A).contains($0 | 0x20) || $0 >= 0x80 }
        if letters.isEmpty { return !field.contains(where: WrittenText.isDigit) }
        let words = ["na", "nan", "null", "none", "nil", "nd", "ka", "x", "…", "–", "—"]
        return letters.count <= 4 && words.contains(String(decoding: letters, as: UTF8.self).lowercased())
    }

    // MARK: What it is

    /// Whether a comma is the only sign that can be the decimal one.
    var hasDecimalComma: Bool { texts > 0 && left.map(\.reading) == [.comma] }

    /// Whether the points of all its numbers may stand between groups of digits.
    var hasUncertainPoint: Bool { texts == 0 && difference(left) != nil }

    /// What reads all cells, those of JSON included.
    private var left: [Candidate] {
        var left = candidates
        if integers + numbers > 0 {
            left = left.filter { $0.reading.family == .numbers }.compactMap { $0.joined(with: .none) }
        }
        // `9 PM` is a time, and no number of PM.
        if left.contains(where: { $0.reading.family != .numbers }) { left.removeAll { $0.reading.family == .numbers } }
        return left
    }

    /// - Parameters:
    ///   - conventions: of the file.
    ///   - besideCommas: whether another column has the decimal sign `,`.
    func column(_ conventions: Conventions, besideCommas: Bool) -> Column {
        if isEmpty { return Column(name: name, kind: .empty) }
        var column = Column(name: name, kind: .text, odd: odd.first ?? last ?? first)
        if type == .text { return column }
        if type == .number { column.kind = .number }
        if type == nil, texts == 0 {
            column = Column(name: name, kind: numbers == 0 ? .integer : .number)
            if conventions.decimal == .comma || conventions.decimal == nil && besideCommas {
                column.doubt = difference(left).map { .ambiguous($0.readings, $0.cell) }
            }
            return column
        }
        // By letters is right, whatever they are.
        if !shape.isEmpty, shape.allSatisfy({ $0 == UInt8(ascii: "0") }) { return column }
        if WrittenDate.isInOrder(shape) {
            column.scale = Scale(reading: .yearFirst, unit: .none, isInOrder: true)
            return column
        }

        var left = left
        for said in [conventions.decimal, conventions.dates] where left.contains(where: { $0.reading == said }) {
            left.removeAll { $0.reading.family == said?.family && $0.reading != said }
        }
        if let best = left.first {
            column.scale = Scale(reading: best.reading, unit: best.unit ?? .none, firstYear: firstYear)
            if let difference = difference(left), type != .number {
                column.doubt = .ambiguous(difference.readings, difference.cell)
            } else if best.reading.family == .dates {
                column.doubt = century.map { .century($0) }
            }
        } else {
            column.doubt = mixture
        }
        return column
    }

    private func difference(_ candidates: [Candidate]) -> Difference? {
        let left = candidates.map(\.reading)
        return differences.first { $0.readings.allSatisfy(left.contains) }
    }

    /// Most of the values are of one family, and not all.
    private var mixture: Column.Doubt? {
        let numerals = integers + numbers
        func count(_ family: Reading.Family) -> Int { likely[family.rawValue] + (family == .numbers ? numerals : 0) }
        let most = Reading.Family.allCases.max { count($0) < count($1) }
        guard let family = type?.readings.first?.family ?? most,
            type != nil || count(family) * 2 > numerals + texts - markers
        else { return nil }
        if !odd.isEmpty { return .mixed(family, odd) }
        let others = examples.enumerated().filter { $0.offset != family.rawValue }.compactMap(\.element)
        return (others.last ?? last).map { .mixed(family, [$0]) }
    }
}
