import Testing

@testable import ApusTaskHandlers

/// Tests that the CSV delimiter is detected, or that the error requests an explicit one.
@Suite(.serialized) struct DelimiterDetectorTests {
    let work: Workspace

    init() throws { work = try Workspace() }

    @Test(arguments: [
        ("Betrag, netto;Ort\n1,5;Ulm\n2,5;Bonn\n", ""), ("1,5;2,5\n3,5;4,5\n", #""header":false"#),
        ("a|b,c\n1|2,3\n", ""),
    ])
    func ambiguousDelimiterMustBeSpecified(text: String, options: String) async throws {
        let input = #""format":"csv","text":\#(quoted(text))\#(options.isEmpty ? "" : ",")\#(options)"#
        let error = try await work.failure("data", "{\"input\":{\(input)}}")
        #expect(error.message.contains("\"delimiter\""), "\(error.message)")
        let delimiter = text.contains("|") ? "|" : ";"
        let result = try await work.run("data", #"{"input":{\#(input),"delimiter":"\#(delimiter)"}}"#)
        #expect(result["columns"]?.elements.count == 2)
    }

    @Test(arguments: [
        "Datum;Betrag\n1.2.2024;1,50\n2.2.2024;2,50\n", "1,50|x\n2,50|y, z\n", "name, first\tage, years\nA, B\t1, 5\n",
        "x;\"a, b\"\ny;\"c, d\"\n",
    ])
    func delimiterIsDetected(text: String) async throws {
        let result = try await work.run("data", #"{"input":{"format":"csv","header":false,"text":\#(quoted(text))}}"#)
        #expect(result["columns"]?.elements.count == 2)
    }
}
