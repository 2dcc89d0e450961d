import ApusPrimitives
import Testing

@testable import ApusHTTPAPI

@Suite struct CanonicalJSONTests {
    private func canonical(_ text: String) -> [UInt8]? { CanonicalJSON.canonicalize(Array(text.utf8)) }

    /// Returns a random document. `contentGenerator` determines the values, and `formatGenerator` determines
    /// whitespace, escapes and member order. Numbers in the document count up from `number`.
    private func randomDocument(
        depth: Int, _ contentGenerator: inout SeededGenerator, _ formatGenerator: inout SeededGenerator,
        _ number: inout Int
    ) -> String {
        let blank = Bool.random(using: &formatGenerator) ? " \n" : ""
        let kind = depth == 0 ? 3 : Int.random(in: 0...(depth < 4 ? 3 : 1), using: &contentGenerator)
        if kind == 0 { return blank + (Bool.random(using: &formatGenerator) ? #""é/""# : #""\u00e9\/""#) }
        number += 1
        if kind == 1 { return blank + "\(number)" + blank }
        let values = (0..<Int.random(in: 0...4, using: &contentGenerator)).map { _ in
            randomDocument(depth: depth + 1, &contentGenerator, &formatGenerator, &number)
        }
        if kind == 2 { return "[\(values.joined(separator: ","))\(blank)]" }
        let members = (values + ["\(number)"]).enumerated().map { index, value in
            (Bool.random(using: &formatGenerator) ? "\"k" : "\"\\u006b") + "\(index)\"\(blank):\(value)"
        }
        return "{\(members.shuffled(using: &formatGenerator).joined(separator: ","))}"
    }

    @Test(arguments: 1...200 as ClosedRange<UInt64>) func equivalentDocumentsHaveTheSameCanonicalForm(seed: UInt64)
        throws
    {
        func formattedDocument(_ formatSeed: UInt64, from first: Int = 0) -> String {
            var (contentGenerator, formatGenerator, number) = (
                SeededGenerator(seed: seed), SeededGenerator(seed: formatSeed), first
            )
            return randomDocument(depth: 0, &contentGenerator, &formatGenerator, &number)
        }
        let one = try #require(canonical(formattedDocument(seed + 1000)))
        #expect(one == canonical(formattedDocument(seed + 2000)) && one == CanonicalJSON.canonicalize(one))
        #expect(one != canonical(formattedDocument(seed + 1000, from: 1)))
        #expect(CanonicalJSON.canonicalize(Array(one.dropLast(1 + Int(seed) % one.count))) == nil)
    }

    @Test(arguments: [
        ("1", "1.0"), ("[1,2]", "[2,1]"), ("9007199254740993", "9007199254740992"), (#"{"a":null}"#, "{}"),
        (#"{"a":1,"a":2}"#, #"{"a":2,"a":1}"#), (#""\u00e9""#, #""e\u0301""#), (#"["a,b"]"#, #"["a","b"]"#),
    ])
    func distinguishableDocumentsHaveDifferentCanonicalForms(one: String, other: String) throws {
        #expect(try #require(canonical(one)) != #require(canonical(other)))
    }

    @Test func unpairedSurrogateHasNoCanonicalForm() { #expect(canonical(#""\ud800""#) == nil) }
}
