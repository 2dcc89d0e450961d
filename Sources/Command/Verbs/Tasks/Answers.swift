import ApusAPIModel
import ApusPrimitives
import ArgumentParser
import Foundation

struct SignalVerb: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "signal", abstract: "Gives a signal its value, for tasks that wait for it now or within a week.",
        discussion: "Exit code: 1 if it had a value before, which stays.")

    @Argument(help: "The signal's name: order-7-paid.")
    var name: String

    @Argument(help: ArgumentHelp("Any JSON value. (default: null)", valueName: "json"))
    var value: String?

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        guard !["", ".", ".."].contains(name) else {
            throw CommandFailure("`\(name)` is no name of a signal: expected one such as order-7-paid")
        }
        try await options.answer("/api/signals/\(name.urlEscaped)", try givenJSON(value ?? "null", as: "the value")) {
            $0.recorded ? "\(name) has its value" : "\(name) had a value before, which stays"
        }
    }
}

struct CompleteVerb: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "complete", abstract: "Completes a task of the type apus.wait.",
        discussion: "Exit code: 1 if it had ended before.")

    @Argument(help: "The task's id.")
    var id: String

    @Argument(help: ArgumentHelp("Its result: any JSON value. (default: null)", valueName: "json"))
    var result: String?

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let body = jsonObject([("result", try givenJSON(result ?? "null", as: "the result"))])
        try await options.answer("/api/tasks/\(try taskID(id))/complete", body) { $0.sentence }
    }
}

struct FailVerb: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "fail", abstract: "Fails a task of the type apus.wait.",
        discussion: "Exit code: 1 if it had ended before.")

    @Argument(help: "The task's id.")
    var id: String

    @Argument(help: "Why, for people.")
    var message: String?

    @OptionGroup var options: ChangeOptions

    func run() async throws {
        let body = jsonObject(message.map { [("message", JSONWriter.bytes(of: $0))] } ?? [])
        try await options.answer("/api/tasks/\(try taskID(id))/fail", body) { $0.sentence }
    }
}

extension AnswerDocument {
    fileprivate var sentence: String { recorded ? "\(id) is \(status)" : "\(id) was \(status) before, and stays so" }
}

extension ChangeOptions {
    fileprivate func answer(_ path: String, _ body: [UInt8], _ sentence: (AnswerDocument) -> String) async throws {
        let (document, answer) = try await cluster.client().ask(
            .post, path, body: body, limit: .seconds(30), as: AnswerDocument.self)
        say(answer, sentence(document))
        if !document.recorded { throw ExitCode(1) }
    }
}
