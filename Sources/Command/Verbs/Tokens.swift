import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ArgumentParser
import Foundation

struct TokenVerb: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "token", abstract: "Makes, shows and revokes the tokens of clients.",
        discussion:
            "These verbs send the token of APUS_TOKEN, or else the operator's, which is made of APUS_CLUSTER_KEY.",
        subcommands: [Add.self, ListTokens.self, Revoke.self, Require.self, Relax.self, Link.self],
        defaultSubcommand: ListTokens.self, aliases: ["tokens"])

    /// A change waits for nodes that do not answer.
    private static let patience = Duration.seconds(20)

    private static func path(_ name: String) throws -> String {
        // It would stand in the logs of proxies.
        guard !name.hasPrefix("apus_") else {
            throw ValidationError("Expected the name of a token, not the token: mailer for apus_mailer_...")
        }
        return "/api/tokens/\(try pathStep(name, "token"))"
    }

    private static func list(_ text: String) -> JSONValue {
        .array(text.split(separator: ",").map { .string($0.trimmingCharacters(in: .whitespaces)) })
    }

    private static func add(
        _ name: String, _ given: [String: JSONValue], expires: String?, at client: ClientOptions
    ) async throws -> (document: NewTokenDocument, answer: ClusterClient.Answer) {
        var fields = given
        if let expires { fields["expires_in"] = .number(try Schedule.SetSchedule.seconds(expires, "--expires")) }
        return try await client.client().ask(
            .post, try path(name), body: JSONWriter.bytes(of: JSONValue.object(fields)), limit: patience,
            as: NewTokenDocument.self)
    }
}

extension TokenVerb {
    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Makes a token and prints it, this once.",
            discussion: "Example: apus token add mailer --scopes submit,work --queues 'mail.*'")

        @Argument(help: "Who it is for; the log calls it so.")
        var name: String

        @Option(help: "What it allows, separated by commas: submit, work, watch, read, admin.")
        var scopes: String

        @Option(help: "Only tasks of these queues: names, or their beginnings and *. (default: all)")
        var queues: String?

        @Option(help: "Only tasks of these types, likewise. (default: all)")
        var types: String?

        @Option(help: "Requests a second at each node. (default: any number)")
        var rate: Int?

        @Option(help: ArgumentHelp("It ends after so long, such as 12h or 90d. (default: never)", valueName: "time"))
        var expires: String?

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            var fields = ["scopes": TokenVerb.list(scopes)]
            for (key, text) in [("queues", queues), ("types", types)] {
                guard let text else { continue }
                // An empty variable of a script must not make a token for everything.
                guard TokenVerb.list(text) != .array([]) else {
                    throw ValidationError("--\(key) is empty: leave it out for all \(key).")
                }
                fields[key] = TokenVerb.list(text)
            }
            if let rate { fields["rate"] = .integer(Int64(rate)) }
            let (document, answer) = try await TokenVerb.add(name, fields, expires: expires, at: change.cluster)
            change.say(answer, document.token)
        }
    }

    struct ListTokens: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "Shows all tokens, without their secrets.")

        @Flag(help: "Prints the answer of `GET /api/tokens` as it is.")
        var json = false

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let (document, answer) = try await client.client().ask(.get, "/api/tokens", as: TokensDocument.self)
            if json { return say(json: answer.body) }
            let now = Timestamp(milliseconds: Int64(Date.now.timeIntervalSince1970 * 1000))
            let titles = ["token", "scopes", "queues", "types", "rate", LocalTime.title("expires", nil)]
            var table = Table(columns: titles.map { .init(title: $0) })
            for token in document.tokens {
                let lists = [token.scopes, token.queues, token.types].map {
                    $0.isEmpty ? "*" : $0.joined(separator: ",")
                }
                let end = token.expiresAt.map { $0 <= now ? "expired" : String(LocalTime.cell($0).dropLast(7)) }
                let cells = [token.name] + lists + [token.rate.map { "\($0)/s" } ?? "-", end ?? "never"]
                table.rows.append(cells.map { Table.Cell(clipped($0, 63)) })
            }
            let lines = table.lines(width: Terminal.output.columns ?? 120, terminal: .output)
            say(document.tokens.isEmpty ? ["there are no tokens"] : lines)
            say(TokenVerb.sentence(isRequired: document.required))
        }
    }

    struct Revoke: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Revokes a token. When this ends, no node takes it any more.")

        @Argument(help: "The name of the token.")
        var name: String

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            let path = try TokenVerb.path(name)
            let answer = try await ClusterClient.send(
                .delete, path, to: try await change.cluster.client().living(), limit: TokenVerb.patience)
            guard answer.status == 204 else { throw answer.problem }
            change.say(answer, "\(name) is revoked at all nodes")
        }
    }

    struct Require: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Has every node that listens beyond its machine want a token.")

        @Flag(help: "Also if somebody has asked without a token in the last hour.")
        var yes = false

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            let client = try change.cluster.client()
            if !yes {
                let access = try await client.ask(.get, "/api/access", as: AccessDocument.self).document
                if let doubt = Self.doubt(access) {
                    throw CommandFailure("\(doubt); nothing was changed. --yes requires tokens all the same")
                }
            }
            let answer = try await client.ask(
                .post, "/api/access/require", limit: TokenVerb.patience, as: TokensDocument.self
            ).answer
            change.say(answer, TokenVerb.sentence(isRequired: true))
        }

        /// Whom it may keep out; nil: nobody.
        static func doubt(_ access: AccessDocument) -> String? {
            guard !access.required else { return nil }
            var parts: [String] = []
            if !access.withoutToken.isEmpty {
                let more = access.withoutToken.count > 20 ? " and \(access.withoutToken.count - 20) more" : ""
                parts.append(
                    "requests without a token have come in the last hour from "
                        + access.withoutToken.prefix(20).joined(separator: ", ") + more)
            }
            if !access.missing.isEmpty {
                parts.append("\(access.missing.joined(separator: ", ")) did not say who has asked without a token")
            }
            return parts.isEmpty ? nil : parts.joined(separator: "; ")
        }
    }

    struct Relax: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Lets nodes answer without a token again. The tokens are kept.")

        @OptionGroup var change: ChangeOptions

        func run() async throws {
            let answer = try await change.cluster.client().ask(
                .post, "/api/access/relax", limit: TokenVerb.patience, as: TokensDocument.self
            ).answer
            change.say(answer, TokenVerb.sentence(isRequired: false))
        }
    }

    struct Link: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Prints an address of the dashboard with a new token that ends by itself.")

        @Option(help: "What it allows, separated by commas: watch, read, submit, admin.")
        var scopes = "read"

        @Option(help: ArgumentHelp("It ends after so long.", valueName: "time"))
        var expires = "12h"

        @OptionGroup var client: ClientOptions

        func run() async throws {
            let name = "link-\(String(UInt32.random(in: 1 << 28 ... .max), radix: 16))"
            // The page shows nothing without its numbers.
            let (document, answer) = try await TokenVerb.add(
                name, ["scopes": TokenVerb.list(scopes + ",watch")], expires: expires, at: client)
            // Browsers send no server what stands behind the #.
            say("\(answer.url)/#token=\(document.token)")
        }
    }

    fileprivate static func sentence(isRequired: Bool) -> String {
        isRequired
            ? "tokens are required at every node that listens beyond its machine"
            : "tokens are not required, but at nodes that were started with --tokens required"
    }
}
