import Testing

@testable import ApusClientCommands

/// Output adapts to a narrow terminal, and to the name by which the program was invoked.
struct OutputAdaptationTests {
    @Test(arguments: 34...70) func narrowTableShrinksWidestColumnAndKeepsProtectedColumn(width: Int) {
        var table = TextTable(columns: [
            .init(title: "name"), .init(title: "when"), .init(title: "next", isNeverTruncated: true),
        ])
        table.rows = [["a-long-name-of-a-schedule-of-ours", "every 5 s", "2030-01-31 08:30"]]
        let row = table.renderLines(width: width, terminal: .plain)[1]
        #expect(row.count == min(width, 62) && row.hasSuffix("  2030-01-31 08:30"))
        #expect(row.contains("every 5 s") || width < 39, "\(row)")
    }

    @Test func hintsUseInvokedProgramName() {
        let hint = "apus waits; `apus recover` tells more. Make one first: apus token add"
        #expect(substituteProgramName(in: hint, with: "apus") == hint)
        #expect(
            substituteProgramName(in: hint, with: "./cluster")
                == "apus waits; `./cluster recover` tells more. Make one first: ./cluster token add")
    }
}
