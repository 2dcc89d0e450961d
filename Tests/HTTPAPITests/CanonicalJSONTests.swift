import ApusPrimitives
import Testing

@testable import ApusHTTPAPI

@Suite struct CanonicalJSONTests {
    private func canonical(_ text: String) -> [UInt8]? { CanonicalJSON.canonicalize(Array(text.utf8)) }

    /// A document whose meaning follows from `meaning`, and whose spelling from `spelling`. Its numbers count up.
    private func document(
        depth: Int, _ meaning: inout SeededGenerator, _ spelling: inout SeededGenerator, _ number: inout Int
    ) -> String {
        let blank = Bool.random(using: &spelling) ? " \n" : ""
        let kind = depth == 0 ? 3 : Int.random(in: 0...(depth < 4 ? 3 : 1), using: &meaning)
        if kind == 0 { return blank + (Bool.random(using: &spelling) ? #""é/""# : #""\u00e9\/""#) }
        number += 1
        if kind == 1 { return blank + "\(number)" + blank }
        let values = (0..<Int.random(in: 0...4, using: &meaning)).map { _ in
            document(depth: depth + 1, &meaning, &spelling, &number)
        }
        if kind == 2 { return "[\(values.joined(separator: ","))\(blank)]" }
        let members = (values + ["\(number)"]).enumerated().map { place, value in
            (Bool.random(using: &spelling) ? "\"k" : "\"\\u006b") + "\(place)\"\(blank):\(value)"
        }
        return "{\(members.shuffled(using: &spelling).joined(separator: ","))}"
    }

    @Test(arguments: 1...200 as ClosedRange<UInt64>) func onlyTheMeaningCounts(seed: UInt64) throws {
        func spelled(_ way: UInt64, from first: Int = 0) -> String {
            var (meaning, spelling, number) = (SeededGenerator(seed: seed), SeededGenerator(seed: way), first)
            return document(depth: 0, &meaning, &spelling, &number)
        }
        let one = try #require(canonical(spelled(seed + 1000)))
        #expect(one == canonical(spelled(seed + 2000)) && one == CanonicalJSON.canonicalize(one))
        #expect(one != canonical(spelled(seed + 1000, from: 1)))
        #expect(CanonicalJSON.canonicalize(Array(one.dropLast(1 + Int(seed) % one.count))) == nil)
    }

    @Test(arguments: [
        ("1", "1.0"), ("[1,2]", "[2,1]"), ("9007199254740993", "9007199254740992"), (#"{"a":null}"#, "{}"),
        (#"{"a":1,"a":2}"#, #"{"a":2,"a":1}"#), (#""\u00e9""#, #""e\u0301""#), (#"["a,b"]"#, #"["a","b"]"#),
    ])
    func whatAReaderCanTellApartDiffers(one: String, other: String) throws {
        #expect(try #require(canonical(one)) != #require(canonical(other)))
    }

    @Test func halfACharacterHasNoMeaning() { #expect(canonical(#""\ud800""#) == nil) }
}
