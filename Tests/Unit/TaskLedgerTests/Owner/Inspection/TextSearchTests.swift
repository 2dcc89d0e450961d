import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct TextSearchTests {
    private static func makeRecord(_ spec: TaskSpec) throws -> TaskRecord {
        let id = try #require(TaskID("01a2af47-852b-7352-8000-0c3c4711da44"))
        return TaskRecord(Acceptance(id: id, spec: spec, enqueuedAt: .zero, due: nil, expires: nil))
    }

    @Test(arguments: [
        ("INVOICE", true), ("mail.e", true), ("Customer=7", true), ("müller", true), ("MÜLLER", true), ("lane", true),
        ("01A2", true), ("01a2af47-85", true), ("4711da44", true), ("4711", false), ("01a", false), ("secret", false),
        ("customer=8", false),
    ])
    func searchMatchesSubstringsOfTaskFields(text: String, isFound: Bool) throws {
        let spec = TaskSpec(
            type: "send-invoice", payload: Array(#""secret""#.utf8), queue: "mail.eu",
            metadata: [.init(key: "customer", value: "7"), .init(key: "name", value: "Frau Müller")],
            orderingKey: "the-lane")
        #expect(TextSearch(text).matches(try Self.makeRecord(spec)) == isFound)
        #expect(
            TextSearch(text).matches(try Self.makeRecord(spec), includingPayload: true) == (isFound || text == "secret")
        )
    }

    @Test func searchAgreesWithACaseInsensitiveSubstringCheck() {
        var random = SeededGenerator(seed: 1)
        let letters = Array("aaAAbBäÄ@`")
        func randomText(_ longest: Int) -> String {
            String(
                (0..<Int.random(in: 1...longest, using: &random)).compactMap { _ in
                    letters.randomElement(using: &random)
                })
        }
        for _ in 0..<2000 {
            let (needle, haystack) = (randomText(4), randomText(24))
            #expect(
                TextSearch(needle).matches(haystack) == haystack.lowercased().contains(needle.lowercased()),
                "\(needle) in \(haystack)")
        }
    }
}
