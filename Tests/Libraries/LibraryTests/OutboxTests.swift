import Apus
import Testing

@Suite struct OutboxTests {
    struct Note: TaskParameters {
        static let taskType = "note"
        static let options = TaskOptions(queue: "mail")
        var text = ""
    }

    private let client = Client(cluster: ScriptedNode())

    @Test func orderingKeyMovesToItsColumn() throws {
        let row = try client.outboxRow(for: Note(), options: TaskOptions(orderingKey: "customer-7"))
        #expect(row.orderingKey == "customer-7")
        #expect(row.task == #"{"payload":{"text":""},"queue":"mail","task_type":"note"}"#)
        #expect(try row.key != client.outboxRow(for: Note()).key)
    }

    @Test func payloadSizeIsLimited() throws {
        let text = String(repeating: "x", count: (1 << 20) - #"{"text":""}"#.count)
        _ = try client.outboxRow(for: Note(text: text))
        #expect(throws: Refused.self) { try client.outboxRow(for: Note(text: text + "x")) }
    }
}
