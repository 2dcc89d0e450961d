import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

extension APICluster {
    /// Sends a POST request that must succeed, and returns the ID in the response, or an empty string if there is none.
    @discardableResult
    func post(
        _ path: String, _ body: String = "", at node: Int? = nil, sourceLocation: SourceLocation = #_sourceLocation
    ) throws -> String {
        let response = try request("POST", path, body, at: node)
        try #require(response.status < 300, "\(response.text)", sourceLocation: sourceLocation)
        return response["id"] ?? ""
    }

    @discardableResult
    func submit(_ fields: String = "", at node: Int? = nil) throws -> String {
        try post("/api/tasks", #"{"task_type": "work"\#(fields.isEmpty ? "" : ", " + fields)}"#, at: node)
    }

    /// Submits a workflow. `steps` maps each ref to the step's additional JSON fields.
    @discardableResult
    func submitWorkflow(_ steps: KeyValuePairs<String, String>, _ members: String = "") throws -> String {
        let tasks = steps.map { ref, fields in
            let type = fields.contains(#""apus."#) ? "" : #", "task_type": "work""#
            return #"{"ref": "\#(ref)"\#(type)\#(fields.isEmpty ? "" : ", " + fields)}"#
        }
        return try post(
            "/api/workflows", #"{"tasks": [\#(tasks.joined(separator: ","))]\#(members.isEmpty ? "" : ", " + members)}"#
        )
    }

    func get(_ id: String) throws -> Response { try request("GET", "/api/tasks/\(id)") }

    func wait(for id: String, toBe status: String) throws {
        try wait(for: "\(id) to be \(status)") { try get(id)["status"] == status }
    }

    func stepID(_ ref: String, of workflow: String) throws -> String {
        let id = try #require(TaskID(workflow))
        return try #require(
            try callService { try? await $0.workflows.stepIDsByRef(includingRefs: [ref], inWorkflow: id)[ref] }
        ).description
    }

    /// Acts as a worker until no task is ready. Returns the ref of each task that ran, or its payload if it has no ref.
    @discardableResult
    func runReadyTasks(failing: Set<String> = []) throws -> [String] {
        var ran: [String] = []
        while true {
            world.run(for: .milliseconds(300))
            let tasks = try leaseReadyTasks()
            guard !tasks.isEmpty else { return ran }
            for task in tasks {
                var name = task.spec.workflow?.ref ?? String(decoding: task.spec.payload, as: UTF8.self)
                if case .compensation? = task.spec.workflow?.role { name = "undo " + name }
                ran.append(name)
                let failure = TaskFailure(type: "test", message: "failed", isRetryable: false)
                try reportOutcome(task.lease, failing.contains(name) ? .failed(failure) : .completed(Array("1".utf8)))
            }
        }
    }

    /// Completes `count` unrelated tasks on each node.
    func completeUnrelatedTasks(_ count: Int) throws {
        for node in world.nodes.indices {
            for _ in 0..<count { try post("/api/tasks", #"{"task_type": "run_number"}"#, at: node) }
        }
        world.run(for: .seconds(1))
    }
}

extension APICluster {
    func createQueue(_ name: String, _ attributes: [String: String] = [:]) throws {
        let all = attributes.merging(name.hasSuffix(".fifo") ? ["FifoQueue": "true"] : [:]) { given, _ in given }
        let members = all.map { "\($0.key.debugDescription): \($0.value.debugDescription)" }.sorted().joined(
            separator: ", ")
        let response = try sqs("CreateQueue", name, #""Attributes": {\#(members)}"#)
        try #require(response.status == 200, "\(response.text)")
    }

    /// Creates a queue that moves a message to `deadLetters` after one receive.
    func createQueue(_ name: String, deadLetters: String) throws {
        try createQueue(
            name,
            ["RedrivePolicy": #"{"deadLetterTargetArn": "arn:aws:sqs:r:0:\#(deadLetters)", "maxReceiveCount": 1}"#])
    }

    /// Receives without deleting, until all messages are in the dead-letter queue.
    func failAllMessages(of queue: String) throws {
        while try !receive(from: queue, visibility: 0).isEmpty {}
    }

    /// Receives and deletes messages until none is visible.
    func takeAllMessages(of queue: String) throws -> [ReceivedMessage] {
        var all: [ReceivedMessage] = []
        while case let messages = try receive(from: queue), !messages.isEmpty {
            for message in messages { try delete(message, from: queue) }
            all += messages
        }
        return all
    }

    /// Sends a message, and returns its ID. In a FIFO queue, the body is also the deduplication ID.
    @discardableResult
    func send(_ body: String, to queue: String, group: String? = nil, at node: Int? = nil) throws -> String {
        let fields =
            #""MessageBody": "\#(body)""# + (group.map { #", "MessageGroupId": "\#($0)""# } ?? "")
            + (queue.hasSuffix(".fifo") ? #", "MessageDeduplicationId": "\#(body)""# : "")
        let response = try sqs("SendMessage", queue, fields, at: node)
        return try #require(response["MessageId"], "\(response.text)")
    }

    /// Receives up to 10 messages.
    func receive(from queue: String, visibility: Int = 600, wait: Int = 0, at node: Int? = nil) throws
        -> [ReceivedMessage]
    {
        try sqs(
            "ReceiveMessage", queue,
            #""VisibilityTimeout": \#(visibility), "WaitTimeSeconds": \#(wait), "MaxNumberOfMessages": 10, "AttributeNames": ["All"]"#,
            at: node
        ).messages
    }

    @discardableResult
    func delete(_ message: ReceivedMessage, from queue: String) throws -> Response {
        try sqs("DeleteMessage", queue, #""ReceiptHandle": "\#(message.handle)""#)
    }

    @discardableResult
    func changeVisibility(of message: ReceivedMessage, in queue: String, to seconds: Int) throws -> Response {
        try sqs(
            "ChangeMessageVisibility", queue,
            #""ReceiptHandle": "\#(message.handle)", "VisibilityTimeout": \#(seconds)"#)
    }

    /// Kills the node that owns a task, and waits for the failover.
    func killOwner(of id: String) throws {
        let owner = try get(id)["node"]
        try #require(world.nodes.first { $0.name.rawValue == owner }).crash(.kill)
        try waitUntilReplicated()
    }
}

extension WorldSettings {
    /// Makes each ledger keep about `count` small results.
    mutating func keepOutcomes(_ count: Int, hasRedis: Bool) {
        self.hasRedis = hasRedis
        retention.cachedOutcomes = count
        if !hasRedis { retention.outcomeMemoryBytes = count * 1000 * min(nodes, Int(copies)) }
    }
}
