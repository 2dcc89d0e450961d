import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct Publish: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Publish a message to a topic.",
        discussion: "Every subscription whose pattern matches the topic gets a task.")

    @Argument(help: "The topic: words separated by dots, such as orders.eu.paid.")
    var topic: String

    @Argument(help: .json("The message"))
    var payload: String?

    @Option(
        name: [.customLong("idempotency-key"), .customLong("key")],
        help: ArgumentHelp("Repeating the command with this key does not publish the message again.", valueName: "key"))
    var key: String?

    @Option(
        help:
            "The priority, from 1 (lowest) to 10 (highest), or low, normal, high or critical. (default: each subscription's priority)",
        transform: OptionValue.priority)
    var priority: JSONValue?

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        var fields = JSONFields(
            "payload", try payload.map { try givenJSON(toleratingTrailingCommas($0), as: "the message") })
        fields.add("idempotency_key", key)
        fields.add("priority", priority)
        let (message, answer) = try await options.cluster.client().ask(
            .post, "/api/topics/\(try pathStep(topic, "topic"))",
            body: fields.bytes, limit: .seconds(30), as: PublishedDocument.self)
        if options.json { return say(json: answer.body) }
        guard let id = message.id else { return say("No subscription matches \(topic), so no task was created.") }
        say("\(id)  \(counted(message.tasks.count, "task"))")
        for task in message.tasks { say("  \(task.id)  \(task.subscription)") }
    }
}

struct Subscriptions: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Manage subscriptions to topics.",
        discussion: "A subscription submits a task for every message that is published to a matching topic.",
        subcommands: [ListSubscriptions.self, GetSubscription.self, SetSubscription.self, RemoveSubscription.self],
        defaultSubcommand: ListSubscriptions.self, aliases: ["subscription"])

    static func path(of name: String) throws -> String { "/api/subscriptions/\(try pathStep(name, "subscription"))" }
}

extension Subscriptions {
    struct ListSubscriptions: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "list", abstract: "List subscriptions.")

        @OptionGroup var options: ChangeOptions

        func run() async throws {
            let (document, answer) = try await options.cluster.client().ask(
                .get, "/api/subscriptions", as: SubscriptionsDocument.self)
            if options.json { return say(json: answer.body) }
            guard !document.subscriptions.isEmpty else { return say("No subscriptions found.") }
            var table = Table(columns: [.init(title: "subscription"), .init(title: "topic"), .init(title: "task")])
            for subscription in document.subscriptions {
                table.rows.append([
                    Table.Cell(clipped(subscription.name, 30)), Table.Cell(clipped(subscription.topic, 40)),
                    Table.Cell(clipped(subscription.task.oneLine, 60)),
                ])
            }
            say(table.lines(width: Terminal.output.columns ?? 120, terminal: .output))
        }
    }

    struct GetSubscription: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "get", abstract: "Show a subscription.")

        @Argument(help: "The subscription name.")
        var name: String

        @OptionGroup var options: ChangeOptions

        func run() async throws {
            let (document, answer) = try await options.cluster.client().ask(
                .get, try Subscriptions.path(of: name), as: SubscriptionDocument.self)
            options.say(
                answer,
                lines: fieldLines([
                    ("name", document.name), ("topic", document.topic), ("task", document.task.oneLine),
                ]))
        }
    }

    struct SetSubscription: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Create or replace a subscription.",
            usage: "apus subscriptions set <name> <topic> <type> [<json>] [<options>]",
            discussion: """
                Example:
                  apus subscriptions set receipts 'orders.*.paid' email '{"to": "{{payload.email}}", "subject": "Thank you"}'
                """, aliases: ["create"])

        @Argument(help: "The subscription name.")
        var name: String

        @Argument(help: "The topic pattern: * matches one word, and # matches any number of words.")
        var topic: String

        @Argument(help: "The task type to submit for each message.")
        var type: String

        @Argument(
            help: .json(
                "The task's payload, in which {{payload.NAME}} inserts a field of the message", default: "the message"))
        var payload: String?

        @OptionGroup(title: "Task options") var options: TaskOptions

        @Option(
            help: .duration("Start each task this long after its message is published."), transform: OptionValue.seconds
        )
        var delay: Double?

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            var task = try options.task(type, payload: payload.map(toleratingTrailingCommas))
            task.add("delay", delay)
            var body = JSONFields("topic", topic)
            body.add("task", task)
            let (document, answer) = try await change.cluster.client().ask(
                .put, try Subscriptions.path(of: name), body: body.bytes, limit: .seconds(12),
                as: SubscriptionDocument.self)
            let action = answer.status == 201 ? "created" : "updated"
            change.say(answer, "Subscription \(document.name) \(action) for topic \(document.topic).")
        }
    }

    struct RemoveSubscription: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "delete", abstract: "Delete a subscription.", discussion: "Existing tasks are not affected.",
            aliases: ["remove"])

        @Argument(help: "The subscription name.")
        var name: String

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            let answer = try await change.cluster.client().delete(try Subscriptions.path(of: name))
            change.say(answer, "Subscription \(name) deleted.")
        }
    }
}

extension RawJSON {
    /// The JSON without line breaks and indentation. In valid JSON those can only be whitespace between values.
    var oneLine: String { text.split { $0 == "\n" || $0 == "\r\n" }.map { $0.trimmed }.joined(separator: " ") }
}

/// A name as a part of a path.
func pathStep(_ name: String, _ what: String) throws -> String {
    // These would ask for something else.
    guard !["", ".", ".."].contains(name) else { throw ValidationError("`\(name)` is not a valid \(what) name") }
    return name.urlEscaped
}
