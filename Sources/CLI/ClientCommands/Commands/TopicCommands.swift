import ApusAPIModel
import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation

struct PublishCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "publish", abstract: "Publish a message to a topic.",
        discussion: "Every subscription whose pattern matches the topic gets a task.")

    @Argument(help: "The topic: words separated by dots, such as orders.eu.paid.")
    var topic: String

    @Argument(help: .jsonHelp(describing: "The message"))
    var payload: String?

    @Option(
        name: [.customLong("idempotency-key"), .customLong("key")],
        help: ArgumentHelp("Repeating the command with this key does not publish the message again.", valueName: "key"))
    var key: String?

    @Option(
        help:
            "The priority, from 1 (lowest) to 10 (highest), or low, normal, high or critical. (default: each subscription's priority)",
        transform: OptionValue.parsePriority)
    var priority: JSONValue?

    @OptionGroup var options: CommonOptions

    func run() async throws {
        var fields = JSONFields(
            "payload", try payload.map { try readJSONArgument(removingTrailingCommas($0), describedAs: "the message") })
        fields.add("idempotency_key", key)
        fields.add("priority", priority)
        let (message, response) = try await options.cluster.makeClient().request(
            .post, "/api/topics/\(try escapedPathSegment(topic, objectKind: "topic"))",
            body: fields.bytes, timeout: .seconds(30), as: PublishedDocument.self)
        if options.json { return printJSON(response.body) }
        guard let id = message.id else {
            return printOutput("No subscription matches \(topic), so no task was created.")
        }
        printOutput("\(id)  \(pluralize(message.tasks.count, "task"))")
        for task in message.tasks { printOutput("  \(task.id)  \(task.subscription)") }
    }
}

struct SubscriptionsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "subscriptions", abstract: "Manage subscriptions to topics.",
        discussion: "A subscription submits a task for every message that is published to a matching topic.",
        subcommands: [
            ListSubscriptionsCommand.self, GetSubscriptionCommand.self, SetSubscriptionCommand.self,
            DeleteSubscriptionCommand.self,
        ],
        defaultSubcommand: ListSubscriptionsCommand.self, aliases: ["subscription"])

    static func urlPath(ofSubscription name: String) throws -> String {
        "/api/subscriptions/\(try escapedPathSegment(name, objectKind: "subscription"))"
    }
}

extension SubscriptionsCommand {
    struct ListSubscriptionsCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "list", abstract: "List subscriptions.")

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let (document, response) = try await options.cluster.makeClient().request(
                .get, "/api/subscriptions", as: SubscriptionsDocument.self)
            if options.json { return printJSON(response.body) }
            guard !document.subscriptions.isEmpty else { return printOutput("No subscriptions found.") }
            var table = TextTable(columns: [.init(title: "subscription"), .init(title: "topic"), .init(title: "task")])
            for subscription in document.subscriptions {
                table.rows.append([
                    TextTable.Cell(truncateText(subscription.name, to: 30)),
                    TextTable.Cell(truncateText(subscription.topic, to: 40)),
                    TextTable.Cell(truncateText(subscription.task.oneLine, to: 60)),
                ])
            }
            printOutput(table.renderLines(width: Terminal.output.columns ?? 120, terminal: .output))
        }
    }

    struct GetSubscriptionCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "get", abstract: "Show a subscription.")

        @Argument(help: "The subscription name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let (document, response) = try await options.cluster.makeClient().request(
                .get, try SubscriptionsCommand.urlPath(ofSubscription: name), as: SubscriptionDocument.self)
            options.printResponse(
                response,
                orLines: alignedFieldLines([
                    ("name", document.name), ("topic", document.topic), ("task", document.task.oneLine),
                ]))
        }
    }

    struct SetSubscriptionCommand: AsyncParsableCommand {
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
            help: .jsonHelp(
                describing: "The task's payload, in which {{payload.NAME}} inserts a field of the message",
                default: "the message"))
        var payload: String?

        @OptionGroup(title: "Task options") var taskOptions: TaskFieldOptions

        @Option(
            help: .durationHelp("Start each task this long after its message is published."),
            transform: OptionValue.parseDurationAsSeconds
        )
        var delay: Double?

        @OptionGroup var options: CommonOptions

        func run() async throws {
            var task = try taskOptions.taskFields(taskType: type, payload: payload.map(removingTrailingCommas))
            task.add("delay", delay)
            var body = JSONFields("topic", topic)
            body.add("task", task)
            let (document, response) = try await options.cluster.makeClient().request(
                .put, try SubscriptionsCommand.urlPath(ofSubscription: name), body: body.bytes, timeout: .seconds(12),
                as: SubscriptionDocument.self)
            let action = response.status == 201 ? "created" : "updated"
            options.printResponse(
                response, orMessage: "Subscription \(document.name) \(action) for topic \(document.topic).")
        }
    }

    struct DeleteSubscriptionCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "delete", abstract: "Delete a subscription.", discussion: "Existing tasks are not affected.",
            aliases: ["remove"])

        @Argument(help: "The subscription name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let response = try await options.cluster.makeClient().deleteResource(
                at: try SubscriptionsCommand.urlPath(ofSubscription: name))
            options.printResponse(response, orMessage: "Subscription \(name) deleted.")
        }
    }
}

extension VerbatimJSON {
    /// The JSON on a single line. Removing line breaks and indentation is safe, because valid JSON has them only
    /// between values.
    var oneLine: String { text.split { $0 == "\n" || $0 == "\r\n" }.map { $0.trimmed }.joined(separator: " ") }
}

/// Percent-encodes a name for use as one segment of a URL path.
func escapedPathSegment(_ name: String, objectKind noun: String) throws -> String {
    // An empty name, `.` or `..` would make the URL point to a different route.
    guard !["", ".", ".."].contains(name) else { throw ValidationError("`\(name)` is not a valid \(noun) name") }
    return name.urlEscaped
}
