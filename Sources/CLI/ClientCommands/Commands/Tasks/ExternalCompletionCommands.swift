import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct SignalCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "signal", abstract: "Send a signal to the tasks that wait for it.",
        discussion: """
            The signal is kept for a week, so it also reaches tasks that start waiting later. It can be sent only once: the \
            exit code is 1 if the signal was already sent.
            """)

    @Argument(help: "The signal name, such as order-7-paid.")
    var name: String

    @Argument(help: .jsonHelp(describing: "The value"))
    var value: String?

    @OptionGroup var options: CommonOptions

    func run() async throws {
        guard !["", ".", ".."].contains(name) else {
            throw CommandFailure("`\(name)` is not a valid signal name; expected a name such as order-7-paid")
        }
        let body = try readJSONArgument(value ?? "null", describedAs: "the value").bytes
        try await options.postCompletion(to: "/api/signals/\(name.urlEscaped)", body: body) {
            $0.recorded ? "Signal \(name) sent." : "Signal \(name) was already sent; the new value was ignored."
        }
    }
}

struct ApproveCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "approve", abstract: "Complete a task that is waiting for approval.",
        discussion: """
            Only apus.wait tasks can be approved; `apus list --awaiting-approval` lists them. The exit code is 1 if the task has \
            already finished.
            """, aliases: ["complete"])

    @Argument(help: .taskID)
    var id: String

    @Argument(help: .jsonHelp(describing: "The task's result"))
    var result: String?

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let body = JSONFields("result", try readJSONArgument(result ?? "null", describedAs: "the result")).bytes
        let id = try await options.cluster.makeClient().resolveTaskID(fullOrShort: id)
        try await options.postCompletion(to: "/api/tasks/\(id)/complete", body: body) {
            $0.confirmationMessage(forAction: "approved")
        }
    }
}

struct RejectCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "reject", abstract: "Fail a task that is waiting for approval.",
        discussion: """
            Only apus.wait tasks can be rejected; `apus list --awaiting-approval` lists them. The exit code is 1 if the task has \
            already finished.
            """, aliases: ["fail"])

    @Argument(help: .taskID)
    var id: String

    @Argument(help: "The reason, which becomes the task's error message.")
    var message: String?

    @OptionGroup var options: CommonOptions

    func run() async throws {
        let id = try await options.cluster.makeClient().resolveTaskID(fullOrShort: id)
        try await options.postCompletion(to: "/api/tasks/\(id)/fail", body: JSONFields("message", message).bytes) {
            $0.confirmationMessage(forAction: "rejected")
        }
    }
}

extension ExternalCompletionDocument {
    fileprivate func confirmationMessage(forAction action: String) -> String {
        recorded
            ? "Task \(id) \(action); its status is now \(statusDisplayText(status))."
            : "Task \(id) has already finished (\(status)); nothing was changed."
    }
}

extension CommonOptions {
    fileprivate func postCompletion(
        to path: String, body: [UInt8], makeMessage message: (ExternalCompletionDocument) -> String
    )
        async throws
    {
        let (document, response) = try await cluster.makeClient().request(
            .post, path, body: body, timeout: .seconds(30), as: ExternalCompletionDocument.self)
        printResponse(response, orMessage: message(document))
        if !document.recorded { throw ExitCode(1) }
    }
}
