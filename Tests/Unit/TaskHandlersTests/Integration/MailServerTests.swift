import ApusTaskExecution
import ApusWebClient
import Foundation
import Testing

@testable import ApusTaskHandlers

/// Tests the `email` handler against a real mail server: aiosmtpd with a self-signed certificate.
@Suite(.timeLimit(.minutes(1))) struct MailServerTests {
    let work: Workspace

    init() throws { work = try Workspace() }

    @Test(arguments: [
        ("smtp://mail.example", "smtp://mail.example:587", false),
        (" smtps://ann:se%40cret@mail.example/\n", "smtps://mail.example:465", true),
        ("smtp://[::1]:2525?ca=/etc/own.pem", "smtp://[::1]:2525", false),
        ("smtp://mail.example/app.example.org", "smtp://mail.example:587/app.example.org", false),
    ])
    func validServerURLsAreParsed(text: String, url: String, hasPassword: Bool) throws {
        let server = try MailServer(text)
        #expect(server.description == url && server.hasPassword == hasPassword)
        #expect(!"\(server) \(String(reflecting: server))".contains("cret"))
    }

    @Test(arguments: [
        "mail.example", "http://mail.example", "smtp://", "smtp://a/b/c", "smtp://a/b%0D%0Ac", "smtp://ann:12/cret@a",
        "smtp://a?x=1", "smtp://a?ca",
    ])
    func invalidServerURLsAreRejected(text: String) {
        #expect(throws: MailServer.Invalid.self) { try MailServer(text) }
    }

    private static let script = """
        import asyncio, json, os, socket, ssl, subprocess, sys
        from aiosmtpd.controller import Controller
        from aiosmtpd.smtp import AuthResult, SMTP
        folder = sys.argv[1]
        subprocess.run(['openssl', 'req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-days', '2', '-subj', '/CN=localhost',
                        '-addext', 'subjectAltName=DNS:localhost', '-keyout', folder + '/key.pem', '-out', folder + '/ca.pem'],
                       check=True, capture_output=True)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(folder + '/ca.pem', folder + '/key.pem')
        class Handler:
            async def handle_EHLO(self, server, session, envelope, name, responses):
                if name == 'banned': return ['550 go away']
                session.host_name = name
                return [line for line in responses if name != 'no-tls' or 'STARTTLS' not in line]
            async def handle_RCPT(self, server, session, envelope, address, options):
                if address.startswith('nobody'): return '550-5.1.1 There is\\r\\n550 5.1.1 no such user'
                if address.startswith('later'): return '451 try again later'
                if address.startswith('strict') and session.host_name != 'app.example.org':
                    return f'504 5.5.2 <{session.host_name}>: Helo command rejected: need fully-qualified hostname'
                if address.startswith('members'): return '530 5.7.0 Authentication required'
                envelope.rcpt_tos.append(address)
                return '250 OK'
            async def handle_DATA(self, server, session, envelope):
                if b'slow' in envelope.content:
                    print('{}', flush=True)
                    while not os.path.exists(folder + '/go'): await asyncio.sleep(0.01)
                print(json.dumps({'from': envelope.mail_from, 'to': envelope.rcpt_tos, 'tls': session.ssl is not None,
                                  'text': envelope.content.decode()}), flush=True)
                return '250 taken'
        def check(server, session, envelope, mechanism, data):
            return AuthResult(success=(data.login, data.password) == (b'ann', b'secret'), handled=False)
        class Own(Controller):
            def factory(self):
                return SMTP(self.handler, tls_context=context, authenticator=check, auth_require_tls=True)
        with socket.create_server(('127.0.0.1', 0)) as free: port = free.getsockname()[1]
        controller = Own(Handler(), hostname='127.0.0.1', port=port)
        controller.start()
        print(json.dumps({'port': port}), flush=True)
        sys.stdin.read()
        controller.stop()
        """

    private func send(_ address: String, _ payload: String) async throws -> OrderedJSON {
        let handler = EmailHandler(server: try MailServer(address))
        return try JSONParser.parse(try await handler.run(try work.attempt(Array(payload.utf8))))
    }

    @Test(.enabled(if: Oracle.hasMailServer, "aiosmtpd is missing")) func mailIsDeliveredAndServerErrorsAreReported()
        async throws
    {
        let server = try Oracle.RunningScript(Self.script, work.path)
        defer { server.stop() }
        let port = try #require(try await server.readJSONLine()["port"]?.count)
        let address = "smtp://ann:secret@localhost:\(port)?ca=\(work.path)/ca.pem"
        let payload =
            #"{"to":"Ann <ann@example.com>","bcc":["bob@example.com"],"from":"shop@example.org","text":"one\n.\ntwo"}"#
        let result = try await send(address, payload)
        #expect(result["recipients"]?.count == 2)
        let mail = try await server.readJSONLine()
        #expect(mail["tls"] == .boolean(true))
        #expect(mail["from"]?.text == "shop@example.org")
        #expect(mail["to"] == .array([.string("ann@example.com"), .string("bob@example.com")]))
        let text = try #require(mail["text"]?.text)
        #expect(
            text.contains("Message-ID: \(result["message_id"]?.text ?? "?")\r\n")
                && text.hasSuffix("\r\n\r\none\r\n.\r\ntwo\r\n"))
        #expect(!text.contains("bob"))
        #expect(try !work.names().contains("outbox"))

        for (serverURL, recipient, isRetryable, expectedText) in [
            (address, "nobody@example.com", false, "550 5.1.1 There is 5.1.1 no such user (nobody@example.com)"),
            (address, "later@example.com", true, "451 try again later"),
            ("smtp://ann:wrong@localhost:\(port)?ca=\(work.path)/ca.pem", "ann@example.com", true, "535"),
            (address, "strict@example.com", true, "Helo command rejected"),
            (address, "members@example.com", true, "530"),
            (
                "smtp://ann:secret@localhost:\(port)/banned?ca=\(work.path)/ca.pem", "ann@example.com", true,
                "550 go away"
            ),
            ("smtp://localhost:\(port)/no-tls?ca=\(work.path)/ca.pem", "ann@example.com", true, "STARTTLS"),
            // Credentials are never sent to a server whose certificate cannot be verified.
            ("smtp://ann:secret@localhost:\(port)", "ann@example.com", true, "?ca=FILE"),
            ("smtp://localhost:1", "ann@example.com", true, "connect"),
        ] {
            let error = await #expect(throws: HandlerError.self) {
                try await send(serverURL, #"{"to":["ann@example.com","\#(recipient)"]}"#)
            }
            #expect(
                error?.type == "mail_server" && error?.isRetryable == isRetryable
                    && error?.message.contains(expectedText) == true,
                "\(recipient): \(error?.message ?? "")")
        }
    }

    @Test(.enabled(if: Oracle.hasMailServer, "aiosmtpd is missing")) func thePathIsTheEHLOName() async throws {
        let server = try Oracle.RunningScript(Self.script, work.path)
        defer { server.stop() }
        let port = try #require(try await server.readJSONLine()["port"]?.count)
        _ = try await send("smtp://localhost:\(port)/app.example.org", #"{"to":"strict@example.com"}"#)
        #expect(try await server.readJSONLine()["to"] == .array([.string("strict@example.com")]))
    }

    /// Without credentials there is no secret to protect, and unverified TLS is better than plaintext.
    @Test(.enabled(if: Oracle.hasMailServer, "aiosmtpd is missing"))
    func untrustedCertificateIsAcceptedWithoutCredentials()
        async throws
    {
        let server = try Oracle.RunningScript(Self.script, work.path)
        defer { server.stop() }
        let port = try #require(try await server.readJSONLine()["port"]?.count)
        _ = try await send("smtp://localhost:\(port)", #"{"to":"ann@example.com"}"#)
        #expect(try await server.readJSONLine()["tls"] == .boolean(true))
    }

    /// The server delays accepting the slow mail until the test creates the file `go`.
    @Test(.enabled(if: Oracle.hasMailServer, "aiosmtpd is missing")) func slowServerDoesNotBlockOtherTasks()
        async throws
    {
        let server = try Oracle.RunningScript(Self.script, work.path)
        defer { server.stop() }
        let port = try #require(try await server.readJSONLine()["port"]?.count)
        async let slow = send("smtp://localhost:\(port)", #"{"to":"ann@example.com","text":"slow"}"#)
        _ = try await server.readJSONLine()
        let web = try await TestServer { _ in .init() }
        #expect(try await work.run("http", #"{"url":"\#(web.url)"}"#)["status"]?.count == 200)
        _ = try await send("smtp://localhost:\(port)", #"{"to":"bob@example.com"}"#)
        #expect(try await server.readJSONLine()["to"] == .array([.string("bob@example.com")]))
        try work.write([], to: "go")
        _ = try await slow
        await web.stop()
    }

    /// Each mail uses its own connection, so it cannot receive the replies to an earlier mail.
    @Test(.enabled(if: Oracle.hasMailServer, "aiosmtpd is missing")) func abandonedTransferDoesNotAffectLaterMail()
        async throws
    {
        let server = try Oracle.RunningScript(Self.script, work.path)
        defer { server.stop() }
        let port = try #require(try await server.readJSONLine()["port"]?.count)
        func mail(_ text: String, endLimit: Duration) -> Mail {
            Mail(
                Array("\r\n\(text)".utf8), from: "a@example.com", to: ["b@example.com"], by: "smtp://localhost:\(port)",
                replyTimeout: .seconds(50), finalReplyTimeout: endLimit)
        }
        await #expect(throws: TransferError.timedOut(sent: true)) {
            try await MailClient.send(mail("slow", endLimit: .milliseconds(100)))
        }
        #expect(try await MailClient.send(mail("quick", endLimit: .seconds(50))) == .accepted)
        // A delayed server may see the first mail only together with the end of its connection, and never report it.
        while try await server.readJSONLine()["text"]?.text == nil {}
        let unwanted = mail("slow", endLimit: .seconds(50))
        let cancelled = Task { try await MailClient.send(unwanted) }
        _ = try await server.readJSONLine()
        cancelled.cancel()
        await #expect(throws: TransferError.cancelled) { try await cancelled.value }
    }
}
