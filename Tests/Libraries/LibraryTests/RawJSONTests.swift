import Apus
import ApusMutator
import ApusTesting
import Foundation
import Testing

@Suite struct RawJSONTests {
    struct Carrier: TaskParameters, Equatable {
        static let taskType = "carrier"
        typealias Output = [Carrier]
        var value: RawJSON
        var list: [RawJSON] = []
        var table: [String: [Int: RawJSON]] = [:]
    }

    static let samples = [
        "null", "true", "-0", "1E+400", "1.234567890123456789012345678901234567890123456789", "18446744073709551617",
        String(repeating: "9", count: 400), #""a\"b\\""#, #""\ud83d\ude00\u0000\/é""#,
        #"{"b": 1.0, "a": [ {}, [] ], "b": 2}"#,
        #"{"\u00e9":1,"e\u0301":2}"#,
    ]

    @Test(arguments: samples) func valueIsUnchangedWhereverItTravels(text: String) async throws {
        let value = try RawJSON(text)
        let carrier = Carrier(value: value, list: [.null, value], table: ["a\"é": [7: value]])
        var handlers = Handlers()
        handlers.add(Carrier.self) { task, context in
            guard let parent = context.parents.first else {
                if let saved = try context.saved(Carrier.self) { return [saved] }
                try await context.save(task)
                throw Later(.zero)
            }
            let step = try await context.step("step") { task }
            let signal = try await context.wait(forSignal: "signal", as: Carrier.self)
            return try await parent.result([Carrier].self) + [task, step] + (signal.map { [$0] } ?? [])
        }
        let cluster = TestCluster(handlers)
        let parent = try await cluster.client.submit(carrier)
        let child = try await cluster.client.submit(carrier, options: TaskOptions(dependsOn: [parent.id]))
        await cluster.run()
        try await cluster.client.signal("signal", carrier)
        #expect(try await child.result() == Array(repeating: carrier, count: 4))
        #expect(value.description == text)
    }

    /// Whatever is accepted must pass through Foundation's encoder and decoder inside a document.
    @Test func mutatedTextIsRejectedOrPassesUnchanged() async throws {
        var mutator = Mutator(
            texts: Self.samples, words: ["\\", "\"", "[", "]", "{", "}", ",", ":", "\\u", "e", "-", "."])
        let acceptedCount = try await mutator.run(3000) { bytes throws in
            guard let value = try? RawJSON(validating: Data(bytes)) else {
                _ = (RawJSON(unchecked: Data(bytes)).members, RawJSON(unchecked: Data(bytes)).elements)
                return false
            }
            let copy = try RawJSON(encoding: ["k": [value, value]]).decode([String: [RawJSON]].self)
            #expect(copy == ["k": [value, value]])
            return true
        }
        #expect(acceptedCount > 100)
    }

    @Test(arguments: [
        "", " ", "01", "1.", "-", "+1", "1e", "nul", "1 2", #"1,"a":2"#, "[1,]", "{1:2}", #"{"a"}"#, #""\x""#,
        #""\u12""#, "\"\n\"", "\"", "NaN",
    ])
    func invalidTextIsRejected(text: String) { #expect(throws: DecodingError.self) { try RawJSON(text) } }

    @Test func nestingIsLimited() throws {
        func nested(_ depth: Int) -> String {
            String(repeating: "[", count: depth) + String(repeating: "]", count: depth)
        }
        _ = try RawJSON(nested(512))
        #expect(throws: DecodingError.self) { try RawJSON(nested(513)) }
    }

    @Test func otherCodersSeeAnOrdinaryValue() throws {
        let text = #"[1.234567890123456789,18446744073709551617,0.1,-5,"a",{"b":null}]"#
        let value = try JSONDecoder().decode(RawJSON.self, from: Data(text.utf8))
        #expect(value.description == text)
        #expect(String(decoding: try JSONEncoder().encode(value), as: UTF8.self) == text)
    }

    @Test func valueThatSwiftCannotRepresentAffectsOnlyItsOwnTask() async throws {
        let parents =
            #""parents": [{"id": "2", "status": "completed", "result": \#(String(repeating: "9", count: 400))}]"#
        let outcomes = try await ScriptedNode().run(
            handlers { _ in "done" }, parents, "", #""metadata": {"a": "\ud800"}"#)
        #expect(
            outcomes.map { $0["result"]?.string ?? $0["error"]?["type"]?.string } == ["done", "done", "invalid_task"])
    }

    @Test func decimalSentAsAStringIsExplained() async throws {
        struct Price: TaskParameters {
            static let taskType = "job"
            var value: Decimal
        }
        var handlers = Handlers()
        handlers.add(Price.self) { _, _ in }
        let outcome = try await ScriptedNode().run(handlers, #""payload": {"value": "19.99"}"#)[0]
        #expect(
            outcome["error"]?["message"]?.string?.hasSuffix(
                "payload.value: expected Decimal as a JSON number, not a string") == true)
    }

    @Test func compensationsAndCallbacksAreEncodedWithTheirKeys() throws {
        var workflow = WorkflowBuilder()
        try workflow.add("first", Job(), undo: Job(), undoOptions: TaskOptions(orderingKey: "account"))
        try workflow.on(.always, Job(), options: TaskOptions(fairnessKey: "tenant"))
        let json = try RawJSON(encoding: workflow.nested()).description
        #expect(json.contains(#""compensate":{"ordering_key":"account","#))
        #expect(json.contains(#""always":{"fairness_key":"tenant","#))
    }

    /// Idempotency compares bytes, so these must stay the same in every release.
    @Test func nestedWorkflowHasSortedMembersAndExactNumbers() async throws {
        var workflow = WorkflowBuilder("inner")
        try workflow.add("first", Carrier(value: try RawJSON("1.234567890123456789")), undo: Job())
        let expected = """
            {"name":"inner","on_task_failure":"stop","tasks":[{"compensate":{"payload":{},"retry":{"backoff":"none"},\
            "task_type":"job"},"payload":{"list":[],"table":{},"value":1.234567890123456789},"ref":"first","task_type":"carrier"}]}
            """
        #expect(try RawJSON(encoding: workflow.nested()).description == expected)
    }
}
