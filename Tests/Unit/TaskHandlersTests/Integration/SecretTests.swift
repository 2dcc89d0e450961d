import ApusMutator
import ApusPrimitives
import ApusTaskExecution
import Foundation
import HTTPTypes
import Testing

@testable import ApusTaskHandlers

/// Tests named secrets with real files, servers and programs. The process tests check a whole cluster for leaks.
@Suite(.timeLimit(.minutes(2))) struct SecretTests {
    private static let secret = "s3cr/et\"é-0123456789"
    private let work: Workspace
    private let vault: Workspace

    init() throws {
        work = try Workspace()
        vault = try Workspace()
        try vault.write("\(Self.secret)\r\n".utf8, to: "key")
        try writeAllowRules("")
    }

    private func writeAllowRules(_ rules: String) throws { try vault.write(rules.utf8, to: "allow") }

    private func installProgram(_ name: String, _ script: String) throws {
        try work.write("#!/bin/sh\n\(script)".utf8, to: name)
        try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: work.path + "/" + name)
    }

    private func handler(_ type: String) throws -> any TaskHandler {
        let all = BuiltinHandlers.makeHandlers(
            http: work.http, programDirectory: work.path, secretDirectory: try SecretDirectory(vault.path))
        return try #require(all.first { $0.taskType == type })
    }

    private func run(_ type: String, _ payload: String) async throws -> OrderedJSON {
        try JSONParser.parse(try await handler(type).run(try work.attempt(Array(payload.utf8))))
    }

    private func failure(_ type: String, _ payload: String) async throws -> HandlerError {
        try #require(await #expect(throws: HandlerError.self) { try await run(type, payload) })
    }

    private func request(_ url: String, _ reference: String = #"{"secret":"key"}"#) -> String {
        #"{"url":"\#(url)","headers":{"X-Key":\#(reference)}}"#
    }

    private func program(_ name: String, _ environment: String = #""KEY":{"secret":"key"}"#) -> String {
        #"{"program":"\#(name)","environment":{\#(environment)}}"#
    }

    // MARK: http

    @Test func secretIsSentInHeaderAndMaskedInResponse() async throws {
        try vault.write("token-0123456789\n".utf8, to: "key")
        let server = try await TestServer { request in
            let key = request.headers["x-key"] ?? ""
            return switch request.target {
            case "/json": .init(200, ["Content-Type": "application/json", "X-Seen": key], #"{"seen":"\#(key)"}"#)
            case "/long": .init(200, [:], String(repeating: "x", count: HandlerLimits.responseBytes - 9) + key)
            default: .init(401, [:], String(repeating: "x", count: HandlerLimits.quotedResponseBytes - 9) + key)
            }
        }
        try writeAllowRules("key = http \(server.url)")
        let result = try await run("http", request(server.url + "/json", #"{"secret":"key","prefix":"Bearer "}"#))
        #expect(server.requests.last?.headers["x-key"] == "Bearer token-0123456789")
        #expect(result["body"]?["seen"] == .string("Bearer ***") && result["headers"]?["x-seen"]?.text == "Bearer ***")
        // No prefix of the secret may remain where the response is truncated.
        #expect(try await run("http", request(server.url + "/long"))["body"]?.text?.hasSuffix("x***") == true)
        try vault.write("another-0123456789".utf8, to: "key")
        #expect(try await failure("http", request(server.url)).message.hasSuffix("x***"))
        #expect(server.requests.last?.headers["x-key"] == "another-0123456789", "each attempt reads its file")
        await server.stop()
    }

    @Test func crossOriginRedirectDropsTheSecret() async throws {
        let other = try await TestServer { _ in .init() }
        let server = try await TestServer { [url = other.url] in
            .init(307, ["Location": $0.target == "/" ? "/on" : url])
        }
        try writeAllowRules("key = http \(server.url)")
        _ = try await run("http", request(server.url))
        #expect(server.requests.map { $0.headers["x-key"] != nil } == [true, true])
        #expect(other.requests.map { $0.headers["x-key"] != nil } == [false])
        await server.stop()
        await other.stop()
    }

    @Test func secretIsSentOnlyToAllowedOrigins() async throws {
        let server = try await TestServer { _ in .init() }
        let port = server.port
        for rules in [
            "", "other = http \(server.url)", "key = http https://127.0.0.1:\(port)",
            "key = http http://localhost:\(port)",
            "key = http http://127.0.0.1", "key = email\nkey = exec http", "# key = http \(server.url)",
        ] {
            try writeAllowRules(rules)
            let error = try await failure("http", request(server.url + "/a?b"))
            #expect(error.type == "secret_not_allowed" && !error.isRetryable, "\(rules)")
            #expect(error.message.contains("`key = http \(server.url)`"), "\(error)")
        }
        try writeAllowRules("key = http \(server.url)")
        for reference in [
            #"{"secret":"allow"}"#, #"{"secret":"../key"}"#, #"{"secret":"..data"}"#, #"{"secret":""}"#, "{}",
            #"{"secret":"key","prefix":"a\r\nb: "}"#, #"{"secrets":"key"}"#,
            #"{"secret":"key"},"Accept-Encoding":"gzip""#,
        ] {
            let error = try await failure("http", request(server.url, reference))
            #expect(error.type == "invalid_payload" && !error.message.contains("0123456789"), "\(reference): \(error)")
        }
        #expect(server.requests.isEmpty)
        await server.stop()
    }

    @Test func missingOrUnreadableSecretIsRetryableAndNamesTheNode() async throws {
        let payload = request("http://127.0.0.1:1", #"{"secret":"lost"}"#)
        var errors = [try await work.failure("http", payload), try await failure("http", payload)]
        #expect(errors.map(\.type) == ["unknown_secret", "unknown_secret"])
        for content in [[], [10], [0x61, 0], [0xFF]] as [[UInt8]] {
            try vault.write(content, to: "lost")
            errors.append(try await failure("http", payload))
        }
        let (started, attempt) = (try handler("http"), try work.attempt(Array(request("http://127.0.0.1:1").utf8)))
        try writeAllowRules("hunter2")
        errors.append(try #require(await #expect(throws: HandlerError.self) { try await started.run(attempt) }))
        #expect(errors.dropFirst(2).allSatisfy { $0.type == "secret_unreadable" }, "\(errors)")
        #expect(
            errors.allSatisfy { $0.isRetryable && $0.message.contains("node-1") && !$0.message.contains("hunter2") })
    }

    @Test func secretNameAndSizeLimitsAreEnforced() async throws {
        let server = try await TestServer { _ in .init() }
        let name = String(repeating: "n", count: HandlerLimits.secretNameBytes)
        #expect(SecretRules.isValidName(name) && !SecretRules.isValidName(name + "n"))
        try writeAllowRules("key = http \(server.url)\nkey = exec count")
        try installProgram("count", #"printf %s "${#KEY}""#)
        for (type, payload, limit, rejection) in [
            ("http", request(server.url), HandlerLimits.secretHeaderBytes, "invalid_payload"),
            ("exec", program("count"), HandlerLimits.secretBytes, "secret_unreadable"),
        ] {
            try vault.write(repeatElement(0x51, count: limit), to: "key")
            let result = try await run(type, payload)
            #expect(result.count ?? server.requests.last?.headers["x-key"]?.utf8.count == limit)
            try vault.write(repeatElement(0x51, count: limit + 1), to: "key")
            #expect(try await failure(type, payload).type == rejection)
        }
        await server.stop()
    }

    // MARK: exec

    @Test func secretIsPassedToProgramAndMaskedInOutput() async throws {
        try writeAllowRules("key = exec tell KEY\nkey = exec complain")
        try installProgram("tell", #"printf %s "$KEY" > seen; printf 'it is %s.' "$KEY""#)
        #expect(try await run("exec", program("tell")) == .string("it is ***."))
        #expect(try work.contents(of: "seen") == Array(Self.secret.utf8))
        // Only the tail of standard error is kept, and here the tail would start inside the secret.
        try installProgram(
            "complain", #"head -c 9000 /dev/zero | tr '\0' x >&2; printf '%s%4080s.' "$KEY" '' >&2; exit 1"#)
        let error = try await failure("exec", program("complain"))
        #expect(error.message.contains("x*** ") && !error.message.contains("789"))
        #expect(try await failure("exec", program("tell", #""OTHER":{"secret":"key"}"#)).type == "secret_not_allowed")
    }

    @Test func environmentAcceptsOnlySecretsWithSafeNames() async throws {
        try writeAllowRules("key = exec silent")
        try installProgram("silent", "exit 0")
        func many(_ count: Int) -> String { (0..<count).map { #""K\#($0)":{"secret":"key"}"# }.joined(separator: ",") }
        _ = try await run("exec", program("silent", many(HandlerLimits.programVariables)))
        let names = ["PATH", "LD_PRELOAD", "TASK_ID", "A=B", "1A", ""].map { #""\#($0)":{"secret":"key"}"# }
        let values = [#""A":"text""#, #""A":{"secret":"key","prefix":"text"}"#]
        for environment in names + values + [many(HandlerLimits.programVariables + 1)] {
            #expect(
                try await failure("exec", program("silent", environment)).type == "invalid_payload", "\(environment)")
        }
    }

    // MARK: email

    @Test func secretsAreNotWrittenToTheOutbox() async throws {
        try writeAllowRules("key = email")
        let error = try await failure("email", #"{"to":"a@example.com","headers":{"X-Key":{"secret":"key"}}}"#)
        #expect(error.type == "no_mail_server" && error.isRetryable)
        #expect(try work.names().isEmpty)
    }

    /// A mail server that rejects every mail and quotes the secret header in its reply.
    private static let mailServer = """
        import email, json, socket, sys
        from aiosmtpd.controller import Controller
        class Handler:
            async def handle_DATA(self, server, session, envelope):
                key = email.message_from_bytes(envelope.content)['X-Key']
                print(json.dumps(key), flush=True)
                return f'554 {key} is wrong'
        with socket.create_server(('127.0.0.1', 0)) as free: port = free.getsockname()[1]
        controller = Controller(Handler(), hostname='127.0.0.1', port=port)
        controller.start()
        print(port, flush=True)
        sys.stdin.read()
        controller.stop()
        """

    @Test(.enabled(if: Oracle.hasMailServer, "aiosmtpd is missing")) func secretIsSentToMailServerAndMaskedInErrors()
        async throws
    {
        let server = try Oracle.RunningScript(Self.mailServer, "")
        defer { server.stop() }
        let port = try #require(try await server.readJSONLine().count)
        try vault.write("token-0123456789".utf8, to: "key")
        let handler = EmailHandler(
            server: try MailServer("smtp://127.0.0.1:\(port)"), secrets: try SecretDirectory(vault.path))
        let attempt = try work.attempt(Array(#"{"to":"a@example.com","headers":{"X-Key":{"secret":"key"}}}"#.utf8))
        let rejection = await #expect(throws: HandlerError.self) { try await handler.run(attempt) }
        #expect(rejection?.type == "secret_not_allowed")
        try writeAllowRules("key = email")
        let error = try #require(await #expect(throws: HandlerError.self) { try await handler.run(attempt) })
        try #require(error.message.contains("554 *** is wrong"), "\(error)")
        #expect(try await server.readJSONLine() == .string("token-0123456789"))
    }

    // MARK: Masking and rules

    @Test(arguments: [
        ("12345678", "a12345678b12345678", "a***b***"), ("1234567", "a1234567b", "a1234567b"),
        ("a/b\"c\u{E9}\u{1F600}\n", #"["a\/b\"c\u00e9\uD83D\uDE00\n"]"#, #"["***"]"#),
        ("a b/c=d%e", "?k=a+b%2Fc%3dd%25e&", "?k=***&"), (#"two\\slashes"#, #"two\\slashes two\\\\slashes"#, "*** ***"),
        ("Bearer 12345678", "Bearer 12345678, 12345678", "***, ***"), ("aaaaaaab", "aaaaaaaab", "a***"),
    ])
    func escapedFormsOfASecretAreMasked(secret: String, text: String, masked: String) {
        var mask = SecretMask()
        mask.add(secret)
        #expect(mask.applied(to: text) == masked)
    }

    @Test func maskedFuzzedTextContainsNoSecret() async {
        var mask = SecretMask()
        mask.add(Self.secret)
        var mutator = Mutator(
            texts: ["a \(Self.secret) b", quoted(Self.secret + Self.secret)],
            words: [Self.secret, "\\", "%", "s3", "*"])
        let masked = await mutator.run(1500) { bytes in
            let result = mask.applied(to: bytes)
            #expect(result.firstRange(of: Array(Self.secret.utf8)) == nil, "\(bytes)")
            return result != bytes
        }
        #expect(masked > 300)
    }

    @Test func fuzzedRulesRoundTrip() async {
        var mutator = Mutator(
            texts: ["# all\ngithub = http https://api.github.com:8443/\n", "db=exec backup PASSWORD\r\nrelay = email"],
            words: ["=", " ", "\n", "#", "/", "http", "exec", "email", "allow"])
        let accepted = await mutator.runTexts(3000) { text in
            guard let rules = try? SecretRules(text) else { return false }
            #expect((try? SecretRules(rules.description)) == rules, "\(text.debugDescription)")
            return true
        }
        #expect(accepted > 300)
    }

    @Test(arguments: [
        "key", "key =", "= email", "a b = email", "key = mail", "key = email x", "key = http", "key = http example.com",
        "key = http https://example.com/path", "key = exec", "key = exec bin/x", "key = exec x 1", "allow = email",
    ])
    func invalidRuleIsRejectedWithItsLineNumber(line: String) {
        let error = #expect(throws: SecretDirectory.Invalid.self) { try SecretRules("# first\n\n\(line)") }
        #expect(error?.description.hasPrefix("line 3: expected ") == true)
    }
}
