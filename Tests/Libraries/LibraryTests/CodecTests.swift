import Apus
import Foundation
import Testing

@Suite struct CodecTests {
    struct Secret: TaskParameters {
        static let taskType = "pay.card"
        var text = "swordfish"
    }

    private static func codec(key: UInt8 = 7, types: [String] = ["*"]) throws -> PayloadCodec {
        try PayloadCodec(types: types, encode: { Data($0.map { $0 ^ key }) }, decode: { Data($0.map { $0 ^ key }) })
    }

    private static func encoded(_ json: String) -> String {
        #"{"apus:encoded":"\#(Data(json.utf8.map { $0 ^ 7 }).base64EncodedString())"}"#
    }

    private static let submissions: [@Sendable (Client) async throws -> Void] = [
        { try await $0.submit(Secret()) },
        { try await $0.submit(contentsOf: [Secret()]) },
        { try await $0.schedule("nightly", .every(.seconds(5)), Secret(), isPaused: false) },
        { try await $0.task(Secret.self, id: "1").retry(with: Secret()) },
        { try await $0.workflow(id: "1").retry(with: ["step": Secret()]) },
        { try await $0.complete("1", with: Secret()) },
        { try await $0.signal("paid", Secret()) },
        { try await $0.call("POST", "/api/tasks", RawJSON(#"{"type": "pay.card", "data": {"text":"swordfish"}}"#)) },
        { client in
            var workflow = WorkflowBuilder()
            try workflow.add("step", Secret(), undo: Secret())
            try workflow.on(.failure, Secret())
            try workflow.add("inner", workflow.nested())
            try await client.submit(workflow)
        },
    ]

    @Test(arguments: submissions.indices) func noRequestHasThePlaintext(index: Int) async throws {
        let node = ScriptedNode { _ in throw Refused(status: 422, detail: "recorded") }
        await #expect(throws: Refused.self) {
            try await Self.submissions[index](Client(cluster: node, codec: Self.codec()))
        }
        let body = try #require(node.bodies.first)
        #expect(body.contains(Self.encoded(#"{"text":"swordfish"}"#)) && !body.contains("swordfish"), "\(body)")
    }

    @Test(arguments: [(["pay.*"], true), (["pay"], false), ([], false)]) func typesSelectWhatIsEncoded(
        types: [String], isEncoded: Bool
    ) throws {
        let row = try Client(cluster: ScriptedNode(), codec: Self.codec(types: types)).outboxRow(for: Secret())
        #expect(row.task.contains("swordfish") != isEncoded)
    }

    @Test func requestsThatCannotBeEncodedAreRefused() async throws {
        let node = ScriptedNode()
        let client = Client(cluster: node, codec: try Self.codec())
        await #expect(throws: Refused.self) {
            try await client.submit(Secret(), options: TaskOptions(unique: .keep("{{payload.text}}")))
        }
        await #expect(throws: Refused.self) {
            try await client.call("POST", "/api/tasks/1/retry", ["payload": Secret()])
        }
        #expect(node.bodies.isEmpty)
        #expect(throws: Undecodable.self) { try PayloadCodec(encode: { $0 + [1] }, decode: { $0 }) }
    }

    @Test func workerEncodesResultsCheckpointsAndFiles() async throws {
        let node = ScriptedNode()
        let secretive = handlers { context in
            try await context.step("large") { String(repeating: "swordfish", count: 1000) }
            return try await context.step("small") { "swordfish" }
        }
        let outcome = try await node.run(secretive, codec: Self.codec(), #""payload": \#(Self.encoded("{}"))"#)[0]
        #expect(outcome["result"]?.description == Self.encoded(#""swordfish""#))
        #expect(
            node.bodies.count == 3
                && node.bodies.allSatisfy { $0.contains("apus:encoded") && !$0.contains("swordfish") })
    }

    @Test(arguments: ["payload", "checkpoint"], [nil, 8] as [UInt8?]) func missingOrWrongKeyFailsBeforeTheHandler(
        member: String, key: UInt8?
    ) async throws {
        let outcome = try await ScriptedNode().run(
            handlers { _ in "ran" }, codec: key.map { try Self.codec(key: $0) }, "\"\(member)\": \(Self.encoded("{}"))")[
                0]
        #expect(
            outcome["error"]?["type"]?.string == "undecodable" && outcome["error"]?["retryable"]?.description == "true")
    }

    @Test func decodingErrorQuotesNoValue() async throws {
        struct Dated: TaskParameters {
            static let taskType = "job"
            var date: Date
        }
        var handlers = Handlers()
        handlers.add(Dated.self) { _, _ in }
        let outcome = try await ScriptedNode().run(
            handlers, codec: Self.codec(), #""payload": \#(Self.encoded(#"{"date":"swordfish"}"#))"#)[0]
        #expect(outcome["error"]?["type"]?.string == "invalid_payload" && !outcome.description.contains("swordfish"))
    }
}
