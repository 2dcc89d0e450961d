import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Publish: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Publishes a message: each subscription whose pattern fits the topic gets a task.")

    @Argument(help: "Words with dots between them: orders.eu.paid.")
    var topic: String

    @Argument(help: ArgumentHelp("Any JSON value. (default: null)", valueName: "json"))
    var payload: String?

    @Option(help: "Publishes it once under this key, however often it is sent.")
    var key: String?

    @Option(help: "1...10, 10 first. (default: that of each subscription)")
    var priority: Int?

    @Flag(help: "Prints the answer as it is.")
    var json = false

    @OptionGroup var client: ClientOptions

    func run() async throws {
        var fields: [String: JSONValue] = [:]
        if let payload { fields["payload"] = try Self.value(payload) }
        if let key { fields["idempotency_key"] = .string(key) }
        if let priority { fields["priority"] = .integer(Int64(priority)) }
        let (message, answer) = try await client.client().ask(
            .post, "/api/topics/\(try pathStep(topic, "topic"))",
            body: JSONWriter.bytes(of: JSONValue.object(fields)), limit: .seconds(30), as: PublishedDocument.self)
        if json { return say(json: answer.body) }
        guard let id = message.id else { return say("nobody has subscribed to \(topic)") }
        say("\(id)  \(message.tasks.count == 1 ? "1 task" : "\(message.tasks.count) tasks")")
        for task in message.tasks { say("  \(task.id)  \(task.subscription)") }
    }

    private static func value(_ text: String) throws -> JSONValue {
        do {
            return try JSONDecoder().decode(JSONValue.self, from: Data(text.utf8))
        } catch {
            throw CommandFailure(
                "the payload is not JSON: `\(clipped(text, 100))`; a text needs its own quotes: '\"text\"'")
        }
    }
}

struct Subscriptions: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Shows who gets the messages of which topics, and changes it.",
        subcommands: [ListSubscriptions.self, SetSubscription.self, RemoveSubscription.self],
        defaultSubcommand: ListSubscriptions.self)
}

extension Subscriptions {
    struct ListSubscriptions: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "list", abstract: "Shows all subscriptions.")

        @Flag(help: "Prints the answer of `GET /api/subscriptions` as it is.")
        var json = false

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let (document, answer) = try await client.client().ask(
                .get, "/api/subscriptions", as: SubscriptionsDocument.self)
            if json { return say(json: answer.body) }
            guard !document.subscriptions.isEmpty else { return say("there are no subscriptions") }
            var table = Table(columns: [.init(title: "subscription"), .init(title: "topic"), .init(title: "task")])
            for subscription in document.subscriptions {
                table.rows.append([
                    Table.Cell(clipped(subscription.name, 30)), Table.Cell(clipped(subscription.topic, 40)),
                    Table.Cell(clipped(subscription.task.text, 60)),
                ])
            }
            say(table.lines(width: Terminal.output.columns ?? 120, terminal: .output))
        }
    }

    struct SetSubscription: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Subscribes to topics, or changes a subscription.",
            discussion: """
                Example: apus subscriptions set receipts 'orders.*.paid' email '{"to": "{{payload.email}}", "subject": "Thank you"}'
                """)

        @Argument(help: "The name of the subscription.")
        var name: String

        @Argument(help: "Which topics: * stands for one word, # for any number.")
        var topic: String

        @Argument(help: "Which handler is to run for each message.")
        var type: String

        @Argument(
            help: ArgumentHelp(
                "Its payload, with members of the message as {{payload.order.id}}. (default: the message)",
                valueName: "json"))
        var payload: String?

        @OptionGroup var options: TaskOptions

        @Option(help: "Seconds after the message until it may start.")
        var delay: Double?

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            var task = try options.task(type, payload: payload)
            task.delay = delay
            let spec = try JSONDecoder().decode(JSONValue.self, from: Data(JSONWriter.bytes(of: task)))
            let body = JSONValue.object(["topic": .string(topic), "task": spec])
            let (document, answer) = try await change.cluster.client().ask(
                .put, "/api/subscriptions/\(try pathStep(name, "subscription"))", body: JSONWriter.bytes(of: body),
                limit: .seconds(12), as: SubscriptionDocument.self)
            change.say(
                answer, "\(document.name): \(answer.status == 201 ? "subscribed to" : "is for") \(document.topic)")
        }
    }

    struct RemoveSubscription: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove", abstract: "Ends a subscription. The tasks of messages before go on.")

        @Argument(help: "The name of the subscription.")
        var name: String

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            let node = try await change.cluster.client().living()
            let answer = try await ClusterClient.send(
                .delete, "/api/subscriptions/\(try pathStep(name, "subscription"))", to: node, limit: .seconds(12))
            // What is no success is a problem, which is thrown.
            if answer.status != 204 { _ = try answer.document(as: JSONValue.self) }
            change.say(answer, "\(name) is gone")
        }
    }
}

/// A name as a part of a path.
func pathStep(_ name: String, _ what: String) throws -> String {
    // These would ask for something else.
    guard !["", ".", ".."].contains(name) else { throw ValidationError("\"\(name)\" is not the name of a \(what).") }
    return name.urlEscaped
}
