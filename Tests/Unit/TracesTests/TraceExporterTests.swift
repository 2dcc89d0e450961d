import ApusPrimitives
import ApusService
import ApusTaskLedger
import Foundation
import HTTPTypes
import Logging
import Synchronization
import Testing

@testable import ApusTraces
@testable import ApusWebClient

/// Tests the content, batching and retries of trace exports.
@Suite struct TraceExporterTests {
    /// A fake collector that returns the given responses in order, and status 200 after that.
    private final class Receiver: Sendable {
        let state: Mutex<(requests: [OutboundRequest], responses: [Result<OutboundResponse, TransferError>])>

        /// The exporter's pauses between attempts.
        let delays = Mutex<[Duration]>([])

        init(_ responses: [Result<OutboundResponse, TransferError>] = []) { state = Mutex(([], responses)) }

        func respond(_ request: OutboundRequest) throws(TransferError) -> OutboundResponse {
            let response = state.withLock { state in
                state.requests.append(request)
                return state.responses.isEmpty ? .success(makeResponse(200)) : state.responses.removeFirst()
            }
            return try response.get()
        }

        var requests: [OutboundRequest] { state.withLock { $0.requests } }

        /// The number of spans in each request, counted by text search because decoding thousands of spans is slow.
        var spanCounts: [Int] {
            requests.map { request in
                String(decoding: request.body ?? [], as: UTF8.self).components(separatedBy: #""traceId":"#).count - 1
            }
        }

        func spans() throws -> [[JSONValue]] {
            try requests.map { request in
                let body = try JSONDecoder().decode(JSONValue.self, from: Data(request.body ?? []))
                guard case .array(let resources) = body["resourceSpans"],
                    case .array(let scopes) = resources.first?["scopeSpans"],
                    case .array(let spans) = scopes.first?["spans"]
                else { return [] }
                return spans
            }
        }
    }

    private static func exporter(
        _ receiver: Receiver, _ log: RecordingLogHandler = RecordingLogHandler(), environment: [String: String] = [:]
    ) throws
        -> TraceExporter
    {
        var warnings: [String] = []
        let parsed = TraceSettings(
            [
                "OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:4318", "OTEL_SERVICE_NAME": "shop",
                "OTEL_EXPORTER_OTLP_HEADERS": "x-key=a%20b",
            ].merging(environment) { $1 }, warnings: &warnings)
        #expect(warnings == [])
        let settings = try #require(parsed)
        let logger = Logger(label: "test") { _ in log }
        return TraceExporter(settings, node: TaskSpansTests.name("node-1"), logger: logger) {
            request throws(TransferError) in
            try receiver.respond(request)
        } sleep: { delay in
            receiver.delays.withLock { $0.append(delay) }
        }
    }

    private static let now = Timestamp(milliseconds: 1_800_000_001_000)

    private static func send(
        _ tasks: [TaskRecord], to receiver: Receiver, at time: Timestamp = now,
        _ log: RecordingLogHandler = RecordingLogHandler()
    )
        async throws
    {
        let exporter = try exporter(receiver, log)
        for task in tasks { exporter.enqueue(task, at: time) }
        exporter.start()
        await exporter.flushAndStop(within: .seconds(20))
    }

    @Test func requestFollowsOTLP() async throws {
        let receiver = Receiver()
        try await Self.send([TaskSpansTests.task()], to: receiver)
        let request = try #require(receiver.requests.first)
        #expect(request.url == "http://127.0.0.1:4318/v1/traces")
        #expect(request.method == .post)
        #expect(request.headers[.contentType] == "application/json")
        #expect(HTTPField.Name("x-key").flatMap { request.headers[$0] } == "a b")
        let body = String(decoding: request.body ?? [], as: UTF8.self)
        #expect(
            body.hasPrefix(
                #"{"resourceSpans":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}},"#
                    + #"{"key":"service.instance.id","value":{"stringValue":"node-1"}}]},"scopeSpans":[{"scope":{"name":"apus"},"#
                    + #""spans":[{"traceId":"4bf92f3577b34da6a3ce929d0e0e4736","spanId":""#))
        let spans = try #require(try receiver.spans().first)
        #expect(spans.count == 5)
        #expect(spans[0]["parentSpanId"] == "00f067aa0ba902b7")
        #expect(spans[0]["kind"] == 4)
        #expect(spans[0]["startTimeUnixNano"] == "1800000000000000000")
        #expect(spans[0]["status"] == nil)
        #expect(spans[2]["status"]?["code"] == 2)
        #expect(body.contains(#"{"key":"apus.attempt","value":{"intValue":"1"}}"#))
    }

    @Test func spansAreSplitIntoBatches() async throws {
        let receiver = Receiver()
        try await Self.send((1...400).map { TaskSpansTests.task($0) }, to: receiver)
        let counts = receiver.spanCounts
        #expect(counts.reduce(0, +) == 2000)
        #expect(counts.allSatisfy { (1...512).contains($0) })
    }

    @Test(arguments: [
        [Result<OutboundResponse, TransferError>.success(makeResponse(503, retryAfter: "0"))],
        [.success(makeResponse(429, retryAfter: "0"))],
        [.failure(.timedOut(sent: true))],
        [.success(makeResponse(502, retryAfter: "0")), .success(makeResponse(504, retryAfter: "0"))],
    ])
    func transientFailuresAreRetriedWithTheSameBody(responses: [Result<OutboundResponse, TransferError>]) async throws {
        let receiver = Receiver(responses)
        try await Self.send([TaskSpansTests.task()], to: receiver)
        let bodies = receiver.requests.map(\.body)
        #expect(bodies.count == responses.count + 1)
        #expect(Set(bodies).count == 1)
    }

    @Test func retryAfterOnlyLengthensTheBackoff() async throws {
        let inAMinute = (RetryAfterHeader.now + .seconds(60)).httpDate
        let headers = ["0", "0", "10", "soon", "100000", inAMinute]
        let receiver = Receiver(headers.map { .success(makeResponse(503, retryAfter: $0)) })
        try await Self.send([TaskSpansTests.task()], to: receiver)
        let seconds = receiver.delays.withLock { $0.map(\.components.seconds) }
        #expect(seconds.dropLast() == [1, 2, 10, 8, 300])
        #expect((40...60).contains(try #require(seconds.last)))
    }

    @Test(arguments: [("shop", "shop"), ("", "billing")])
    func resourceAttributesAreSent(serviceVariable: String, service: String) async throws {
        let receiver = Receiver()
        let exporter = try Self.exporter(
            receiver,
            environment: [
                "OTEL_SERVICE_NAME": serviceVariable,
                "OTEL_RESOURCE_ATTRIBUTES": "service.name=billing, team = a%2Cb",
            ])
        exporter.enqueue(TaskSpansTests.task(), at: Self.now)
        exporter.start()
        await exporter.flushAndStop(within: .seconds(20))
        let attributes = [("service.name", service), ("service.instance.id", "node-1"), ("team", "a,b")]
            .map { #"{"key":"\#($0)","value":{"stringValue":"\#($1)"}}"# }.joined(separator: ",")
        let body = String(decoding: receiver.requests.first?.body ?? [], as: UTF8.self)
        #expect(body.contains("[\(attributes)]"))
    }

    @Test(arguments: [
        makeResponse(400), makeResponse(401), makeResponse(500),
        makeResponse(200, #"{"partialSuccess":{"rejectedSpans":"2","errorMessage":"too old"}}"#),
    ])
    func rejectedOrPartiallyAcceptedBatchIsNotRetried(response: OutboundResponse) async throws {
        let receiver = Receiver([.success(response)])
        try await Self.send([TaskSpansTests.task()], to: receiver)
        #expect(receiver.requests.count == 1)
    }

    @Test func duplicateAndStaleOutcomesAreNotExported() async throws {
        let receiver = Receiver()
        try await Self.send([TaskSpansTests.task(), TaskSpansTests.task()], to: receiver)
        #expect(try receiver.spans().map(\.count) == [5])
        let late = Receiver()
        try await Self.send(
            [TaskSpansTests.task()], to: late, at: Timestamp(milliseconds: Self.now.milliseconds + 60_000))
        #expect(late.requests.isEmpty)
    }

    /// An unreachable collector must not make the node's memory grow.
    @Test func spansOverTheQueueLimitAreDropped() async throws {
        let receiver = Receiver()
        try await Self.send((1...4000).map { TaskSpansTests.task($0) }, to: receiver)
        let count = receiver.spanCounts.reduce(0, +)
        #expect(count == 8190)
    }

    /// A collector that rejects every request must not flood the log.
    @Test func droppedTracesAreLoggedOncePerMinuteAndAtShutdown() async throws {
        let receiver = Receiver(Array(repeating: .success(makeResponse(400)), count: 100))
        let log = RecordingLogHandler()
        try await Self.send((1...4000).map { TaskSpansTests.task($0) }, to: receiver, log)
        #expect(receiver.requests.count > 10)
        #expect(log.lines.withLock { $0.map(\.message) } == ["dropped traces", "dropped traces"])
        #expect(log.lines.withLock { $0.reduce(0) { $0 + $1.tasks } } == 4000)
    }

    // MARK: Settings

    @Test func tracingIsDisabledWithoutAnEndpoint() {
        var warnings: [String] = []
        for environment in [["OTEL_SERVICE_NAME": "shop"], ["OTEL_EXPORTER_OTLP_ENDPOINT": ""]] {
            let settings = TraceSettings(environment, warnings: &warnings)
            #expect(settings == nil)
        }
        #expect(warnings == [])
    }

    @Test func standardEnvironmentVariablesAreRead() {
        var warnings: [String] = []
        let plain = TraceSettings(["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h:4318/"], warnings: &warnings)
        #expect(plain?.url == "http://h:4318/v1/traces")
        #expect(plain?.service == "apus")
        #expect(plain?.sampler == TraceSampler())
        let own = TraceSettings(
            [
                "OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://h/own",
                "OTEL_TRACES_SAMPLER_ARG": "0.25",
            ], warnings: &warnings)
        #expect(own?.url == "http://h/own")
        #expect(own?.sampler == TraceSampler(ratio: 0.25))
        #expect(warnings == [])
    }

    /// Spaces inside a value are preserved, and spaces around it are trimmed.
    @Test(arguments: [
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-other=1, Authorization = Basic dXNlcjpwYXNz ", "Basic dXNlcjpwYXNz"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20a%2Cb==", "Bearer a,b=="),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "authorization=Api-Key  two words", "Api-Key  two words"),
    ])
    func headerValuesAreTrimmedAndDecoded(name: String, list: String, value: String) {
        var warnings: [String] = []
        let settings = TraceSettings(["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", name: list], warnings: &warnings)
        #expect(settings?.headers[.authorization] == value)
        #expect(warnings == [])
    }

    /// Each case lists whether spans are sent for a task without a trace, in a sampled trace, and in an unsampled
    /// trace. Nil means that tracing is disabled.
    @Test(
        arguments: [
            ("always_on", "0", [true, true, true]), ("always_off", "1", nil),
            ("traceidratio", "1", [true, true, true]),
            ("traceidratio", "0", nil), ("parentbased_always_on", "0", [true, true, false]),
            ("parentbased_always_off", "1", [false, true, false]),
            ("parentbased_traceidratio", "0", [false, true, false]),
        ] as [(String, String, [Bool]?)])
    func samplerSettingIsHonored(name: String, argument: String, sent: [Bool]?) {
        var warnings: [String] = []
        let settings = TraceSettings(
            [
                "OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", "OTEL_TRACES_SAMPLER": name,
                "OTEL_TRACES_SAMPLER_ARG": argument,
            ], warnings: &warnings)
        let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0"
        let tasks = [nil, trace + "1", trace + "0"].map { TaskSpansTests.task(context: $0) }
        #expect(settings.map { settings in tasks.map { TaskSpans.isSampled($0, by: settings.sampler) } } == sent)
        #expect(warnings == [])
    }

    @Test(arguments: [("OTEL_SDK_DISABLED", "true"), ("OTEL_TRACES_EXPORTER", "none")])
    func tracingCanBeDisabled(name: String, value: String) {
        var warnings: [String] = []
        #expect(TraceSettings(["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h", name: value], warnings: &warnings) == nil)
        #expect(warnings == [])
    }

    @Test(arguments: [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "localhost:4318", false), ("OTEL_TRACES_SAMPLER_ARG", "2", true),
        ("OTEL_TRACES_SAMPLER_ARG", "some", true), ("OTEL_EXPORTER_OTLP_HEADERS", "x", true),
        ("OTEL_TRACES_SAMPLER", "always", true), ("OTEL_RESOURCE_ATTRIBUTES", "team", true),
    ])
    func invalidSettingIsIgnoredWithAWarning(name: String, value: String, isOn: Bool) throws {
        var warnings: [String] = []
        let environment = ["OTEL_EXPORTER_OTLP_ENDPOINT": "http://h"].merging([name: value]) { $1 }
        let settings = TraceSettings(environment, warnings: &warnings)
        #expect((settings != nil) == isOn)
        #expect(warnings.count == 1)
        #expect(warnings.first?.hasPrefix(name) == true, "\(warnings)")
    }
}

/// Records log messages with their task counts.
private final class RecordingLogHandler: LogHandler {
    let lines = Mutex<[(message: String, tasks: Int)]>([])

    var logLevel: Logger.Level {
        get { .info }
        set {}
    }
    var metadata: Logger.Metadata {
        get { [:] }
        set {}
    }

    subscript(metadataKey _: String) -> Logger.Metadata.Value? {
        get { nil }
        set {}
    }

    func log(event: LogEvent) {
        let tasks = event.metadata?["tasks"].flatMap { Int("\($0)") } ?? 0
        lines.withLock { $0.append(("\(event.message)", tasks)) }
    }
}

private func makeResponse(_ status: Int, retryAfter: String? = nil, _ body: String = "{}") -> OutboundResponse {
    var response = OutboundResponse()
    response.status = status
    response.headers[.retryAfter] = retryAfter
    response.body = Array(body.utf8)
    return response
}
