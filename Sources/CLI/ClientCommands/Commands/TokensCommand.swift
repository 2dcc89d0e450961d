import ApusAPIReports
import ApusPrimitives
import ApusService
import ArgumentParser
import Foundation

struct TokensCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "tokens", abstract: "Manage API tokens and authentication.",
        discussion:
            "These commands authenticate with APUS_TOKEN or, if it is not set, with the root token derived from APUS_CLUSTER_KEY.",
        subcommands: [
            ListTokensCommand.self, GetTokenCommand.self, CreateTokenCommand.self, RevokeTokenCommand.self,
            RequireTokensCommand.self, RelaxTokensCommand.self, LinkCommand.self,
        ],
        defaultSubcommand: ListTokensCommand.self, aliases: ["token"])

    /// The timeout of a request that changes API tokens. It is long because the server delays its response while it
    /// waits for unresponsive nodes.
    private static let requestTimeout = Duration.seconds(20)

    private static func urlPath(ofToken name: String) throws -> String {
        // Reject an argument that is the secret token instead of the token's name. The argument becomes part of the
        // URL, so the secret would end up in proxy logs.
        guard !name.hasPrefix("apus_") else {
            throw ValidationError(
                "expected the token's name, not the token itself; the name of apus_mailer_... is mailer")
        }
        return "/api/tokens/\(try escapedPathSegment(name, objectKind: "token"))"
    }

    private static func jsonArray(fromCommaSeparated text: String) -> JSONValue {
        .array(text.split(separator: ",").map { .string($0.trimmingCharacters(in: .whitespaces)) })
    }

    private static func createToken(
        named name: String, fields given: [String: JSONValue], expiresInSeconds: Double?, using client: ClientOptions
    ) async throws -> (document: NewTokenDocument, response: ClusterClient.Response) {
        var fields = given
        if let expiresInSeconds { fields["expires_in"] = .number(expiresInSeconds) }
        return try await client.makeClient().request(
            .post, try urlPath(ofToken: name), body: JSONWriter.encodedBytes(of: JSONValue.object(fields)),
            timeout: requestTimeout,
            as: NewTokenDocument.self)
    }
}

extension TokensCommand {
    struct CreateTokenCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "create", abstract: "Create an API token and print it.",
            discussion: """
                The token is shown only once.

                Example:
                  apus tokens create mailer --scopes submit,work --queues 'mail.*'
                """, aliases: ["add"])

        @Argument(help: "A name that identifies the client in logs.")
        var name: String

        @Option(help: "The permissions, separated by commas: submit, work, watch, read, admin.")
        var scopes: String

        @Option(
            help:
                "Restrict the token to these queues, separated by commas. A trailing * matches a prefix. (default: all)"
        )
        var queues: String?

        @Option(help: "Restrict the token to these task types, in the same form as --queues. (default: all)")
        var types: String?

        @Option(help: "The maximum number of requests per second on each node. (default: no limit)")
        var rate: Int?

        @Flag(help: "Create an access key ID and secret for Amazon SQS clients, instead of a bearer token.")
        var aws = false

        @Option(
            help: ArgumentHelp(
                "How long the token is valid, such as 12h or 90d. (default: no expiry)", valueName: "duration"),
            transform: OptionValue.parseDurationAsSeconds)
        var expires: Double?

        @OptionGroup var options: CommonOptions

        func run() async throws {
            var fields = ["scopes": TokensCommand.jsonArray(fromCommaSeparated: scopes)]
            for (key, text) in [("queues", queues), ("types", types)] {
                guard let text else { continue }
                // Reject an empty list, so that an unset shell variable cannot create an unrestricted token by
                // accident.
                guard TokensCommand.jsonArray(fromCommaSeparated: text) != .array([]) else {
                    throw ValidationError("--\(key) is empty; omit it to allow all \(key)")
                }
                fields[key] = TokensCommand.jsonArray(fromCommaSeparated: text)
            }
            if let rate { fields["rate"] = .integer(Int64(rate)) }
            if aws { fields["aws"] = .bool(true) }
            let (document, response) = try await TokensCommand.createToken(
                named: name, fields: fields, expiresInSeconds: expires, using: options.cluster)
            guard let id = document.accessKeyID else {
                return options.printResponse(response, orMessage: document.token)
            }
            options.printResponse(
                response, orLines: ["AWS_ACCESS_KEY_ID=\(id)", "AWS_SECRET_ACCESS_KEY=\(document.token)"])
        }
    }

    struct ListTokensCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List API tokens, without their secrets.")

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let (document, response) = try await options.cluster.makeClient().request(
                .get, "/api/tokens", as: TokensDocument.self)
            if options.json { return printJSON(response.body) }
            let titles = [
                "name", "scopes", "queues", "types", "rate", LocalTime.columnTitle("expires", withZoneOf: nil),
            ]
            var table = TextTable(columns: titles.map { .init(title: $0) })
            for token in document.tokens {
                let lists = [token.scopes, token.queues, token.types].map {
                    $0.isEmpty ? "*" : $0.joined(separator: ",")
                }
                let end = token.expiresAt.map {
                    $0 <= Timestamp.now ? "expired" : String(LocalTime.formatWithoutZone($0).dropLast(7))
                }
                let name = token.name + (token.isAccessKey == true ? " (aws)" : "")
                let cells = [name] + lists + [token.rate.map { "\($0)/s" } ?? "-", end ?? "never"]
                table.rows.append(cells.map { TextTable.Cell(truncateText($0, to: 63)) })
            }
            let lines = table.renderLines(width: Terminal.output.columns ?? 120, terminal: .output)
            printOutput(document.tokens.isEmpty ? ["No API tokens found."] : lines)
            printOutput(TokensCommand.authenticationStatusMessage(isRequired: document.required))
        }
    }

    struct GetTokenCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "get", abstract: "Show an API token, without its secret.")

        @Argument(help: "The token name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            // Call `urlPath` only for its validation: it throws if `name` is a secret token. The "not found" error
            // below would otherwise print the secret.
            _ = try TokensCommand.urlPath(ofToken: name)
            let tokens = try await options.cluster.makeClient().request(.get, "/api/tokens", as: TokensDocument.self)
                .document
                .tokens
            guard let token = tokens.first(where: { $0.name == name }) else {
                let hint = nearestName(to: name, among: tokens.map(\.name)).map { "; did you mean `\($0)`?" } ?? ""
                throw CommandFailure("token `\(name)` not found\(hint)")
            }
            if options.json { return printJSON(JSONWriter.encodedBytes(of: token)) }
            func joinedNamesOrAll(_ names: [String]) -> String { names.isEmpty ? "all" : names.joined(separator: ", ") }
            let rate = token.rate.map { "\($0)/s on each node" } ?? "no limit"
            let expiry = token.expiresAt.map { LocalTime.format($0) } ?? "never"
            printOutput(
                alignedFieldLines([
                    ("name", token.name), ("kind", token.isAccessKey == true ? "SQS access key" : nil),
                    ("scopes", joinedNamesOrAll(token.scopes)),
                    ("queues", joinedNamesOrAll(token.queues)),
                    ("types", joinedNamesOrAll(token.types)), ("rate", rate),
                    ("created", LocalTime.format(token.createdAt)),
                    ("expires", expiry),
                ]))
        }
    }

    struct RevokeTokenCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "delete", abstract: "Revoke an API token.",
            discussion: "Once the command returns, no node accepts the token.", aliases: ["revoke", "remove"])

        @Argument(help: "The token name.")
        var name: String

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let path = try TokensCommand.urlPath(ofToken: name)
            let response = try await options.cluster.makeClient().deleteResource(
                at: path, timeout: TokensCommand.requestTimeout)
            options.printResponse(response, orMessage: "Token \(name) revoked on all nodes.")
        }
    }

    struct RequireTokensCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "require", abstract: "Require a token on all nodes that accept remote connections.")

        @Flag(help: "Continue even if unauthenticated requests arrived in the last hour.")
        var yes = false

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let client = try options.cluster.makeClient()
            if !yes {
                let access = try await client.request(.get, "/api/access", as: AccessDocument.self).document
                if let warning = Self.lockoutWarning(for: access) {
                    throw CommandFailure("\(warning); nothing was changed. Pass --yes to require tokens anyway")
                }
            }
            let response = try await client.request(
                .post, "/api/access/require", timeout: TokensCommand.requestTimeout, as: TokensDocument.self
            ).response
            options.printResponse(response, orMessage: TokensCommand.authenticationStatusMessage(isRequired: true))
        }

        /// Describes the clients that requiring tokens could lock out. Returns nil if there are none.
        static func lockoutWarning(for access: AccessDocument) -> String? {
            guard !access.required else { return nil }
            var parts: [String] = []
            if !access.withoutToken.isEmpty {
                let more = access.withoutToken.count > 20 ? " and \(access.withoutToken.count - 20) more" : ""
                parts.append(
                    "unauthenticated requests arrived in the last hour from "
                        + access.withoutToken.prefix(20).joined(separator: ", ") + more)
            }
            if !access.missing.isEmpty {
                parts.append("could not check \(access.missing.joined(separator: ", ")) for unauthenticated requests")
            }
            return parts.isEmpty ? nil : parts.joined(separator: "; ")
        }
    }

    struct RelaxTokensCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "relax", abstract: "Stop requiring tokens.", discussion: "Existing tokens are kept.")

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let response = try await options.cluster.makeClient().request(
                .post, "/api/access/relax", timeout: TokensCommand.requestTimeout, as: TokensDocument.self
            ).response
            options.printResponse(response, orMessage: TokensCommand.authenticationStatusMessage(isRequired: false))
        }
    }

    struct LinkCommand: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "link", abstract: "Print a dashboard link with a temporary token.")

        @Option(help: "The permissions, separated by commas: watch, read, submit, admin.")
        var scopes = "read"

        @Option(
            help: .durationHelp("How long the link is valid. (default: 12h)"),
            transform: OptionValue.parseDurationAsSeconds)
        var expires: Double?

        @OptionGroup var options: CommonOptions

        func run() async throws {
            let name = "link-\(String(UInt32.random(in: 1 << 28 ... .max), radix: 16))"
            // Always add the `watch` scope. It grants access to the statistics, without which the dashboard shows
            // nothing.
            let (document, response) = try await TokensCommand.createToken(
                named: name, fields: ["scopes": TokensCommand.jsonArray(fromCommaSeparated: scopes + ",watch")],
                expiresInSeconds: expires ?? 43_200,
                using: options.cluster)
            // Put the token in the URL fragment, because browsers do not send the fragment to the server.
            let url = "\(response.url)/#token=\(document.token)"
            guard options.json else { return printOutput(url) }
            var link = JSONFields("url", url)
            link.add("name", name)
            link.add("expires_at", document.settings.expiresAt)
            printJSON(link.bytes)
        }
    }

    fileprivate static func authenticationStatusMessage(isRequired: Bool) -> String {
        isRequired
            ? "Authentication is on: every node that listens on a non-loopback address requires a token."
            : "Authentication is off, except on nodes started with --tokens required."
    }
}
