import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWebClient
import Foundation
import HTTPTypes
import Testing

@testable import ApusTaskHandlers

/// Tests the `http` handler against a real server on loopback.
@Suite(.timeLimit(.minutes(1))) struct HTTPHandlerTests {
    let work: Workspace

    init() throws { work = try Workspace() }

    private func run(_ payload: String) async throws -> OrderedJSON { try await work.run("http", payload) }
    private func failure(_ payload: String) async throws -> HandlerError { try await work.failure("http", payload) }

    @Test func sendsTheRequestAndReturnsTheResponse() async throws {
        let server = try await TestServer { _ in
            .init(201, ["Content-Type": "application/json; charset=utf-8", "X-A": "1", "x-a": "2"], "{\"n\":1e400}")
        }
        let text = try await work.run(
            "http", "{\"url\":\"\(server.url)/orders?x=1\",\"method\":\"GET\",\"headers\":{\"X-Mine\":\"v\"}}")
        #expect(text["status"]?.count == 201)
        // A body with a number that no numeric type can hold is returned as text.
        #expect(text["body"] == .string("{\"n\":1e400}"))
        #expect(text["headers"]?["x-a"] == .string("1, 2"))
        let request = try #require(server.requests.first)
        #expect(request.method == "GET" && request.target == "/orders?x=1")
        #expect(request.headers["x-mine"] == "v")
        #expect(request.headers["idempotency-key"] == "\(try work.attempt([]).id)")
        #expect(request.headers["apus-fencing-token"] == "1.1.1")
        #expect(request.headers["user-agent"] == "apus/1")
        await server.stop()
    }

    /// The called service joins the trace of the submission.
    @Test func traceparentIsPropagated() async throws {
        let server = try await TestServer { _ in .init(200, [:], "1") }
        let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
        let handler = try #require(BuiltinHandlers.makeHandlers(http: work.http).first { $0.taskType == "http" })
        var spec = TaskSpec(type: "http", payload: Array("{\"url\":\"\(server.url)\"}".utf8))
        spec.metadata = [TaskSpec.Label(key: "traceparent", value: trace)]
        _ = try await handler.run(
            TaskAttempt(
                id: TaskID(high: 1, low: 1), spec: spec, token: FencingToken(run: 1, term: .first, attempt: 1),
                deadline: Timestamp(milliseconds: 1), workDirectory: work.path, node: try #require(NodeName("node-1"))))
        #expect(server.requests.first?.headers["traceparent"] == trace)
        await server.stop()
    }

    /// A compensation step needs the result of the step that it undoes.
    @Test func parentResultsFillPlaceholders() async throws {
        let server = try await TestServer { _ in .init(200, [:], "1") }
        func run(_ payload: String, _ results: [String]) async throws {
            let plain = try work.attempt(Array(payload.replacing("SERVER", with: server.url).utf8))
            let parents = results.map { result in
                ParentTask(
                    id: plain.id, status: "completed", result: Array(result.utf8), resultBytes: result.utf8.count)
            }
            _ = try await HTTPHandler(client: work.http).run(
                TaskAttempt(
                    id: plain.id, spec: plain.spec, token: plain.token, deadline: plain.deadline,
                    workDirectory: work.path,
                    node: plain.node, parents: parents))
        }
        let charge = #"{"status": 200, "body": {"id": "ch/1", "amount": 12.50}}"#
        let refund = #"{"url":"SERVER/{{result.body.id}}/refunds","json":{"sum":"{{result.body.amount}}"},"fill":true}"#
        try await run(refund, [charge])
        #expect(server.requests.last?.target == "/ch%2F1/refunds")
        #expect(server.requests.last?.body == Array(#"{"sum":12.50}"#.utf8))
        try await run(
            #"{"url":"SERVER/","body":"{{results.1.n}} of {{results.0.n}}","fill":true}"#, [#"{"n":1}"#, #"{"n":2}"#])
        #expect(server.requests.last?.body == Array("2 of 1".utf8))
        try await run(#"{"url":"SERVER/","body":"{{as it is}}"}"#, [])
        #expect(server.requests.last?.body == Array("{{as it is}}".utf8))
        for (payload, results) in [
            (refund, [String]()), (refund, [charge, charge]), (refund, ["{}"]),
            (#"{"url":"SERVER/{{x}}","fill":true}"#, [charge]),
            (#"{"url":"SERVER/a","url":"SERVER/b","fill":true}"#, [charge]),
        ] {
            let error = await #expect(throws: HandlerError.self) { try await run(payload, results) }
            #expect(error?.type == "invalid_payload")
        }
        await server.stop()
    }

    @Test func bodiesArePreservedByteForByte() async throws {
        let server = try await TestServer { request in
            .init(200, ["Content-Type": "application/vnd.x+json"], String(decoding: request.body, as: UTF8.self))
        }
        let json = "{\"n\":1.500, \"m\":12345678901234567890}"
        let handler = try #require(BuiltinHandlers.makeHandlers(http: work.http).first { $0.taskType == "http" })
        let payload = "{\"url\":\"\(server.url)\",\"json\":\(json),\"headers\":{\"Idempotency-Key\":\"mine\"}}"
        let result = try await handler.run(try work.attempt(Array(payload.utf8)))
        #expect(String(decoding: result, as: UTF8.self).hasSuffix("\"body\":\(json)}"))
        let request = try #require(server.requests.first)
        #expect(request.method == "POST" && request.body == Array(json.utf8))
        #expect(request.headers["content-type"] == "application/json")
        #expect(request.headers["idempotency-key"] == "mine")
        let response = try await run("{\"url\":\"\(server.url)\",\"body\":\"\",\"method\":\"put\"}")
        #expect(response["body"] == .string(""))
        #expect(server.requests.last?.method == "PUT")
        await server.stop()
    }

    @Test(arguments: [
        (400, false), (401, false), (404, false), (410, false), (422, false), (451, false), (408, true), (409, true),
        (425, true), (429, true), (500, true), (502, true), (503, true), (599, true), (304, false), (300, false),
    ])
    func statusDeterminesWhetherFailureIsRetryable(status: Int, isRetryable: Bool) async throws {
        let server = try await TestServer { _ in .init(status, [:], status == 304 ? "" : "why not") }
        let error = try await failure("{\"url\":\"\(server.url)/p?secret\"}")
        #expect(error.type == "http_status" && error.isRetryable == isRetryable && error.retryAfter == nil)
        #expect(error.message.hasPrefix("GET \(server.url)/p returned HTTP \(status)"))
        #expect(!error.message.contains("secret"))
        await server.stop()
    }

    @Test func expectedStatusesReplaceTheDefaultSuccessRange() async throws {
        let server = try await TestServer { .init($0.target == "/gone" ? 410 : 200) }
        #expect(try await run("{\"url\":\"\(server.url)/gone\",\"expect\":[200,410]}")["status"]?.count == 410)
        #expect(try await failure("{\"url\":\"\(server.url)\",\"expect\":[204]}").isRetryable == false)
        await server.stop()
    }

    @Test(arguments: [
        (429, "7", Duration.seconds(7)), (503, "0", .zero), (503, "99999999999999999999", .seconds(86_400)),
        (503, "Sun, 06 Nov 1994 08:49:37 GMT", .zero), (503, "Sat, 06 Nov 2100 08:49:37 GMT", .seconds(86_400)),
        (503, "Sunday, 06-Nov-94 08:49:37 GMT", .zero), (503, "Sat Nov  6 08:49:37 2100", .seconds(86_400)),
        (503, "0.25", .milliseconds(250)), (503, "1.2.3", nil), (503, "", nil),
        (500, "7", nil), (503, "soon", nil), (503, "-1", nil),
    ])
    func retryAfterIsHonored(status: Int, header: String, rest: Duration?) async throws {
        let server = try await TestServer { _ in .init(status, ["Retry-After": header]) }
        #expect(try await failure("{\"url\":\"\(server.url)\"}").retryAfter == rest)
        await server.stop()
    }

    /// A cookie can contain commas, so joined cookies could not be separated again.
    @Test(arguments: [1, 2, 3]) func setCookieHeadersAreNotJoined(count: Int) async throws {
        let cookies = (1...count).map { "c\($0)=1; Expires=Wed, 21 Oct 2099 07:28:00 GMT" }
        let server = try await TestServer { _ in
            var response = TestServer.StubResponse(200)
            for cookie in cookies { response.headers.append(HTTPField(name: .setCookie, value: cookie)) }
            return response
        }
        let received = try await run("{\"url\":\"\(server.url)\"}")["headers"]?["set-cookie"]
        #expect(received == (count == 1 ? .string(cookies[0]) : .array(cookies.map(OrderedJSON.string))))
        await server.stop()
    }

    @Test func redirectsAreFollowed() async throws {
        let other = try await TestServer { _ in .init(200, [:], "there") }
        let otherURL = other.url
        let server = try await TestServer { request in
            switch request.target {
            case "/see": .init(303, ["Location": "/end#x"])
            case "/same": .init(307, ["Location": "end"])
            case "/other": .init(308, ["Location": "\(otherURL)/p"])
            case "/loop": .init(302, ["Location": "/loop"])
            case "/bad": .init(302, ["Location": "file:///etc/passwd"])
            default: .init(200, [:], request.method + String(decoding: request.body, as: UTF8.self))
            }
        }
        let url = server.url
        #expect(try await run("{\"url\":\"\(url)/see\",\"body\":\"b\"}")["body"] == .string("GET"))
        #expect(try await run("{\"url\":\"\(url)/same\",\"body\":\"b\"}")["body"] == .string("POSTb"))
        let headers = "{\"authorization\":\"Bearer s\",\"cookie\":\"c\",\"x\":\"y\"}"
        #expect(try await run("{\"url\":\"\(url)/other\",\"headers\":\(headers)}")["body"] == .string("there"))
        let received = try #require(other.requests.first).headers
        #expect(received["authorization"] == nil && received["cookie"] == nil && received["x"] == "y")
        #expect(server.requests.last?.headers["authorization"] == "Bearer s")
        let endless = try await failure("{\"url\":\"\(url)/loop\"}")
        #expect(endless.type == "too_many_redirects" && !endless.isRetryable)
        #expect(server.requests.count { $0.target == "/loop" } == HandlerLimits.redirects + 1)
        #expect(try await failure("{\"url\":\"\(url)/bad\"}").type == "redirect_refused")
        #expect(try await run("{\"url\":\"\(url)/loop\",\"expect\":[302]}")["status"]?.count == 302)
        await server.stop()
        await other.stop()
    }

    @Test func timeoutAndConnectionFailureAreRetryable() async throws {
        let server = try await TestServer { _ in .noResponse }
        let late = try await failure("{\"url\":\"\(server.url)\",\"timeout\":0.2}")
        #expect(late.type == "http_timeout" && late.isRetryable)
        let port = server.port
        await server.stop()
        let gone = try await failure("{\"url\":\"http://127.0.0.1:\(port)\"}")
        #expect(gone.type == "http_unreachable" && gone.isRetryable)
    }

    @Test func backupUploadThatOutlastsItsAttemptFailsAsTimeout() async throws {
        let server = try await TestServer { _ in .noResponse }
        var sink = try UploadBackupSink(
            BackupName(firstPage: .init(lines: Array("{}".utf8), next: nil)),
            Fields(.object([.init("url", .string(server.url))]), at: "payload", known: ["url"]),
            work.attempt([], timeoutMilliseconds: 200), work.http, nil)
        let error = await #expect(throws: HandlerError.self) { try await sink.finishAndDescribeLocation() }
        #expect(error == HandlerError(type: "timeout", message: "the attempt timed out after 0.2s", isRetryable: true))
        await server.stop()
    }

    /// `HTTPFields` traps when it holds tens of thousands of fields.
    @Test(arguments: [(990, true), (1001, false)]) func responseHeaderCountIsLimited(count: Int, isAccepted: Bool)
        async throws
    {
        let server = try await TestServer { _ in
            var response = TestServer.StubResponse()
            for _ in 0..<count { response.headers.append(HTTPField(name: .accept, value: "")) }
            return response
        }
        let payload = "{\"url\":\"http://127.0.0.1:\(server.port)/\"}"
        if isAccepted {
            _ = try await run(payload)
        } else {
            let failure = try await failure(payload)
            #expect(failure.message.contains("1000 header lines"), "\(failure)")
        }
        await server.stop()
    }

    @Test func cancellingEndsTheRequest() async throws {
        let server = try await TestServer { _ in .noResponse }
        let payload = "{\"url\":\"\(server.url)\"}"
        let task = Task { [work] in try await work.run("http", payload) }
        _ = await server.firstRequest()
        task.cancel()
        await #expect(throws: CancellationError.self) { try await task.value }
        await server.stop()
    }

    /// Some servers compress responses even if the request has no `Accept-Encoding`.
    @Test(arguments: [
        ("gzip", "H4sIAAAAAAACA6tWKi5JLCpWslIwrQUA/4qTOgwAAAA="), ("deflate", "eJyrViouSSwqVrJSMK0FABuJA/k="),
        ("deflate", "q1YqLkksKlayUjCtBQA="), ("GZIP", "eyJzdGFycyI6IDV9"), ("utf-8", "eyJzdGFycyI6IDV9"),
    ])
    func compressedResponsesAreDecompressed(coding: String, body: String) async throws {
        let server = try await TestServer { _ in
            var response = TestServer.StubResponse(
                200, ["Content-Type": "application/json", "Content-Encoding": coding])
            response.body = Array(Data(base64Encoded: body) ?? Data())
            return response
        }
        let result = try await run("{\"url\":\"\(server.url)\"}")
        #expect(result["body"]?["stars"]?.count == 5)
        #expect(server.requests.first?.headers["accept-encoding"] == nil)
        let stillCompressed = try await run(#"{"url":"\#(server.url)","headers":{"Accept-Encoding":"gzip"}}"#)
        #expect(
            stillCompressed["headers"]?["content-encoding"]?.text == coding, "a caller that requests it receives it")
        await server.stop()
    }

    /// The body is a gzip member for `one`, followed by: a member for `two`; that member and padding; a truncated
    /// member; or garbage.
    @Test(arguments: [
        ("H4sIAAAAAAACAyspzwcAZorKEQMAAAA=", "onetwo", false),
        ("H4sIAAAAAAACAyspzwcAZorKEQMAAAAAAA0K", "onetwo", false),
        ("H4sIAAAAAAA=", "one", true), ("Z2FyYmFnZQ==", "one", true),
    ])
    func allGzipMembersAreDecompressed(rest: String, body: String, isTruncated: Bool) async throws {
        let server = try await TestServer { _ in
            var response = TestServer.StubResponse(200, ["Content-Type": "text/plain", "Content-Encoding": "gzip"])
            response.body = ["H4sIAAAAAAACA8vPSwUA8YZsegMAAAA=", rest].flatMap { Data(base64Encoded: $0) ?? Data() }
            return response
        }
        let result = try await run(#"{"url":"\#(server.url)"}"#)
        #expect(result["body"]?.text == body && result["truncated"] == (isTruncated ? .boolean(true) : nil))
        await server.stop()
    }

    /// `TestServer` cannot send a folded header.
    @Test(.enabled(if: Oracle.hasPython, "Python is missing")) func aFoldedHeaderIsJoined() async throws {
        let script = #"""
            import socket
            listener = socket.create_server(('127.0.0.1', 0))
            listener.settimeout(30)
            print(listener.getsockname()[1], flush=True)
            client, _ = listener.accept()
            client.recv(65536)
            client.sendall(b'HTTP/1.1 200 OK\r\nX-A: one\r\n  two: 2\r\n\tthree\r\nContent-Length: 0\r\n\r\n')
            """#
        let server = try Oracle.RunningScript(script, work.path)
        defer { server.stop() }
        let port = try #require(try await server.readJSONLine().count)
        let result = try await run(#"{"url":"http://127.0.0.1:\#(port)"}"#)
        #expect(result["headers"]?["x-a"]?.text == "one two: 2 three")
    }

    @Test func longResponsesAreTruncatedAndBinaryOnesEncoded() async throws {
        let server = try await TestServer { request in
            var response = TestServer.StubResponse(200, ["Content-Type": "application/json"])
            response.body = Array(repeating: UInt8(ascii: "1"), count: HandlerLimits.responseBytes)
            if request.target == "/more" { response.body.append(UInt8(ascii: "1")) }
            if request.target == "/binary" { response.body = [0xFF, 0x00, 0xFE] }
            if request.target == "/controls" { response.body = Array(repeating: 1, count: HandlerLimits.responseBytes) }
            return response
        }
        let whole = try await run("{\"url\":\"\(server.url)/whole\"}")
        // A number with this many digits is returned as text.
        #expect(whole["body"]?.text?.utf8.count == HandlerLimits.responseBytes && whole["truncated"] == nil)
        let truncated = try await run("{\"url\":\"\(server.url)/more\"}")
        #expect(
            truncated["body"]?.text?.utf8.count == HandlerLimits.responseBytes
                && truncated["truncated"] == .boolean(true))
        #expect(try await run("{\"url\":\"\(server.url)/binary\"}")["body_base64"] == .string("/wD+"))
        let controls = try await run("{\"url\":\"\(server.url)/controls\"}")
        #expect(controls["body_base64"] != nil && controls.bytes.count <= HandlerLimits.httpResultBytes)
        await server.stop()
    }

    @Test(arguments: [
        ("{}", "payload.url is required"), ("{\"url\":\"ftp://h\"}", "payload.url must start with http"),
        ("{\"url\":\"http://u:p@h\"}", "payload.url must not contain a user name"),
        ("{\"url\":\"http://h\",\"method\":\"BREW\"}", "payload.method"),
        ("{\"url\":\"http://h\",\"body\":\"\",\"json\":1}", "payload.json"),
        (
            "{\"url\":\"http://h\",\"method\":\"GET\",\"body\":\"\"}",
            "payload.method is GET, which does not allow a request body"
        ),
        ("{\"url\":\"http://h\",\"headers\":{\"Host\":\"i\"}}", "payload.headers.Host"),
        ("{\"url\":\"http://h\",\"headers\":{\"a b\":\"i\"}}", "payload.headers.a b"),
        ("{\"url\":\"http://h\",\"headers\":{\"a\":\"x\\r\\ny: z\"}}", "payload.headers.a"),
        ("{\"url\":\"http://h\",\"timeout\":0}", "payload.timeout"),
        ("{\"url\":\"http://h\",\"expect\":[7]}", "payload.expect"),
        ("{\"url\":\"http://h\",\"uri\":\"x\"}", "unknown field"),
    ])
    func invalidPayloadsAreRejected(payload: String, message: String) async throws {
        let error = try await failure(payload)
        #expect(error.type == "invalid_payload" && !error.isRetryable && error.message.contains(message), "\(error)")
    }

    // MARK: Outbound address policy

    @Test(arguments: [
        ("127.0.0.1", true, false), ("10.1.2.3", true, false), ("172.31.0.1", true, false), ("172.32.0.1", true, true),
        ("192.168.0.1", true, false), ("100.64.0.1", true, false), ("8.8.8.8", true, true), ("0.0.0.0", true, false),
        ("0.1.2.3", false, false), ("169.254.169.254", false, false), ("169.254.0.1", false, false),
        ("100.100.100.200", false, false), ("168.63.129.16", false, false), ("224.0.0.1", false, false),
        ("255.255.255.255", false, false), ("::1", true, false), ("::", true, false), ("fe80::1", false, false),
        ("febf::1", false, false), ("fd00::1", true, false), ("fd00:ec2::254", false, false), ("ff02::1", false, false),
        ("2001:4860:4860::8888", true, true), ("::ffff:169.254.169.254", false, false),
        ("::ffff:127.0.0.1", true, false), ("64:ff9b::a9fe:a9fe", false, false), ("2002:a9fe:a9fe::1", false, false),
    ])
    func outboundPolicyClassifiesAddresses(address: String, isPrivate: Bool, isPublic: Bool) throws {
        let address = try #require(SocketIP(address))
        #expect((OutboundPolicy.private.rejectionReason(of: address) == nil) == isPrivate)
        #expect((OutboundPolicy.public.rejectionReason(of: address) == nil) == isPublic)
        #expect(OutboundPolicy.any.rejectionReason(of: address) == nil)
    }

    @Test func disallowedAddressReceivesNoRequest() async throws {
        let server = try await TestServer { _ in .init(200) }
        let strict = try OutboundHTTP(policy: .public)
        let handler = HTTPHandler(client: strict)
        for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "2130706433", "0x7f000001"] {
            let payload = "{\"url\":\"http://\(host):\(server.port)/\"}"
            let error = await #expect(throws: HandlerError.self) {
                try await handler.run(try work.attempt(Array(payload.utf8)))
            }
            #expect(error?.type == "address_refused" && error?.isRetryable == false, "\(host): \(error?.message ?? "")")
        }
        #expect(server.requests.isEmpty)
        await strict.shutdown()
        await server.stop()
    }
}
