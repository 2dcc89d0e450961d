import ApusTaskExecution
import Testing

@testable import ApusTaskHandlers

@Suite struct JSONParserTests {
    private static let odd = Array(#"{"url":"u","json":{"a":1,"a":2,"b":[1e400]}}"#.utf8)

    /// What a client was told is accepted can be sent on, though no reader of ours could hold it.
    @Test func whatIsHandedOnIsNotRefused() throws {
        #expect(throws: HandlerError.self) { try JSONParser.parse(Self.odd) }
        _ = try JSONParser.parse(Self.odd, handingOn: "json")
        let members = try JSONParser.members(of: Self.odd)
        #expect(members["json"].map { String(decoding: $0, as: UTF8.self) } == #"{"a":1,"a":2,"b":[1e400]}"#)
    }

    @Test func itIsJSONAllTheSame() {
        for text in [#"{"json":{"a":01}}"#, #"{"json":[1,]}"#, #"{"json":1,"json":2}"#, #"{"url":1e400,"json":1}"#] {
            #expect(throws: HandlerError.self) { try JSONParser.parse(Array(text.utf8), handingOn: "json") }
        }
    }

    @Test(
        arguments: [
            (" ", "it is empty", 1), ("[", "it ends inside a value", 1), ("[1,", "it ends inside a value", 3),
            ("{", "expected a member's name", 1), ("{a", "expected a member's name", 1),
            (#"{"a":1,}"#, "expected a member's name", 7), ("[1,]", "expected a value", 3),
            ("nul", "expected a value", 0),
            ("[1", "expected , or ]", 2), ("[1 2", "expected , or ]", 3), ("[{},01]", "expected , or ]", 5),
            (#"{"a":1"#, "expected , or }", 6), (#"{"a":1]"#, "expected , or }", 6), (#"{"a" 1"#, "expected :", 5),
            ("1 2", "something follows the document", 2), ("1.", "expected a digit", 2),
            ("\"a", "it ends inside a string", 2), ("\"\n", "a control character inside a string", 1),
            (#""\u12""#, "expected four hexadecimal digits", 1), (#""\ud800""#, "a lone surrogate", 1),
            (#""\x""#, "unknown escape", 1), (#"{"a":1,"a" :2}"#, #"the name "a" stands twice in one object"#, 10),
        ] as [(String, String, Int)])
    func errorsKeepTheirWords(text: String, words: String, offset: Int) {
        let error = #expect(throws: HandlerError.self) { try JSONParser.parse(Array(text.utf8)) }
        #expect(error?.message == "not valid JSON: \(words) (at byte \(offset))")
    }

    @Test func onlyObjectsHaveMembers() {
        let error = #expect(throws: HandlerError.self) { try JSONParser.members(of: Array("[]".utf8)) }
        #expect(error?.message == "not valid JSON: expected an object (at byte 0)")
    }

    /// To a client these are two names.
    @Test func namesAreTheirBytes() throws {
        let value = try JSONParser.parse(Array(#"{"\#u{E9}":1,"e\#u{301}":2}"#.utf8))
        guard case .object(let members) = value else { return }
        #expect(members.count == 2)
    }

    @Test(arguments: [
        ("\u{FEFF} [1, 2]\r\n", "[1, 2]"), (#"{"a":1,"b":1e999}"#, #"{"a":1,"b":1e999}"#), ("1 2", #""1 2""#),
    ])
    func anAnswerBecomesAResultThatFitsIntoADocument(answer: String, result: String) {
        #expect(JSONParser.result(of: Array(answer.utf8)) == Array(result.utf8))
    }
}
