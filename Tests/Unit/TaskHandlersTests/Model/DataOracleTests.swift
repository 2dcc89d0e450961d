import ApusPrimitives
import ApusTaskExecution
import Foundation
import Testing

@testable import ApusTaskHandlers

/// Compares results on random input with Python's csv module and NumPy.
@Suite struct DataOracleTests {
    @Test(.enabled(if: Oracle.hasPython, "python3 is missing")) func csvReaderAgreesWithPython() throws {
        var generator = SeededGenerator(seed: 7)
        let alphabet = Array("aé,,\"\"\n\r x;").map(String.init) + ["\r\n", "\"a\"", "\"\""]
        var cases: [OrderedJSON] = []
        for _ in 0..<3000 {
            let length = Int.random(in: 0...14, using: &generator)
            let text = (0..<length).compactMap { _ in alphabet.randomElement(using: &generator) }.joined()
            var read = OrderedJSON.null
            // Rejected input is compared too, as null.
            if let records = try? Self.records(text) {
                read = .array(records.map { .array($0.map { .string($0) }) })
            }
            cases.append(.array([.string(text), read]))
        }
        let script = """
            import csv, io
            faults, refused = [], 0
            for text, read in data:
                try:
                    rows = [row for row in csv.reader(io.StringIO(text, newline=''), strict=True) if row]
                    expected = rows
                except csv.Error:
                    expected = None
                refused += expected is None
                if read != expected: faults.append([text, read, expected])
            answer({'faults': faults, 'refused': refused})
            """
        let verdict = try Oracle.evaluate(script, .array(cases))
        #expect(verdict["faults"] == .array([]))
        // The cases must include both accepted and rejected input.
        let refused = try #require(verdict["refused"]?.count)
        #expect((100...2900).contains(refused))
    }

    private static func records(_ text: String) throws -> [[String]] {
        var reader = CSVReader(
            try TextInput(.bytes(Array(text.utf8)), nil, at: "the CSV"), delimiter: UInt8(ascii: ","), at: "the CSV")
        var records: [[String]] = []
        while try reader.advanceToNextRecord() {
            records.append(try (0..<reader.fieldCount).map { try reader.fieldText(atIndex: $0) })
        }
        return records
    }

    @Test(
        .enabled(if: Oracle.hasNumPy, "needs NumPy, which scripts/test --rest installs"),
        arguments: 1...4 as ClosedRange<UInt64>)
    func aggregatesAgreeWithNumPy(seed: UInt64) async throws {
        var generator = SeededGenerator(seed: seed)
        var csv = "group,whole,real,wild\n"
        for _ in 0..<3000 {
            let group = ["a", "b", "c", ""].randomElement(using: &generator) ?? ""
            let whole = Int.random(in: -1_000_000...1_000_000, using: &generator)
            let real = Double.random(in: 100...101, using: &generator)
            // These values include large terms that nearly cancel.
            let scale = ([1e-3, 1, 1e12] as [Double]).randomElement(using: &generator) ?? 1
            let wild = Double.random(in: -1...1, using: &generator) * scale
            csv += "\(group),\(whole),\(real),\(Int.random(in: 0..<9, using: &generator) == 0 ? "" : String(wild))\n"
        }
        var aggregates: [OrderedJSON] = []
        for column in ["whole", "real", "wild"] {
            for operation in ["count", "sum", "mean", "min", "max", "median", "std", "var"] {
                aggregates.append(.object([.init("op", .string(operation)), .init("column", .string(column))]))
            }
            for operation in ["std", "var"] {
                aggregates.append(
                    .object([
                        .init("op", .string(operation)), .init("column", .string(column)), .init("ddof", .integer(1)),
                        .init("as", .string("sample_\(operation)_\(column)")),
                    ]))
            }
        }
        let work = try Workspace()
        let result = try await work.run(
            "data",
            OrderedJSON.object([
                .init("input", .object([.init("format", .string("csv")), .init("text", .string(csv))])),
                .init("group_by", .array([.string("group")])), .init("aggregate", .array(aggregates)),
            ]).rendered)
        let script = """
            import csv, io, math, numpy
            rows = list(csv.DictReader(io.StringIO(data['csv'])))
            figures = {'count': len, 'sum': math.fsum, 'mean': numpy.mean, 'min': numpy.min, 'max': numpy.max,
                       'median': numpy.median, 'std': numpy.std, 'var': numpy.var,
                       'sample_std': lambda v: numpy.std(v, ddof=1), 'sample_var': lambda v: numpy.var(v, ddof=1)}
            worst, compared = 0, 0
            for group in data['result']['rows']:
                for column in ('whole', 'real', 'wild'):
                    members = [r for r in rows if r['group'] == (group['group'] or '') and r[column]]
                    values = numpy.array([float(r[column]) for r in members])
                    for name, figure in figures.items():
                        have, want = group[name + '_' + column], float(figure(values))
                        # numpy's mean is rounded against the size of its terms, not of the result.
                        scale = numpy.abs(values).mean() if name == 'mean' else abs(want)
                        worst, compared = max(worst, abs(have - want) / scale), compared + 1
            answer([worst, compared, type(data['result']['rows'][0]['sum_whole']).__name__])
            """
        let response = try Oracle.evaluate(
            script, .object([.init("csv", .string(csv)), .init("result", result)])
        ).elements
        #expect(response.count == 3)
        let worst = try #require(response.first.flatMap { Cell($0)?.double })
        #expect(worst < 1e-12)
        #expect(response[1] == .integer(4 * 3 * 10))
        #expect(response[2] == .string("int"))
    }
}
